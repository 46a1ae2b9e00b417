"""Delays of plugs, and joins by a field, in recipes."""

import pytest

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.waits import Delay, Join
from flowctl.recipe.load.arguments import unfed_arguments
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

RECIPE = """
version: 1
network: shop
processors:
  order:
    source:
      code: |
        def take(order): yield order
        def ship(order, payment): return order
    sockets: {take: take, ship: {task: ship, join: JOIN}}
plugs:
  - {from: order.take, to: order.ship, argument: order, PLUG}
"""


def network(join: str = "zip", plug: str = "") -> NetworkSpec:
    return parse(RECIPE.replace("JOIN", join).replace("PLUG", plug))


@pytest.mark.parametrize(
    ("text", "join"),
    [
        ("zip", Join(by_arrival=True)),
        ("{mode: zip, timeout: 1m}", Join(by_arrival=True, timeout=60.0)),
        ("{timeout: 1m}", Join(by_run=True, is_default=True, timeout=60.0)),
        ("fork_or_zip", Join()),
        ("{mode: fork_or_zip, timeout: 1m}", Join(timeout=60.0)),
        ("{mode: zip, by: run}", Join(by_run=True)),
        ("{by: run}", Join(by_run=True)),
        ("{by: RUN, timeout: 1m}", Join(by_run=True, timeout=60.0)),
        ("{by: .run}", Join(field=".run")),
        ("{by: order.id, timeout: 3d}", Join(field="order.id", timeout=259_200.0)),
    ],
)
def test_a_join_is_read_and_written(text: str, join: Join) -> None:
    spec = network(text)
    (processor,) = spec.processors
    assert processor.sockets[0].join == join
    assert parse(dump(spec)) == spec
    assert (not unfed_arguments(spec)) == bool(join.field)


@pytest.mark.parametrize(
    ("text", "delay"),
    [
        ("10m", Delay(duration=600.0)),
        ("{until: at}", Delay(until="at")),
        ("{until: at, timezone: Asia/Tokyo}", Delay(until="at", timezone="Asia/Tokyo")),
    ],
)
def test_a_delay_is_read_and_written(text: str, delay: Delay) -> None:
    spec = network(plug=f"delay: {text}")
    assert spec.plugs[0].delay == delay
    assert f"delay: {text}" in " ".join(dump(spec).split())


@pytest.mark.parametrize(
    ("join", "plug", "problem"),
    [
        ("{by: a..b}", "", "invalid path"),
        ("{timeout: 99999d}", "", "ten years"),
        ("{by: id}", "gather: order.take", "gathers do not follow"),
        ("zip", "delay: soon", "duration"),
        ("zip", "delay: 99999d", "ten years"),
        ("zip", "delay: {until: at, timezone: Mars}", "no time zone"),
        ("zip", "delay: {duration: 1s, timezone: Asia/Tokyo}", "needs until"),
        ("zip", "delay: {until: at}, gather: order.take", "cannot delay until"),
    ],
)
def test_what_cannot_work_is_refused(join: str, plug: str, problem: str) -> None:
    with pytest.raises(RecipeError) as raised:
        network(join, plug)
    assert problem in " ".join(map(str, raised.value.problems))
