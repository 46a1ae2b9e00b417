"""The graph of a network at a past moment: its recipe, and the numbers that were recorded then."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from flowctl.errors import InvalidInput, NotFound
from flowctl.features.graph.services import past_graphs
from flowctl.features.graph.services.past_graphs import PastGraph
from flowctl.model.cluster.journal import Author
from flowctl.model.cluster.reports import Sample
from flowctl.model.states import CallStatus, ProcessorStatus
from flowctl.model.summaries import Trend
from flowctl.planning.health import Health
from flowctl.services import operations
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.records import retention
from tests.support.screen import Home, shop
from tests.support.screen import home as home_in
from tests.support.stores import NOON, finished_commit

PLUG = "parse.do-store.do"
HOUR = 3600.0


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with home_in(tmp_path / "home") as made:
        made.apply(shop(("parse", "store")))
        yield made


def user_control(home: Home) -> Control:
    return replace(home.control, author=Author(who="ana@desk", interface="cli"))


def sample(home: Home, at: datetime, kind: str, name: str, **values: float) -> None:
    home.control.store.scheduling.sample(
        [
            Sample(at=at, kind=kind, object=name, metric=metric, value=value)
            for metric, value in values.items()
        ]
    )


def record(home: Home, at: datetime, *, waiting: int, running: int = 1) -> None:
    """Record what a scheduler does: all queues and processors."""
    for queue in ("parse.do", "store.do", PLUG):
        ready = waiting if queue == PLUG else 0
        sample(home, at, "queue", f"shop.{queue}", ready=ready, unacked=running)
    for name in ("parse", "store"):
        sample(home, at, "processor", f"shop/{name}", wanted=2, deployed=2, running=running)


def measure(home: Home, at: datetime, network: str = "shop") -> PastGraph:
    return past_graphs.measure(home.control, network, at)


def test_the_numbers_are_those_of_the_moment(home: Home) -> None:
    then = NOON + timedelta(minutes=10)
    record(home, then - timedelta(seconds=30), waiting=20)
    record(home, then, waiting=60)
    record(home, then + timedelta(seconds=5), waiting=999, running=2)
    calls = {"socket": "store.do", "plug": PLUG, "received_at": then, "finished_at": then}
    done = [finished_commit(f"c{number}", **calls) for number in range(39)]
    early = then - timedelta(seconds=20)
    done.append(finished_commit("first", **calls | {"received_at": early, "finished_at": early}))
    late = then + timedelta(seconds=1)
    done.append(finished_commit("late", **calls | {"received_at": late, "finished_at": late}))
    done.append(finished_commit("bad", **calls, status=CallStatus.FAILED))
    home.control.store.traffic.recorder.commit(done)
    home.clock.pass_by(HOUR)

    found = measure(home, then)
    plug = found.reading.overlay.plugs[PLUG]
    assert (plug.depth, plug.trend) == (61, Trend.GROWING)
    assert plug.out_rate == pytest.approx(41 / 20)
    assert plug.in_rate == pytest.approx(41 / 20 + 40 / 20)
    store = found.reading.overlay.processors["store"]
    assert (store.concurrency, store.failures) == ("1/2", 1)
    assert found.unknown == ()
    # The present is not affected, and a minute later other numbers are found.
    assert measure(home, then + timedelta(seconds=6)).reading.overlay.plugs[PLUG].depth == 1001


def test_the_recipe_is_that_of_the_moment(home: Home) -> None:
    home.clock.pass_by(HOUR)
    before = home.clock.now() - timedelta(minutes=1)
    processors.scale(user_control(home), "shop/parse", "7")
    home.clock.pass_by(HOUR)
    between = home.clock.now() - timedelta(minutes=1)
    operations.find("delete", "processor").run(user_control(home), "shop/store", "")
    home.clock.pass_by(HOUR)

    def concurrencies_at(at: datetime) -> dict[str, int]:
        return {p.name: p.spec.concurrency for p in measure(home, at).topology.processors}

    assert concurrencies_at(before) == {"parse": 2, "store": 2}
    assert concurrencies_at(between) == {"parse": 7, "store": 2}
    assert concurrencies_at(home.clock.now()) == {"parse": 7}
    assert [plug.name for plug in measure(home, between).topology.plugs] == [PLUG]
    assert [measure(home, at).version for at in (before, between)] == [0, 1]


def test_the_status_is_the_one_before_the_next_change(home: Home) -> None:
    def record_status(status: ProcessorStatus) -> None:
        health = Health(status=status, error="", deployed=2, running=2)
        home.control.store.flows.record_health({("shop", "parse"): health})
        home.clock.pass_by(HOUR)

    record_status(ProcessorStatus.ERROR)
    record_status(ProcessorStatus.RUNNING)
    record_status(ProcessorStatus.PAUSED)
    found = {
        hours: measure(home, NOON + timedelta(hours=hours - 0.5)).reading.overlay.processors
        for hours in (1, 2, 3)
    }
    assert {hours: found[hours]["parse"].status for hours in found} == {
        1: "error", 2: "running", 3: "paused",
    }  # fmt: skip
    assert found[1]["store"].status == "ready"


def test_unrecorded_data_is_reported_as_unknown(home: Home) -> None:
    home.clock.pass_by(HOUR)
    found = measure(home, home.clock.now() - timedelta(minutes=30))
    assert found.unknown == ("queue lengths and concurrency (no scheduler recorded metrics)",)
    assert found.reading.overlay.plugs[PLUG].depth is None
    assert found.reading.overlay.processors["parse"].concurrency == "?/2"
    assert found.reading.limit is None

    home.clock.pass_by(8 * 24 * HOUR)
    old = measure(home, NOON + timedelta(minutes=30))
    assert old.unknown == (
        "queue lengths and concurrency (metrics are kept for 1d)",
        "rates, usage and failures (calls are kept for 7d)",
        "statuses (events are kept for 7d)",
    )
    plug = old.reading.overlay.plugs[PLUG]
    assert (plug.depth, plug.in_rate, plug.out_rate) == (None, None, None)


def test_a_moment_without_the_network_is_refused(home: Home) -> None:
    with pytest.raises(NotFound, match="network shop did not exist at"):
        measure(home, NOON - timedelta(hours=1))
    with pytest.raises(InvalidInput, match="is in the future"):
        measure(home, NOON + timedelta(hours=1))


def test_a_recipe_that_is_no_longer_recorded_is_not_guessed(home: Home) -> None:
    for amount in ("3", "4", "5"):
        home.clock.pass_by(HOUR)
        processors.scale(user_control(home), "shop/parse", amount)
    home.clock.pass_by(HOUR)
    retention.collect(
        home.control, [age for age in _shorten_retention(home) if age.kind == "journal"], "shop"
    )
    newest = measure(home, home.clock.now())
    assert newest.version == 3
    with pytest.raises(NotFound, match=r"the recipe of shop at .* is not recorded"):
        measure(home, NOON + timedelta(minutes=90))


def _shorten_retention(home: Home) -> list[retention.Age]:
    retention.keep(user_control(home), "journal", 0.5 * HOUR)
    return retention.ages(home.control)
