"""The first decision about a held call counts, and Postgres lets only accounts with the right add one."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import Conflict, NotFound
from flowctl.model.calls.approvals import Decision, Verdict
from flowctl.model.calls.held_calls import HeldQuery, HoldReason
from flowctl.model.calls.messages import PURGED, REMOVED, Failure
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import Match
from flowctl.model.cluster.access import Right, Role
from flowctl.model.ids import RunId
from flowctl.planning.unrun_calls import Destination, UnrunCall
from flowctl.services.calls.approvals import find
from flowctl.services.control import Control, LazyBroker, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.runs import found_runs
from flowctl.state.store import Store
from schedulerd.queues import approvals as decided_calls
from tests.support import stores
from tests.support.accounts import Team
from tests.support.approvals import SOCKET, of_event, request


def decision(call: str, verdict: Verdict = Verdict.APPROVED) -> Decision:
    return Decision(call_id=call, verdict=verdict, who="ana", comment="", at=datetime.now(UTC))


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        yield opened


def test_a_repeated_message_requests_nothing_and_a_released_one_gets_its_decision(
    store: Store,
) -> None:
    approvals, first = store.traffic.approvals, request("c1")
    assert approvals.arrive([first]).held == [first]
    approvals.decide(decision("c1"))
    assert approvals.arrive([first]) == ([], {})
    with pytest.raises(Conflict):
        approvals.decide(decision("c1", Verdict.REJECTED))
    approvals.expire(["c1"])
    (released,) = approvals.release(approvals.unreleased())
    assert store.traffic.outbox.unsent_message("c1") == released
    assert not approvals.unreleased()
    assert not store.traffic.held.calls(HeldQuery())
    assert approvals.forget_ended() == 0
    assert approvals.arrive([first]).decided["c1"][0].verdict is Verdict.APPROVED


@pytest.mark.parametrize("reason", [PURGED, REMOVED, "expired"])
def test_a_decided_call_ends_with_its_message_and_asks_again_if_that_returns(
    store: Store, reason: str
) -> None:
    traffic = store.traffic
    arrival = request("c1")
    lost = UnrunCall(
        message=arrival.held.message,
        destination=Destination(queue=SOCKET, network="shop", socket="review.order"),
        failure=Failure(type=reason, message=""),
    )
    traffic.approvals.arrive([arrival])
    traffic.approvals.decide(decision("c1"))
    traffic.unrun_calls.end_unrun([lost])  # a copy, since the call is still held
    assert not traffic.runs.state("c1").has_ended

    traffic.approvals.release(["c1"])
    traffic.unrun_calls.end_unrun([lost])

    assert traffic.runs.state("c1").has_ended
    assert [call.failure.type for call in traffic.calls.find(["c1"])] == [reason]
    assert traffic.approvals.arrive([arrival]) == ([arrival], {})


def test_a_decision_does_not_count_for_a_later_call_with_the_id(store: Store) -> None:
    stores.apply(store, stores.shop())
    approvals, later = store.traffic.approvals, request("c1", b"2")
    approvals.arrive([request("c1")])
    approvals.decide(decision("c1"))
    approvals.release(["c1"])
    store.flows.delete_network("shop", purge=True)
    assert approvals.arrive([later]) == ([later], {})
    assert not approvals.decisions(["c1"])


def test_a_decision_is_deleted_after_its_call_and_the_last_approval(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(decided_calls, "FORGET_INTERVAL", 0.0)
    stores.apply(store, stores.shop())
    approvals = store.traffic.approvals
    approvals.arrive([request("c1")])
    approvals.decide(decision("c1"))
    approvals.release(["c1"])
    store.flows.delete_network("shop", purge=True)
    assert approvals.decisions(["c1"])
    control = Control(load({}), store, LazyBroker(pytest.fail))
    decided_calls.DecidedCalls(control, FlowCache(control)).run()
    assert not approvals.decisions(["c1"])


def test_the_approvals_of_a_removed_socket_are_listed_again_when_it_returns(store: Store) -> None:
    def listed() -> list[str]:
        held = store.traffic.held.calls(HeldQuery(reason=HoldReason.APPROVAL))
        return [call.message.id for call in held]

    with_review = stores.shop(processors=(stores.processor("review", "order"),), plugs=())
    stores.apply(store, with_review)
    store.traffic.approvals.arrive([request("c1")])
    assert listed() == ["c1"]
    stores.apply(store, stores.shop())
    assert listed() == []
    stores.apply(store, with_review)
    assert listed() == ["c1"]


def test_a_run_whose_approval_is_decided_is_found_as_queued(control: Control) -> None:
    store = control.store
    stores.apply(store, stores.shop(processors=(stores.processor("review", "order"),), plugs=()))
    store.traffic.approvals.arrive([request("c1")])
    match = Match(run_id=RunId("c1"), network="shop", socket="review.order", at=stores.NOON)
    assert found_runs.describe(control, match).status is RunStatus.APPROVAL
    store.traffic.approvals.decide(decision("c1"))
    assert found_runs.describe(control, match).status is RunStatus.QUEUED


def test_only_calls_past_their_timeout_are_late(store: Store) -> None:
    made = [request("late"), request("open"), request("endless")]
    store.traffic.approvals.arrive(
        [
            structs.replace(
                one,
                held=structs.replace(one.held, due_at=days and one.held.since + timedelta(days)),
            )
            for one, days in zip(made, (-1, 1, None), strict=True)
        ]
    )
    assert store.traffic.approvals.late([SOCKET]) == {SOCKET: ["late"]}


def test_a_limited_user_finds_a_call_that_arrived_before_a_renaming(store: Store) -> None:
    _, processor, socket = SOCKET.split(".")
    stores.apply(store, stores.shop(processors=(stores.processor(processor, socket),), plugs=()))
    made = request("a1" * 16)
    made = structs.replace(made, record=structs.replace(made.record, network="former"))
    store.traffic.approvals.arrive([made])

    def limited(network: str) -> Control:
        return Control(load({}), store.limit_to([network]), LazyBroker(pytest.fail))

    assert find(limited("shop"), "a1a1a1").id == made.record.id
    with pytest.raises(NotFound):
        find(limited("other"), "a1a1a1")


def test_the_server_checks_the_right_and_enters_the_person(shared_postgres) -> None:
    team = Team(shared_postgres)
    try:
        stores.apply(team.owner, stores.shop())
        team.owner.traffic.approvals.arrive([request("c1")])
        team.add("reader")
        team.add("coder", Role.DEVELOPER, revoked=(Right.APPROVE,))
        team.add("stranger", Role.OPERATOR, networks=("other",))
        team.add("manager", granted=(Right.APPROVE,), networks=("shop",), hides_payloads=True)
        insert = "INSERT INTO decision VALUES ('%s', 'approved', 'the boss', '', 0, 0)"
        for name in ("reader", "coder", "stranger"):
            assert team.refusals(name, [insert % "c1"])
        assert team.refusals("manager", [insert % "not-held"])
        team.sql("manager", insert % "c1")
        assert team.owner.traffic.approvals.decisions(["c1"])["c1"].who == "manager"
        changes = ["UPDATE decision SET verdict = 'rejected'", "DELETE FROM decision"]
        assert list(team.refusals("manager", changes)) == changes
        team.owner.traffic.approvals.arrive([request("c2")])
        with team.store("manager") as store:
            approvals = store.traffic.approvals
            assert approvals.undecided(SOCKET, (), "", 10) == ["c2"]
            assert approvals.undecided(SOCKET, ("order=1",), "c2", 10) == []
            approvals.decide(structs.replace(decision("c2"), who="admin", person="admin"))
        assert team.owner.traffic.approvals.decisions(["c2"])["c2"].by == "admin (via manager)"
    finally:
        team.close()


def test_events_of_one_transaction_meet_their_waits_in_the_order_of_arrival(store: Store) -> None:
    approvals = store.traffic.approvals
    approvals.arrive([of_event(id_, HoldReason.KEPT) for id_ in ("z", "a", "m")])
    approvals.arrive([of_event(id_, HoldReason.EVENT) for id_ in ("w2", "w1")])

    received = {id_: found.comment for id_, found in approvals.decisions(["w1", "w2"]).items()}
    assert received == {"w2": "z", "w1": "a"}


def test_only_workers_match_events_and_they_approve_nothing(shared_postgres) -> None:
    team = Team(shared_postgres)
    try:
        stores.apply(team.owner, stores.shop())
        team.add("worker", Role.AGENT)
        team.add("leader", Role.SCHEDULER)
        team.add("sender", granted=(Right.SEND,), networks=("shop",))
        team.add("manager", Role.APPROVER)
        with team.store("worker") as store:
            store.traffic.approvals.arrive(
                [request("approval"), of_event("wait", HoldReason.EVENT)]
            )
        insert = "INSERT INTO decision VALUES ('%s', '%s', '', 'approval', 0, 0)"
        forged = [insert % ("wait", "received"), insert % ("wait", "approved")]
        approve, receive = insert % ("approval", "approved"), insert % ("approval", "received")
        for name, refused in (
            ("sender", [*forged, approve, receive]),
            ("manager", [*forged, receive]),
            ("worker", [approve]),
        ):
            assert list(team.refusals(name, refused)) == refused
        with team.store("worker") as store:
            store.traffic.approvals.arrive([of_event("event", HoldReason.KEPT)])
        with team.store("leader") as store:
            approvals = store.traffic.approvals
            queue, now = "shop.events.paid", approvals.now()
            assert not approvals.has_unpublished([queue], now)
            assert not approvals.holds_sent_after(queue, queue, now)
            approvals.expire(["wait", "event"])
            assert approvals.decisions(["wait"])["wait"].comment == "event"
            assert approvals.unreleased() == ["wait"]
            team.owner.traffic.waits.take_out(["wait"], None)  # as a purge does
            approvals.end_reservations(["shop.events.paid"])
            assert approvals.decisions(["wait", "event"]) == {}
    finally:
        team.close()
