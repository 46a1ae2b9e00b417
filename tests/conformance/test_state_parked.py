"""Parked messages are found by call and by queue, keep their order, and are taken only once."""

from datetime import timedelta

from msgspec import structs

from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import Value
from tests.support.stores import NOON

LIVE = "shop.price.total"
DEAD = "shop.price.total.dead"
TRASH = "shop.price.total.dead.trash.1f0c55e2"


def parked_at(queue, *ids):
    return [
        Outgoing(queue=queue, message=Message.first(id_, Value(b"1"), sent_at=NOON)) for id_ in ids
    ]


def test_messages_keep_their_order_across_transactions_and_pages(store):
    parked = store.traffic.parked
    ids = [f"call-{number}" for number in range(600, 0, -1)]
    parked.add(parked_at(DEAD, *ids[:550]))
    parked.add(parked_at(DEAD, *ids[550:]) + parked_at(TRASH, "other"))

    assert [message.id for page in parked.pages(DEAD) for message in page] == ids
    assert [message.id for message in parked.messages(DEAD, 2, 549)] == ids[549:551]
    assert parked.ids(DEAD, 3) == ids[:3]
    assert parked.ids_beginning(DEAD, "call-60") == ["call-60", "call-600"]
    assert parked.queues() == [DEAD, TRASH]
    assert parked.counts([DEAD, LIVE]) == {DEAD: 600}

    assert parked.clear(DEAD) == 600
    assert parked.queues() == [TRASH]


def test_copies_share_a_row_and_sends_with_one_id_do_not(store):
    parked = store.traffic.parked
    (first,) = parked_at(DEAD, "a")
    later = structs.replace(first.message, sent_at=NOON + timedelta(seconds=1))
    parked.add([first, first.as_resent()])
    parked.add([first.as_repeat(), Outgoing(queue=DEAD, message=later)])

    assert parked.letters(["a"])["a"].message == later
    assert [message.sent_at for message in parked.take(DEAD, ["a"])] == [NOON, later.sent_at]
    assert parked.take(DEAD, ["a"]) == []


def test_letter_is_sent_once_and_others_stay(store):
    parked = store.traffic.parked
    parked.add(parked_at(DEAD, "a", "b") + parked_at(TRASH, "a", "c"))
    assert parked.letter_queues(["a", "c", "d"]) == parked.letters_of_runs(["a"]) == {"a": DEAD}

    assert (parked.delete_letters(["a", "c"]), parked.delete_letters(["a"])) == ({"a"}, set())
    (back,) = parked_at(LIVE, "a")
    assert parked.send([back]) == [back.as_repeat()]

    assert store.traffic.outbox.unsent_message("a").queue == LIVE
    assert parked.queues_of("abc") == [("b", DEAD), ("a", TRASH), ("c", TRASH)]
