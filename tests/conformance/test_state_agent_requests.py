"""Draining and resuming agents: their status follows the request, and what they have stays."""

from flowctl.model.networks.flow import AgentSpec
from flowctl.model.states import AgentStatus, Desired
from flowctl.planning.placement import plan
from flowctl.state.store import Store
from tests.support.stores import apply, beat, shop


def statuses(store: Store) -> list[str]:
    events = store.events.list(kind="agent", object="host", action="status")
    return [event.note for event in events]


def test_a_resumed_agent_keeps_its_deployments(store: Store) -> None:
    apply(store, shop())
    beat(store, "host", slots=4)
    assert store.fleet.place(plan(store.fleet.snapshot()).steps, term=None) == []
    assert store.fleet.deployments()
    for desired in (Desired.PAUSED, Desired.RUNNING):
        store.fleet.request_agent("host", desired)
        assert plan(store.fleet.snapshot()).steps == (), "before its next beat"
        beat(store, "host", slots=4)
        assert plan(store.fleet.snapshot()).steps == ()
    assert statuses(store) == ["running -> draining", "draining -> running"]


def test_exiting_agent_keeps_draining_when_resumed(store: Store) -> None:
    beat(store, "host")
    beat(store, "host", status=AgentStatus.DRAINING)
    store.fleet.request_agent("host", Desired.PAUSED)
    assert store.fleet.agent("host").status is AgentStatus.DRAINING
    beat(store, "host", status=AgentStatus.DRAINING)
    store.fleet.request_agent("host", Desired.RUNNING)
    assert beat(store, "host", status=AgentStatus.DRAINING).status is AgentStatus.DRAINING


def test_stopping_agent_is_not_shown_as_draining(store: Store) -> None:
    beat(store, "host")
    store.fleet.request_agent("host", Desired.PAUSED)
    assert beat(store, "host", status=AgentStatus.STOPPED).status is AgentStatus.STOPPED
    store.fleet.request_agent("host", Desired.RUNNING)
    assert store.fleet.agent("host").status is AgentStatus.STOPPED


def test_an_agent_that_a_recipe_enables_again_keeps_its_deployments(store: Store) -> None:

    apply(store, shop())
    beat(store, "host", slots=4)
    assert store.fleet.place(plan(store.fleet.snapshot()).steps, term=None) == []
    for enabled, status in ((False, AgentStatus.DRAINING), (True, AgentStatus.RUNNING)):
        apply(store, shop(agents=(AgentSpec(name="host", enabled=enabled),)))
        assert store.fleet.agent("host").status is status
        assert plan(store.fleet.snapshot()).steps == ()
