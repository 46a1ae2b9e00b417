"""All views show one figure for a backlog, and lists of queues begin with what matters."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.features.monitoring.services import flows, overview, queue_rates, resource_usage
from flowctl.features.monitoring.services.task_loads import TaskMeter
from flowctl.features.monitoring.text.overview import with_present_backlog
from flowctl.model.cluster.charts import Chart, Series, Unit
from flowctl.services.control import Control, open_control
from tests.support import stores
from tests.support.approvals import SOCKET, request
from tests.support.command import Command
from tests.support.stores import NOON, outgoing

RECIPE = """
version: 1
network: shop
processors:
  mail: {source: {command: cat}, sockets: {send: {}}}
  parse: {source: {command: cat}, sockets: {rows: {}}}
  review: {source: {command: cat}, sockets: {order: {}}}
"""


@pytest.fixture
def command(tmp_path: Path) -> Command:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    return command


@pytest.fixture
def control(command: Command, tmp_path: Path) -> Iterator[Control]:
    """Two calls are ready, three are held, one is delayed, and one is a dead letter."""
    for options in ((), (), ("--delay", "1h")):
        command.ok("send", "parse.rows", "1", *options)
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        control.store.traffic.approvals.arrive([request(letter * 32) for letter in "abc"])
        stores.enqueue(control, [outgoing("letter", f"{SOCKET}.dead")])
        yield control


@pytest.mark.slow
def test_ready_and_held_calls_are_the_backlog_in_each_view(
    command: Command, control: Control
) -> None:
    rates = queue_rates.list_rates(control)
    for rows in (
        flows.list_flows(control),
        overview.read(control).flows,
        resource_usage.loads(control, rates),
        TaskMeter().measure(control),
        [queue for queue in rates if queue.role != "dead"],
    ):
        assert sum(row.waiting for row in rows) == 5
    assert "5 waiting, 1 delayed, 1 dead letter" in command("status").out
    sampled = Series("waiting", (9.0, 8.0))
    chart = Chart(name="waiting", unit=Unit.NUMBER, begin=NOON, end=NOON, series=(sampled,))
    assert with_present_backlog(chart, overview.read(control)).series[0].values == (9, 5)


@pytest.mark.slow
def test_only_tables_for_people_omit_empty_dead_queues(command: Command, control: Control) -> None:
    def listed(*words: str) -> list[str]:
        return [row.split()[0] for row in command.ok(*words).out.splitlines()[1:]]

    urgent = [f"{SOCKET}.dead", "shop.parse.rows", SOCKET]
    assert listed("ls", "queues") == [*urgent, "shop.mail.send"]
    assert listed("top", "queues") == urgent
    assert listed("ls", "queues", "--filter", "mail") == ["shop.mail.send", "shop.mail.send.dead"]
    names = [item["name"] for item in command.ok("ls", "queues", "-o", "json").json["items"]]
    assert len(names) == 6
    assert names == sorted(names) == listed("ls", "queues", "--all")
    assert "waits for a decision" in command.ok("top", "queues").out


@pytest.mark.slow
def test_the_list_of_approvals_says_why_the_user_cannot_decide(
    command: Command, control: Control
) -> None:
    assert "cannot decide" not in command.ok("ls", "approvals").err
    report = command("ls", "approvals", FLOWCTL_READONLY="1").err
    assert "you cannot decide in shop: flowctl is read-only" in report
