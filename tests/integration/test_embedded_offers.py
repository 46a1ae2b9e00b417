"""Messages that a sender gives directly to a consumer of the embedded broker."""

import signal
import sqlite3
import stat
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from socket import SHUT_RDWR

import pytest

from flowctl.base.clock import within
from flowctl.broker.base import Depth, QueueSpec
from flowctl.broker.embedded import offer_receiver, offer_sender, sessions
from flowctl.broker.embedded.broker import EmbeddedBroker
from flowctl.model.calls.messages import Outgoing
from tests.support.freezing import freeze
from tests.support.inbox import (
    TIMEOUT,
    consume_into_inbox,
    depth,
    message,
    publish,
    until,
    until_ready,
)
from tests.support.programs import Program


@pytest.fixture(autouse=True)
def long_timeout(monkeypatch):
    """Neither end gives up early on a busy machine, and each offer is tried."""
    monkeypatch.setattr(offer_sender, "OFFER_TIMEOUT", TIMEOUT)
    monkeypatch.setattr(offer_sender, "BUSY_PAUSE", 0.0)
    monkeypatch.setattr(offer_receiver, "STORE_AFTER", TIMEOUT)


@pytest.fixture
def path(tmp_path):
    """Longer than the address of a socket may be."""
    return tmp_path / ("long" * 30) / "broker.db"


@pytest.fixture
def worker(path):
    with closing(EmbeddedBroker(path, name="worker")) as broker:
        broker.declare([QueueSpec(name="q")])
        yield broker


class Sender:
    def __init__(self, path, threads):
        self.broker = EmbeddedBroker(path, name="sender")
        self.replies = []
        self.address = self.broker.listen(self.replies.extend)
        self._threads = threads

    def call(self, body="1", **fields):
        return Outgoing(queue="q", message=message(body, reply_to=self.address, **fields))

    def offer_soon(self, outgoing):
        """Offer until the consumer does not decline, as it does while it looks at its queues."""

        def offer():
            answers = []
            until(lambda: answers.append(self.broker.offer(outgoing)) or answers[-1] != outgoing)
            return answers[-1]

        return self._threads.submit(offer)


@pytest.fixture
def sender(path):
    with ThreadPoolExecutor(80) as threads:
        made = Sender(path, threads)
        yield made
        made.broker.close()


def count_written(path):
    with closing(sqlite3.connect(path)) as file:
        return file.execute("SELECT next_id - 1 FROM counter").fetchone()[0]


def reply_to(delivery):
    request = delivery.message
    return Outgoing(queue=request.reply_to, message=message(request.body + b"!", id=request.id))


def test_the_reply_confirms_a_message_that_is_never_written(path, worker, sender):
    call = sender.call()
    with consume_into_inbox(worker, "q") as inbox:
        offered = sender.offer_soon(call)
        (delivery,) = inbox.wait(1)
        assert (delivery.message, delivery.redelivered) == (call.message, False)
        assert not offered.done()
        worker.send_replies([reply_to(delivery)])
        assert offered.result(TIMEOUT) is None
        assert [reply.body for reply in sender.replies] == [b"1!"]
    assert (count_written(path), depth(worker, "q")) == (0, Depth())


def test_acknowledgement_confirms_an_offer(path, worker, sender):
    with consume_into_inbox(worker, "q", ack=True) as inbox:
        assert sender.offer_soon(sender.call()).result(TIMEOUT) is None
    assert (inbox.bodies(), sender.replies, count_written(path)) == (["1"], [], 0)


@pytest.mark.parametrize("is_acknowledged", [True, False])
def test_a_longer_call_is_written_as_a_delivered_message(
    worker, sender, monkeypatch, is_acknowledged
):
    monkeypatch.setattr(offer_receiver, "STORE_AFTER", 0.01)
    with consume_into_inbox(worker, "q") as inbox:
        assert sender.offer_soon(sender.call()).result(TIMEOUT) is None
        assert depth(sender.broker, "q") == Depth(unacked=1, consumers=1)
        (delivery,) = inbox.wait(1)
        worker.send_replies([reply_to(delivery)])
        until(lambda: sender.replies, "the reply arrives")
        if is_acknowledged:
            inbox.ack_all()
    assert depth(worker, "q") == Depth(ready=0 if is_acknowledged else 1)
    if not is_acknowledged:
        with consume_into_inbox(worker, "q") as inbox:
            (again,) = inbox.wait(1)
        assert (again.message, again.redelivered) == (delivery.message, True)


@pytest.mark.parametrize("end", ["nack", "close", "close the broker"])
def test_a_returned_message_is_left_to_its_sender_as_a_repeat(worker, sender, end):
    call = sender.call()
    with consume_into_inbox(worker, "q") as inbox:
        offered = sender.offer_soon(call)
        (delivery,) = inbox.wait(1)
        if end == "nack":
            inbox.subscription_when_ready().nack([delivery.tag])
            offered.result(TIMEOUT)
        elif end == "close the broker":
            worker._delivery.close()
            offered.result(TIMEOUT)
    assert offered.result(TIMEOUT) == call.as_repeat()
    assert depth(sender.broker, "q") == Depth()


@pytest.fixture
def program(path, worker):
    holder = Program("hold", f"embedded://{path}", "q", "10")
    until(lambda: depth(worker, "q").consumers, "it consumes")
    yield holder
    holder.kill()


def test_a_confirmed_message_survives_its_consumer(path, worker, sender, program):
    assert sender.offer_soon(sender.call()).result(TIMEOUT) is None
    (socket,) = sessions.sessions_folder(path).glob("*.socket")
    assert stat.S_IMODE(socket.stat().st_mode) == 0o600
    program.kill()
    until_ready(worker, "q", 1)
    assert not socket.exists()
    call = sender.call()
    assert sender.broker.offer(call) == call


def test_a_hung_consumer_drops_the_offer_that_its_sender_gave_up(sender, program, monkeypatch):
    monkeypatch.setattr(offer_sender, "OFFER_TIMEOUT", 0.1)
    freeze(program.pid)
    call = sender.call("given up")
    assert sender.broker.offer(call) == call.as_repeat()
    program.signal(signal.SIGCONT)
    for number in range(3):
        publish(sender.broker, "q", 1, number)
        program.wait_lines("got", number + 1)
    assert program.lines_after("got") == ["0", "1", "2"]


def test_an_offer_is_durable_before_its_repeat_is_delivered(worker, sender):
    call = sender.call()
    with consume_into_inbox(worker, "q") as inbox:
        offered = sender.offer_soon(call)
        inbox.wait(1)
        sender.broker.publish([call.as_repeat()])
        _, repeat = inbox.wait(2)
        inbox.subscription_when_ready().ack([repeat.tag])
    offered.result(TIMEOUT)
    assert worker.peek("q") == [call.message]


@pytest.mark.slow
def test_a_sender_waits_longer_for_a_locked_file(path, worker, sender, monkeypatch):
    monkeypatch.setattr(sessions, "LEASE", TIMEOUT)
    monkeypatch.setattr(offer_sender, "OFFER_TIMEOUT", 3.0)
    monkeypatch.setattr(offer_receiver, "STORE_AFTER", 0.01)
    with consume_into_inbox(worker, "q"), closing(sqlite3.connect(path)) as other:
        assert sender.offer_soon(sender.call()).result(TIMEOUT) is None
        other.execute("BEGIN IMMEDIATE")
        offered = sender.offer_soon(sender.call())
        assert not wait([offered], 3.5).done
        other.rollback()
        assert offered.result(TIMEOUT) is None


def test_the_reply_reaches_a_sender_that_gave_up_its_offer(worker, sender):
    call = sender.call()
    with consume_into_inbox(worker, "q") as inbox:
        offered = sender.offer_soon(call)
        (delivery,) = inbox.wait(1)
        for connection in list(worker._delivery.offers._connections.values()):
            connection.shutdown(SHUT_RDWR)
        assert offered.result(TIMEOUT) == call.as_repeat()
        worker.send_replies([reply_to(delivery)])
        until(lambda: sender.replies, "the reply arrives")


@pytest.mark.slow
def test_an_offer_never_overtakes_a_published_message(worker, sender):
    accepted = 0
    with consume_into_inbox(worker, "q", ack=True) as inbox:
        for number in range(0, 400, 2):
            publish(sender.broker, "q", 1, number)
            left = sender.broker.offer(sender.call(str(number + 1)))
            sender.broker.publish([left] if left else [])
            accepted += left is None
        inbox.wait(400)
    assert inbox.bodies() == [str(number) for number in range(400)]
    assert accepted


def test_offers_count_against_the_prefetch(worker, sender):
    with consume_into_inbox(worker, "q", prefetch=1) as inbox:
        first, second = sender.offer_soon(sender.call("1")), sender.call("2")
        inbox.wait(1)
        assert sender.broker.offer(second) == second
        worker.publish([second])
        assert depth(worker, "q").ready == 1
        inbox.ack_all()
        assert first.result(TIMEOUT) is None
        inbox.subscription_when_ready().flush()
        assert depth(worker, "q").ready == 0


def test_unofferable_messages_are_left_unchanged(worker, sender):
    calls = [
        sender.call(keyed=True),
        sender.call(again=True),
        sender.call("x" * offer_sender.MAX_OFFERED),
        Outgoing(queue="q", message=message()),
        Outgoing(queue="missing", message=sender.call().message),
    ]
    with consume_into_inbox(worker, "q", ack=True) as inbox:
        assert sender.offer_soon(sender.call("first")).result(TIMEOUT) is None
        assert [sender.broker.offer(call) for call in calls] == calls
        with within(1.0):  # too little time to publish it afterwards
            assert sender.broker.offer(sender.call()) is not None
    assert inbox.bodies() == ["first"]


def test_nothing_is_offered_to_one_of_several_consumers(worker, sender, program):
    call = sender.call()
    with consume_into_inbox(worker, "q", ack=True):
        assert sender.broker.offer(call) == call


def test_more_senders_than_connections_lose_nothing(worker, sender):
    def send(number):
        if left := sender.broker.offer(sender.call(str(number))):
            sender.broker.publish([left])

    count = offer_receiver.MAX_CONNECTIONS + 10
    with (
        consume_into_inbox(worker, "q", prefetch=1000) as inbox,
        ThreadPoolExecutor(count) as threads,
    ):
        sent = [threads.submit(send, number) for number in range(count)]
        until(lambda: len(set(inbox.bodies())) == count, "all are delivered")
        until(lambda: inbox.ack_all() or all(item.done() for item in sent), "all are confirmed")
    assert [item.result() for item in sent] == [None] * count
    assert len(inbox.all) == count
