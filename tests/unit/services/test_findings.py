"""`status`, `why`, `doctor`, alerts and the cockpit show a problem in the same words."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.base.clock import SystemClock
from flowctl.features.alerts.services import alerts
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import AgentStatus, DeploymentStatus
from flowctl.planning.health import Health
from flowctl.services.cluster import health
from flowctl.services.queues import queues
from tests.support import screen, stores
from tests.support.command import Command
from tests.support.screen import Home, Screen
from tests.unit.features.alerts.jobs.test_alerts import alarms_of

LOST = "agent h2 is lost: no heartbeat, its work moves to other agents where possible"
BROKEN = "shop/parse is in error, concurrency 0 of 1: parse.deploy1 on h1: ImportError: no smtp"
CLOSED = "gate valve is closed"
DEAD = "2 dead letters in shop.parse.rows.dead"
NO_SCHEDULER = "no active scheduler: no workers are placed, no schedules run"
OF_SCHEDULER = (LOST, BROKEN, CLOSED, DEAD)
"""What a scheduler can report, unlike its own absence."""


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    """A cluster whose scheduler ended after it raised its alerts; problems changed meanwhile."""
    with screen.home(tmp_path / "home") as home:
        control, store = home.control, home.control.store
        home.clock.at = SystemClock().now() - timedelta(minutes=1)
        gate = stores.processor("valve", "in", type=ProcessorType.GATE)
        parse = stores.processor("parse", "rows", concurrency=1)
        stores.apply(store, stores.shop(processors=(parse, gate), plugs=()))
        store.flows.set_gate("shop", "valve", closed=True)
        alerts.write(control, "[queue-deep]\nabove = 0\nhold = 0\n[no-worker]\nhold = 0\n")
        stores.beat(store, "h1", hostname="vm")
        stores.beat(store, "h2", hostname="vm", status=AgentStatus.SUSPECT)
        step = Create(
            network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=1
        )
        assert store.fleet.place([step], term=None) == []
        queues.declare(control, queues.specs_of(store.flows.sockets(), []))
        control.broker.publish([stores.outgoing("a", "shop.valve.in")])
        stores.enqueue(control, [stores.outgoing("b", "shop.parse.rows.dead")])
        term = store.scheduling.acquire("s1", 30.0).term
        monitor = alarms_of(control, term)
        assert monitor.run(home.clock.now())

        store.fleet.mark_agents(["h2"], AgentStatus.LOST, term=term)
        store.fleet.report("parse.deploy1", "shop", DeploymentStatus.ERROR, "ImportError: no smtp")
        live = health.with_live_status(control, "")
        store.flows.record_health({(item.network, item.name): Health.of(item) for item in live})
        stores.enqueue(control, [stores.outgoing("c", "shop.parse.rows.dead")])
        home.clock.pass_by(10)
        assert not monitor.run(home.clock.now())
        home.clock.pass_by(50)
        yield home


def missing_texts(texts: tuple[str, ...], output: str) -> list[str]:
    return [text for text in texts if text not in output]


@pytest.mark.slow
def test_commands_and_alerts_use_the_same_words(home: Home) -> None:
    flowctl, every = Command(home.folder), (*OF_SCHEDULER, NO_SCHEDULER)
    status = flowctl("status")
    assert (status.code, missing_texts(every, status.out)) == (8, [])
    assert not missing_texts(every, flowctl.ok("doctor").out)
    assert missing_texts(every, flowctl.ok("why", "parse").out) == [CLOSED]
    assert missing_texts(every, flowctl.ok("why", "valve").out) == [BROKEN, DEAD]
    assert not missing_texts(OF_SCHEDULER, flowctl.ok("alerts").out)


@pytest.mark.slow
def test_the_cockpit_uses_the_same_words(home: Home) -> None:
    async def play(shown: Screen) -> None:
        for command, texts in (
            (":overview", (*OF_SCHEDULER, NO_SCHEDULER)),
            (":alerts", OF_SCHEDULER),
            (":describe agent/h2", (LOST,)),
            (":describe proc/shop/parse", (BROKEN,)),
            (":describe proc/shop/valve", (CLOSED,)),
            (":describe q/shop.parse.rows.dead", (DEAD,)),
            (":graph net/shop", (BROKEN,)),
        ):
            before = shown.main_screen.view
            shown.main_screen.command_line.run(command)
            if command != ":overview":  # the first view
                await shown.until(lambda old=before: shown.main_screen.view is not old, command)
            await shown.ready()
            for text in texts:
                await shown.until_shows(text)

    home.play(play, size=(300, 40))  # wide enough that no sentence wraps
