"""Failures that gathers depend on: their retention on both databases, and their deletion by accounts."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.model.addresses import dead_queue
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.failed_tickets import Aftermath
from flowctl.model.calls.messages import OMITTED, Failure
from flowctl.model.calls.tickets import issue
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.retention import Age
from flowctl.model.networks.flow import NetworkSpec, OnFailure, PlugSpec
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.queues import queues
from flowctl.services.records import retention
from flowctl.services.repairs import removed_failures
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team


def fail_awaited(store: Store, name: str) -> Call:
    failed = stores.finished_commit(name, status=CallStatus.FAILED, socket="parse.tick")
    failed.events = Aftermath([], [], True).events(failed.call)
    store.traffic.recorder.commit([failed])
    return failed.call


def test_an_awaited_failure_and_its_event_outlast_the_retention_time(store: Store) -> None:
    awaited, calls = fail_awaited(store, "a"), store.traffic.calls
    other = stores.finished_commit(
        "ab", status=CallStatus.FAILED, socket="parse.tick", run_id="other"
    )
    store.traffic.recorder.commit([other, stores.finished_commit("c", run_id="done")])
    later = stores.NOON + timedelta(days=36500)
    stores.apply(store, stores.shop())
    assert calls.count(CallFilter(call_id="a")) == 1
    assert store.retention.older("calls", later) == 2
    assert calls.expire(later, 10) == 2
    store.events.expire(later)
    assert store.traffic.retries.find_awaited([awaited, other.call]) == [awaited]

    stores.apply(store, NetworkSpec(name="shop"))
    assert calls.expire(later, 10) == 1
    store.events.expire(later)
    assert store.traffic.retries.find_awaited([awaited]) == []


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    gather = PlugSpec(
        source="parse.tick", target="store.save", gather="parse.rows", on_failure=OnFailure.WAIT
    )
    plugs = (PlugSpec(source="parse.rows", target="parse.tick"), gather)
    stores.apply(made.owner, stores.shop(plugs=plugs))
    yield made
    made.close()


def test_an_operator_keeps_and_deletes_an_awaited_failure(team: Team, tmp_path: Path) -> None:
    team.add("op", Role.OPERATOR, networks=("shop",))
    call, dead = fail_awaited(team.owner, "a"), dead_queue("shop.parse.tick")
    (gather,) = team.owner.traffic.unrun_calls.collectors("shop").by_name.values()
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url("op")})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        queues.ensure(control, [dead, gather.queue])
        stores.enqueue(control, [stores.outgoing("a", dead, gathers=(issue(gather, "g"),))])
        assert retention.collect(control, [Age(kind="calls", seconds=1)], "shop")[0].count == 0
        assert control.store.traffic.retries.find_awaited([call]) == [call]
        assert removed_failures.remove(control, [call]) == 1
        assert control.broker.depth([gather.queue])[gather.queue].ready == 1
        omitted = stores.call(
            "o", status=CallStatus.CANCELLED, worker="", agent="", started_at=None,
            failure=Failure(type=OMITTED, message="the gather omits a value"),
        )  # fmt: skip
        records = [omitted, replace(omitted, id=call.id, status=CallStatus.QUEUED)]
        control.store.traffic.unrun_calls.give_up({call.id: Aftermath([], records, False)})
    found = team.owner.traffic.calls.run("run")
    assert {own.id: own.status for own in found} == dict.fromkeys("ao", CallStatus.CANCELLED)
