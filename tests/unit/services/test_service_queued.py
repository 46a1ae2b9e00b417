"""A call of which nothing is on record yet is found by its message, wherever that is."""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from flowctl.broker.base import QueuePosition
from flowctl.errors import NotFound
from flowctl.model.calls.messages import SendOptions
from flowctl.model.ids import CallId, new_id
from flowctl.model.networks.flow import Socket
from flowctl.output.presenters import kinds
from flowctl.services.calls import calls, cancellations, queued
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.inbox import consume_into_inbox


@pytest.fixture
def save(control: Control) -> Socket:
    """A socket with a queue, that no worker serves."""
    stores.apply(control.store, stores.shop())
    socket = sockets.find(control, "shop/store.save")
    queues.declare(control, queues.socket_specs(socket))
    return socket


def send(control: Control, socket: Socket, *values: str, delay: float = 0.0) -> list[CallId]:
    payloads = [calls.json_payload(value) for value in values]
    return calls.send(control, socket, payloads, SendOptions(delay=delay))


def test_call_behind_others_is_queued_with_the_reason(control: Control, save: Socket) -> None:
    *_, last = send(control, save, "1", "2", "3")
    found = queued.find(control, last)
    assert (found.call.id, found.call.socket, found.call.status) == (last, "store.save", "queued")
    assert found.waits.startswith(
        "after 2 messages in shop.store.save: store is starting, concurrency 0 of 2"
    )
    assert [call.id for call in queued.run(control, last)] == [last]
    sheet = kinds.sheet(control, "call", last)
    assert sheet.document["status"] == "queued"
    assert sheet.document["input"] == 3


def test_a_delayed_call_is_queued(control: Control, save: Socket) -> None:
    (sent,) = send(control, save, "1", delay=600.0)
    found = queued.find(control, sent)
    assert found.call.status == "queued"
    assert "delayed" in found.waits


def test_a_call_that_a_worker_has_taken_and_not_recorded_is_queued(
    control: Control, save: Socket
) -> None:
    (sent,) = send(control, save, "1")
    with consume_into_inbox(control.broker, save.queue) as inbox:
        inbox.wait(1)
        found = queued.find(control, sent)
        assert (found.call.status, "a worker has received it" in found.waits) == ("queued", True)


@pytest.mark.slow
def test_a_call_is_found_while_its_message_moves(
    control: Control, save: Socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RabbitMQ does not find delivered messages, and a worker may return one instead of starting it."""
    settings = replace(control.settings, broker="amqp://other")
    (sent,) = send(control, save, "1")
    locate, searches = control.broker.locate, []

    def locate_ready(message_id: str, names: Iterable[str]) -> QueuePosition | None:
        searches.append(message_id)
        place = locate(message_id, names)
        return None if len(searches) == 1 else place

    monkeypatch.setattr(control.broker, "locate", locate_ready)
    found = queued.find(replace(control, settings=settings), sent)
    assert (found.call.status, len(searches)) == ("queued", 2)


def test_a_call_whose_message_is_not_published_yet_is_queued(
    control: Control, save: Socket
) -> None:
    unsent = stores.outgoing(new_id(), save.queue)
    control.store.traffic.recorder.commit([stores.finished_commit("parent", unsent)])
    found = queued.find(control, unsent.message.id)
    assert (found.call.status, found.call.socket) == ("queued", "store.save")


def test_a_dead_letter_without_a_record_has_failed(control: Control, save: Socket) -> None:
    letter = stores.outgoing(new_id(), f"{save.queue}.dead", reason="expired")
    stores.enqueue(control, [letter])
    found = queued.find(control, letter.message.id).call
    assert (found.status, found.failure and found.failure.type) == ("failed", "expired")


def test_removed_or_cancelled_call_is_reported_as_cancelled(control: Control, save: Socket) -> None:
    purged, *_ = send(control, save, "1")
    queues.purge(control, save.queue)
    assert queued.find(control, purged).call.status == "cancelled"
    ended, *_ = send(control, save, "1")
    cancellations.cancel(control, ended)
    assert queued.find(control, ended).call.status == "cancelled"


def test_unknown_id_is_not_found(control: Control, save: Socket) -> None:
    send(control, save, "1")
    for name in (new_id(), "abc"):
        with pytest.raises(NotFound):
            queued.find(control, name)
