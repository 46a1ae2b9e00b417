"""Whatever stops the whole of a cluster is a problem on the page of `status`; what a person asked for is not."""

import sqlite3

import pytest

from flowctl.broker.connect import embedded_path, open_broker
from flowctl.features.monitoring.services import status
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import AgentStatus, Desired
from flowctl.planning import findings
from flowctl.services.cluster import fleet
from flowctl.services.control import Control, LazyBroker
from tests.support import stores


def test_missing_daemons_are_problems(control: Control) -> None:
    problems = status.read(control).problems
    assert problems[0].startswith("no active scheduler")
    assert problems[1].startswith("no running agent")
    control.store.scheduling.acquire("test", 1e6)
    stores.beat(control.store, "h1")
    assert status.read(control).problems == ()


def test_drained_agent_is_not_reported_as_missing(control: Control) -> None:
    control.store.scheduling.acquire("test", 1e6)
    stores.beat(control.store, "h1")
    stores.beat(control.store, "h2", status=AgentStatus.LOST)
    fleet.request_agent(control, "h1", Desired.PAUSED)
    (reason,) = findings.missing_daemons(fleet.leader(control), fleet.agents(control))
    assert reason.text == "all running agents are drained: no new workers are placed"
    assert reason.remedy == "flowctl agent resume h1"
    fleet.request_agent(control, "h1", Desired.STOPPED)
    assert findings.missing_daemons(fleet.leader(control), fleet.agents(control)) == [
        findings.no_agent([])
    ]


@pytest.mark.slow
def test_a_locked_broker_is_a_problem_and_its_numbers_are_known(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    control.broker.depth([])
    url = control.settings.broker
    with_short_timeout = Control(
        control.settings, control.store, LazyBroker(lambda: open_broker(url, connect_timeout=0.1))
    )
    other = sqlite3.connect(embedded_path(url), isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    try:
        found = status.read(with_short_timeout)
    finally:
        other.execute("ROLLBACK")
        other.close()
        with_short_timeout.lazy_broker.close()
    assert found.ready == 0
    assert any("the broker accepts no messages" in problem for problem in found.problems)


def test_a_closed_gate_is_noted_before_anything_waits(control: Control) -> None:
    gate = stores.processor("valve", "in", type=ProcessorType.GATE)
    stores.apply(control.store, stores.shop(processors=(gate,), plugs=()))
    control.store.flows.set_gate("shop", "valve", closed=True)
    assert status.read(control).notes == ("gate valve is closed; flowctl gate open valve",)
