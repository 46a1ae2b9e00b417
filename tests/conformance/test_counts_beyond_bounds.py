"""On both databases, counts and selections include the calls beyond the newest ones."""

from datetime import timedelta

import pytest
from msgspec.structs import asdict

from flowctl.model.calls.approvals import Decision, Verdict
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Event
from flowctl.model.calls.held_calls import HeldQuery
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.rollouts import Rollout
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.states import CallStatus
from flowctl.state.calls import recent_failures
from flowctl.state.calls.settlements import Repair, Settlement
from flowctl.state.db.rows import insert
from flowctl.state.db.tables import RolloutRow
from flowctl.state.store import Store
from tests.support import approvals
from tests.support.stores import NOON, apply, finished_commit, ids


def _record(store: Store, outputs: list[str], status: CallStatus = CallStatus.FINISHED) -> None:
    for number, output in enumerate(outputs):
        at = NOON + timedelta(seconds=number)
        commit = finished_commit(
            f"c{number}", output=output, status=status, received_at=at, result=None
        )
        store.traffic.recorder.commit([commit])


def test_printed_output_is_selected_with_the_time_of_what_is_not_read(store: Store) -> None:
    _record(store, ["old", "", "", "new", ""])
    read = store.traffic.calls.with_output

    calls, unread_before = read(CallFilter(limit=5))
    assert ([call.output for call in calls], unread_before) == (["new", "old"], None)

    calls, unread_before = read(CallFilter(limit=3))
    assert (ids(calls), unread_before) == (["c3"], NOON + timedelta(seconds=1))


def test_all_calls_that_wait_for_a_retry_are_counted(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recent_failures, "MOST_READ", 2)
    _record(store, [""] * 5, CallStatus.RETRYING)

    assert [row.calls for row in store.traffic.recent_failures.retrying("shop")] == [5]


def _fail(store: Store, id_: str, second: int, error: str, **fields: str) -> None:
    commit = finished_commit(
        id_, status=CallStatus.FAILED, failure=Failure(type=error, message=f"at: {second}"),
        received_at=NOON + timedelta(seconds=second), result=None, **fields,
    )  # fmt: skip
    store.traffic.recorder.commit([commit])


def test_failures_are_counted_by_socket_and_exception_beyond_the_limit(store: Store) -> None:
    _fail(store, "rare", 0, "KeyError")
    _fail(store, "other-socket", 1, "OSError", socket="store.save")
    _fail(store, "other-network", 2, "OSError", network="bank")
    for id_, second in (("z", 3), ("a", 5), ("m", 4)):
        _fail(store, id_, second, "OSError")
    _record(store, [""])

    failed = CallFilter(network="shop", status=(CallStatus.FAILED,), limit=1)
    counts = store.failure_groups.count(failed)
    assert list(counts.items()) == [("a", (3, 3)), ("other-socket", (1, 1)), ("rare", (1, 1))]


def test_retried_failures_are_left_out_before_the_limit(store: Store) -> None:
    for second, id_ in enumerate(("open", "same-id", "replayed", "retried")):
        _fail(store, id_, second, "OSError")
    store.traffic.settlements.add(
        [
            Settlement("same-id", Repair.RETRIED, "same-id"),
            Settlement("replayed", Repair.REPLAYED, "new-run"),
            Settlement("retried", Repair.RETRIED, "new-call"),
        ]
    )

    unretried = CallFilter(is_unretried=True, limit=2)
    assert ids(store.traffic.calls.page(unretried)[0]) == ["same-id", "open"]
    assert store.failure_groups.count(unretried) == {"same-id": (2, 2)}


def test_the_calls_of_a_plug_are_selected_before_the_limit(store: Store) -> None:
    for second, plug in enumerate(("rare", "usual", "")):
        _fail(store, f"c{second}", second, "OSError", plug=plug)

    assert ids(store.traffic.calls.page(CallFilter(plug="rare", limit=1))[0]) == ["c0"]


def test_decided_approvals_are_left_out_before_the_limit(store: Store) -> None:
    for id_ in ("c1", "c2", "c3"):
        store.traffic.approvals.arrive([approvals.request(id_)])
    for id_ in ("c1", "c3"):
        decision = Decision(call_id=id_, verdict=Verdict.APPROVED, who="ana", comment="", at=NOON)
        store.traffic.approvals.decide(decision)

    (held,) = store.traffic.held.calls(HeldQuery(is_undecided=True), limit=1)
    assert held.message.id == "c2"


def test_earlier_events_are_read_in_pages_of_a_selection(store: Store) -> None:
    own = {"kind": "processor", "object": "parse", "network": "shop"}
    for second in range(5):
        common = {"id": 0, "at": NOON + timedelta(seconds=second), "action": "status"}
        bystanders = (own | {field: "other"} for field in own)
        store.events.add([Event(**common, **one, note=str(second)) for one in (own, *bystanders)])

    def notes(before_id: int, limit: int, second: int) -> list[str]:
        since = NOON + timedelta(seconds=second)
        return [event.note for event in store.events.before(before_id, limit, since, **own)]

    (newest,) = store.events.before(2**31 - 1, 1, None, **own)
    assert newest.note == "4"
    assert notes(newest.id, 2, 0) == ["3", "2"]
    assert notes(newest.id, 9, 1) == ["3", "2", "1"]


def test_a_rollout_that_has_just_ended_is_found_behind_those_that_began_later(store: Store) -> None:
    hour = timedelta(hours=1)
    times = {"slow": (NOON - 3 * hour, NOON), "active": (NOON, None)}
    times |= {f"quick{number}": (NOON - 2 * hour, NOON - hour) for number in range(25)}
    rollouts = [
        Rollout(id=name, network=name, share=10, version=2, previous={}, started_at=a, ended_at=b)
        for name, (a, b) in times.items()
    ]
    for name in times:
        apply(store, NetworkSpec(name=name))
    insert(store.rollouts.database, RolloutRow, [*map(asdict, rollouts)])

    assert [rollout.id for rollout in store.rollouts.ended_since(NOON)] == ["slow"]
