"""The table of held calls, on both databases."""

from datetime import UTC, datetime, timedelta

from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.messages import Message, Outgoing, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.state.store import Store
from tests.support import stores

NOW = datetime(2026, 1, 1, tzinfo=UTC)
SOCKET = "shop.orders.check"


def held(name: str, partition: str = "", *, run: str = "", hours: int = 0) -> HeldCall:
    return HeldCall(
        message=Message.first(CallId(name), Value(b"1"), SendOptions(run_id=run)),
        socket=SOCKET, queue=SOCKET, reason=HoldReason.APPROVAL, since=NOW, partition=partition,
        due_at=NOW + timedelta(hours=hours) if hours else None,
    )  # fmt: skip


def test_calls_are_held_once_and_found_by_each_condition(store: Store) -> None:
    calls = store.traffic.held
    one, two, three = held("one", "a"), held("two", "a", run="one", hours=1), held("three", "b")
    stores.hold(store, [one, two])
    stores.hold(store, [two, three])
    assert (
        calls.calls(HeldQuery("shop")) == calls.calls(HeldQuery(socket=SOCKET)) == [one, two, three]
    )
    assert calls.calls(HeldQuery("sho")) == calls.calls(HeldQuery(reason=HoldReason.LIMIT)) == []
    assert (
        calls.calls(HeldQuery(partition="a")) == calls.calls(HeldQuery(run_id="one")) == [one, two]
    )
    assert (
        calls.calls(HeldQuery(due_before=NOW + timedelta(hours=1)))
        == calls.calls(HeldQuery(ids=["two"]))
        == [two]
    )
    (bare,) = calls.calls(HeldQuery(), limit=1, offset=1, with_payload=False)
    assert (bare.message.id, bare.message.body, bare.partition) == ("two", b"", "")
    assert [(c.count, c.oldest_at) for c in calls.counts(HeldQuery("shop"))] == [(3, NOW)]
    by_partition = calls.counts(HeldQuery(), by_partition=True)
    assert [(c.partition, c.count) for c in by_partition] == [("a", 2), ("b", 1)]


def test_a_call_is_removed_or_released_once(store: Store) -> None:
    calls, waits = store.traffic.held, store.traffic.waits
    stores.hold(store, [held("one"), held("two")])
    assert [sent.message for sent in waits.take_out(["one", "other"], None)] == [
        held("one").message
    ]
    (outgoing,) = waits.take_out(["one", "two"])
    assert (outgoing.queue, outgoing.message) == (SOCKET, held("two").message)
    assert store.traffic.outbox.unsent_message("two") == outgoing
    assert calls.calls(HeldQuery()) == []


def test_a_released_call_is_not_deleted_by_the_sender_of_its_first_message(store: Store) -> None:
    outbox = store.traffic.outbox
    early, late = (Outgoing(queue=SOCKET, message=held(name).message) for name in ("early", "late"))
    store.traffic.recorder.commit([stores.finished_commit("sender", early, late)])
    outbox.mark_sent([early])
    stores.hold(store, [held("early"), held("late")])
    assert store.traffic.waits.take_out(["early", "late"]) == [early]
    outbox.mark_sent([late])
    assert outbox.unsent_message("early") == early
    assert [message.id for message in store.timers.messages(SOCKET, 10)] == ["late"]


def test_many_calls_with_any_text_are_stored_and_found_unchanged(store: Store) -> None:
    for texts in (["NULL", "", '{"a", b}', "\\", "\\n", "ü %s"], ["\n", "\\\t", '"\x01']):
        names = [f"{text}{len(texts)}-{number}" for text in texts for number in range(30)]
        calls = [held(name, texts[n % len(texts)], hours=n % 2) for n, name in enumerate(names)]
        stores.hold(store, calls)
        assert store.traffic.held.calls(HeldQuery(ids=names)) == calls
        assert {store.traffic.waits.queue_of(name) for name in names[::30]} == {SOCKET}
