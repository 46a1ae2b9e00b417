"""The view of all that waits, on both databases, and what accounts see of it."""

from datetime import timedelta

import pytest
from msgspec import structs

from flowctl.errors import StateDenied
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.joining import Arrival, Slot, field_key
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId, alone, in_network
from flowctl.model.states import CallStatus
from flowctl.state.calls import waits
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

SOCKET = "shop.store.save"


def fill(store: Store, partitions: str = "aaba") -> None:
    """Hold a call for each letter and one for a decision, and add a value in a join and a timer."""
    first = HeldCall(
        message=stores.message("decide"), socket=SOCKET, queue=SOCKET,
        reason=HoldReason.APPROVAL, since=stores.NOON, due_at=stores.NOON + timedelta(days=1),
    )  # fmt: skip
    limited = [
        structs.replace(
            first, message=stores.message(f"h{number}"), reason=HoldReason.LIMIT, partition=name,
            since=stores.NOON + timedelta(seconds=number), due_at=None,
        )
        for number, name in enumerate(partitions)
    ]  # fmt: skip
    stores.hold(store, [first, *limited])
    store.traffic.recorder.begin([stores.call("decide", status=CallStatus.WAITING)])
    slot = Slot(socket=SOCKET, key=field_key("7"), argument="a", message=stores.message("v"))
    value = Arrival(slot=slot, call=stores.call("v"), mode="zip", needs=("a", "b"), field="7")
    store.traffic.joins.arrive([value])
    store.timers.add([stores.outgoing("t", SOCKET, delay=60)])


def counts(store: Store) -> dict[str, int]:
    return {total.reason: total.calls for total in store.traffic.waits.totals([SOCKET], [SOCKET])}


def test_all_kinds_are_counted_with_their_times(store: Store) -> None:
    fill(store)
    view = store.traffic.waits
    assert counts(store) == {"approval": 1, "limit": 4, "join": 1, "delay": 1}
    totals = {total.reason: total for total in view.totals([SOCKET], [], latest=[SOCKET])}
    assert (totals["limit"].oldest_at, totals["join"].calls) == (stores.NOON, 1)
    assert totals["approval"].due_at == stores.NOON + timedelta(days=1)
    groups, is_estimate = view.partitions(SOCKET, "limit", 4, 5)
    assert ([(group.name, group.count) for group in groups], is_estimate) == (
        [("a", 3), ("b", 1)],
        False,
    )
    assert view.held_ids(SOCKET, 2, 1) == ["h0", "h1"]


def test_partitions_of_very_many_calls_are_estimated(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(waits, "_MOST_COUNTED", 300)
    fill(store, "aaab" * 110)
    groups, is_estimate = store.traffic.waits.partitions(SOCKET, "limit", 440, 5)
    assert ([(g.name, g.count) for g in groups], is_estimate) == ([("a", 330), ("b", 110)], True)


def test_a_cancelled_approval_returns_to_its_queue(store: Store) -> None:
    fill(store)
    view = store.traffic.waits
    store.traffic.cancels.cancel(CallId("decide"))
    assert view.cancelled([in_network("other", alone("decide"))]) == []
    (back,) = view.take_out(view.cancelled(store.traffic.cancels.cancelled_after(0)[1]))
    assert (back.queue, store.traffic.calls.get("decide").status) == (SOCKET, CallStatus.QUEUED)
    assert store.traffic.outbox.unsent_message("decide") == back


def test_hidden_payloads_hide_partitions_and_fields(shared_postgres: PostgresServer) -> None:
    team = Team(shared_postgres)
    try:
        stores.apply(team.owner, stores.shop())
        fill(team.owner)
        team.add("support", Role.OPERATOR, hides_payloads=True)
        team.add("reader", Role.VIEWER)
        with team.store("reader") as store:
            assert [pile.field for pile in store.traffic.joins.piles()] == ["7"]
            assert counts(store) == counts(team.owner)
        with team.store("support") as store:
            assert counts(store) == counts(team.owner)
            assert [pile.field for pile in store.traffic.joins.piles()] == [""]
            assert store.traffic.waits.oldest_joins(SOCKET, 5) == [field_key("7")]
            with pytest.raises(StateDenied):
                store.traffic.waits.partitions(SOCKET, "limit", 4, 5)
            store.traffic.cancels.cancel(CallId("v"))
            store.traffic.cancels.cancel(CallId("decide"))
        assert "join" not in counts(team.owner)
    finally:
        team.close()
