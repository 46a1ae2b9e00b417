"""Answers reach whoever asked, whatever connection they come from; nobody waits for them."""

import threading
from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace

from flowctl.broker.base import Broker
from flowctl.broker.replies import read_reply, reply_message
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.values import MAX_REPLIED, Value
from flowctl.model.states import CallStatus
from tests.support.inbox import TIMEOUT, Inbox, message, until

Connect = Callable[[], Broker]


class Ear:
    """Collects answers."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self.all: list[Message] = []

    def receive(self, messages: Sequence[Message]) -> None:
        with self._changed:
            self.all += messages
            self._changed.notify_all()

    def wait(self, count: int) -> list[Answer | None]:
        with self._changed:
            assert self._changed.wait_for(lambda: len(self.all) >= count, TIMEOUT), self.all
            return [read_reply(item) for item in self.all]


def send_requests(
    sender: Broker, worker: Broker, queue: str, ear: Ear, count: int = 1
) -> list[Message]:
    """Send messages that ask for an answer, and return them as a worker gets them."""
    address = sender.listen(ear.receive)
    inbox = Inbox()
    inbox.attach(worker.consume([queue], prefetch=count, on_delivery=inbox.on_delivery))
    sender.publish([Outgoing(queue=queue, message=message(reply_to=address)) for _ in range(count)])
    requests = [delivery.message for delivery in inbox.wait(count)]
    inbox.subscription_when_ready().ack([delivery.tag for delivery in inbox.all])
    return requests


def answer_to(
    request: Message, body: bytes = b"42", content_type: str = "application/json"
) -> Answer:
    return Answer(
        id=request.id, socket="p.f", status=CallStatus.FINISHED, result=Value(body, content_type)
    )


@pytest.mark.parametrize("is_prepared", [False, True])
def test_reply_reaches_the_requester(connect: Connect, queue: str, is_prepared: bool) -> None:
    client, worker, ear = connect(), connect(), Ear()
    if is_prepared:
        worker.prepare_replies()
    (request,) = send_requests(client, worker, queue, ear)
    worker.send_replies([reply_message(request, answer_to(request))])
    assert ear.wait(1) == [answer_to(request)]
    assert (ear.all[0].body, ear.all[0].run_id) == (b"42", request.run_id)


def test_reply_to_a_message_from_another_sender_reaches_the_waiter(connect: Connect) -> None:
    client, worker, ear = connect(), connect(), Ear()
    client.listen(ear.receive)
    request = message(reply_to=client.reply_address("shop"))
    assert request.reply_to
    worker.send_replies([reply_message(request, answer_to(request))])
    assert ear.wait(1) == [answer_to(request)]


def test_many_replies_arrive_in_order(connect: Connect, queue: str) -> None:
    client, worker, ear = connect(), connect(), Ear()
    requests = send_requests(client, worker, queue, ear, count=200)
    worker.send_replies(
        [reply_message(item, answer_to(item, b"\x00\xff", "image/png")) for item in requests]
    )
    assert ear.wait(200) == [answer_to(item, b"\x00\xff", "image/png") for item in requests]


def test_failures_are_sent_in_full_and_large_results_only_as_a_hint(
    connect: Connect, queue: str
) -> None:
    client, worker, ear = connect(), connect(), Ear()
    failed, large = send_requests(client, worker, queue, ear, count=2)
    failure = Failure(type="ValueError", message="no", traceback="Traceback ...", input=[1])
    answer = Answer(id=failed.id, socket="p.f", status=CallStatus.FAILED, failure=failure)
    worker.send_replies(
        [
            reply_message(failed, answer),
            reply_message(large, answer_to(large, b"x" * (MAX_REPLIED + 1))),
        ]
    )
    assert ear.wait(2) == [answer, replace(answer_to(large), result=None)]


@pytest.mark.parametrize("address", ["", "nobody", "amq.rabbitmq.reply-to.gone", "datagram:gone"])
def test_reply_to_an_unknown_address_is_harmless(
    connect: Connect, queue: str, address: str
) -> None:
    client, worker, ear = connect(), connect(), Ear()
    first, second = send_requests(client, worker, queue, ear, count=2)
    worker.send_replies(
        [
            reply_message(replace(first, reply_to=address), answer_to(first)),
            reply_message(first, answer_to(first)),
        ]
    )
    ear.wait(1)
    worker.send_replies([reply_message(second, answer_to(second))])
    assert answer_to(second) in ear.wait(2)


def test_closed_listener_receives_nothing_and_blocks_no_sender(
    connect: Connect, queue: str
) -> None:
    client, worker, ear = connect(), connect(), Ear()
    (request,) = send_requests(client, worker, queue, ear)
    client.close()
    worker.send_replies([reply_message(request, answer_to(request))])
    worker.publish([Outgoing(queue=queue, message=message())])
    until(lambda: worker.depth([queue])[queue].ready + worker.depth([queue])[queue].unacked == 1)
    assert ear.all == []


def test_non_reply_message_is_not_parsed_as_a_reply() -> None:
    assert read_reply(message()) is None
    assert read_reply(message(extra={"flowctl-status": "failed"}, body=b"[1]")) is None
    assert read_reply(message(extra={"flowctl-status": "odd"})) is None
