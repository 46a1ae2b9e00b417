"""Queues name the tags of their waiting calls, on both databases and brokers."""

import pytest
from msgspec.structs import replace

from flowctl.errors import Denied
from flowctl.model.calls.messages import Message, Outgoing, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.cuts import titled
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.limits import QueueLimits
from flowctl.output.presenters.queues import PAGES
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.queues import backlog_tags, queues
from tests.conformance.test_queued_runs import stage  # noqa: F401 - a fixture
from tests.support import stores
from tests.support.cluster import until


class Shop:
    """Two tasks without workers, which take the customer from their hidden inputs."""

    def __init__(self, empty, **options):
        self.control = empty.control
        self.is_embedded = empty.is_embedded
        self.network = empty.network
        self.queue = empty.queue

        sockets = tuple(
            SocketSpec(
                name=name, task=name, tags={"customer": "customer"}, hide_input=True, **options
            )
            for name in ("other", "work")
        )
        processors = (replace(stores.processor("a"), sockets=sockets),)
        stores.apply(self.control.store, NetworkSpec(name=self.network, processors=processors))
        queues.ensure(self.control, queues.model_queue_names(self.control))

    def send(self, customers, *tags, task="a.work", **options):
        socket = self.control.store.flows.socket(task, self.network)
        for_each = [calls.json_payload(f'{{"customer": "{name}", "pin": 1}}') for name in customers]
        calls.send(self.control, socket, for_each, SendOptions(**options).with_tags(tags))

    def publish(self, messages):
        outgoing = [Outgoing(queue=self.queue, message=message) for message in messages]
        self.control.store.traffic.runs.expect(outgoing)
        self.control.broker.publish(outgoing)

    def count(self, waiting):
        def row():
            return next(row for row in queues.list_queues(self.control) if row.name == self.queue)

        until(lambda: row().waiting == waiting, "all messages are ready")
        return backlog_tags.count(self.control, row())


@pytest.fixture
def shop(stage):  # noqa: F811
    return Shop(stage)


def numbers(counted):
    return {str(tag): tag.calls for tag in counted.tags}


def test_only_the_due_calls_of_the_queue_are_counted(shop):
    shop.send(["big"] * 6, "shop=ch")
    shop.send(["small"] * 2, priority="high")
    shop.send(["late"] * 9, delay=600)
    shop.send(["bystander"] * 9, task="a.other")

    counted = shop.count(8)
    assert numbers(counted) == {"customer=big": 6, "shop=ch": 6, "customer=small": 2}
    mark, note = ("", "") if shop.is_embedded else ("~", "estimated from the sends")
    shares = "customer=big 75%, shop=ch 75%, customer=small 25%"
    assert counted.summary() == (f"{shares} ({note})" if note else shares)

    sheet = PAGES["queue"].sheet(shop.control, shop.queue)
    title, table = sheet.tables[0]
    assert (titled(title, table.cuts), table.rows[0]) == (
        f"Tags of waiting calls; {note}" if note else "Tags of waiting calls",
        ("customer=big", f"{mark}6", "75%"),
    )
    assert sheet.document["backlog"]["tags"][0] == {"name": "customer", "value": "big", "calls": 6}


@pytest.mark.slow
def test_a_sample_covers_the_whole_queue_and_says_that_it_is_one(shop):
    shop.send(["flood"] * 2000)
    shop.send(["left", "right"] * 1000)
    shop.send(map(str, range(1000)))

    counted = shop.count(5000)
    found = numbers(counted)
    expected = {"customer=flood": 2000, "customer=left": 1000, "customer=right": 1000}
    assert {tag: found.pop(tag) for tag in expected} == pytest.approx(expected, abs=350)
    assert set(found.values()) == {1}
    assert counted.summary().endswith("(a sample of 1,000)")


def test_a_sample_of_the_newest_sends_says_so(shop, monkeypatch):
    monkeypatch.setattr(backlog_tags, "NEWEST_SENDS", 4)
    shop.send(["old"] * 6)
    shop.send(["new"] * 4)

    whole = "customer=old 60%, customer=new 40%"
    newest = "customer=new 100% (a sample of 4 of the newest)"
    assert shop.count(10).summary() == (whole if shop.is_embedded else newest)


def untagged(count):
    return [Message.first(new_id(), Value(b"{}")) for _ in range(count)]


@pytest.mark.parametrize("way", ["move", "large move", "purge"])
def test_calls_that_have_left_do_not_lend_their_tags_to_later_ones(shop, monkeypatch, way):
    shop.send(["gone"] * 3)
    shop.count(3)
    if way == "large move":
        monkeypatch.setattr(queues, "MOST_UNDOABLE", 2)
    if way == "purge":
        queues.purge(shop.control, shop.queue)
    else:
        queues.move(shop.control, shop.queue, f"{shop.network}.a.other", ())

    shop.publish(untagged(3))
    shop.send(["new"] * 2)
    assert numbers(shop.count(5)) == {"customer=new": 2}


@pytest.mark.slow
def test_expired_calls_do_not_lend_their_tags_to_later_ones(stage):  # noqa: F811
    stage.control.broker.delete_all([stage.queue])  # RabbitMQ keeps the limits of a queue
    shop = Shop(stage, queue=QueueLimits(ttl=4))
    shop.send(["gone"] * 3)
    shop.count(3)
    shop.count(0)

    shop.publish(untagged(3))
    assert numbers(shop.count(3)) == {}


def test_the_calls_that_a_move_leaves_keep_their_tags(shop):
    shop.send(["gone"] * 3 + ["stays"] * 2)
    shop.count(5)
    queues.move(shop.control, shop.queue, f"{shop.network}.a.other", (), limit=3)

    shop.publish(untagged(3))
    assert numbers(shop.count(5)) == {"customer=stays": 2}


def test_counting_delivers_no_message(shop):
    shop.send(map(str, range(20)))
    assert shop.count(20).examined == 20

    received = []
    shop.control.broker.consume([shop.queue], prefetch=20, on_delivery=received.extend)
    until(lambda: len(received) == 20, "all are delivered")
    assert [one.message.body for one in received] == [
        f'{{"customer": "{number}", "pin": 1}}'.encode() for number in range(20)
    ]
    assert {(one.redelivered, one.deliveries) for one in received} == {(False, 0)}


def test_a_later_call_has_its_own_tags_or_those_of_its_sender_or_run(shop):
    first = Message.first(new_id(), Value(b"1"))
    sender = first.child(new_id(), Value(b"1"))
    own, inheriting = (sender.child(new_id(), Value(b"1")) for _ in range(2))
    plain = first.child(new_id(), Value(b"1"))
    given = [(first, "night", "mon"), (sender, "order", "1"), (own, "order", "2")]
    given.append((own, "customer", "only-own"))
    rows = [(first.id, name, value, "", shop.network, "a.work", to.id) for to, name, value in given]
    shop.control.store.tags.add(rows, shop.control.clock.now())
    shop.publish([own, inheriting, plain])

    expected = {"night=mon": 3, "order=1": 1, "order=2": 1, "customer=only-own": 1}
    assert numbers(shop.count(3)) == expected


def test_unrecorded_tags_are_read_only_from_embedded_messages_and_with_the_right(shop, monkeypatch):
    options = SendOptions(tags=("shop=ch",))
    shop.publish(Message.first(new_id(), Value(b'{"customer": "x"}'), options) for _ in range(2))
    shop.send(["big"] * 2)
    if not shop.is_embedded:
        notes = "estimated from the sends; no tags on record for 2 calls"
        assert shop.count(4).summary() == f"customer=big 50% ({notes})"
        return
    assert numbers(shop.count(4)) == {"customer=big": 2, "customer=x": 2, "shop=ch": 2}

    def deny(*_):
        raise Denied("may not read messages")

    monkeypatch.setattr(Control, "may_read_messages", deny)
    assert numbers(shop.count(4)) == {"customer=big": 2, "shop=ch": 2}
