"""Sending: what is told as accepted is in the queue."""

from typing import Any

import pytest
from msgspec import structs

from flowctl.errors import InvalidInput, PublishFailed
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.networks.flow import Socket, SocketSpec
from flowctl.model.networks.limits import QueueLimits
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, publishing
from flowctl.services.calls.replies import Requester
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.queues import queues
from tests.support.stores import apply, call, processor, shop


@pytest.fixture
def control(control: Control) -> Control:
    apply(control.store, shop())
    return control


@pytest.mark.slow
def test_first_send_with_an_unpublishable_payload_delivers_the_others(control: Control) -> None:
    socket = sockets.find(control, "store.save")
    payloads = [Payload(body=b"1"), Payload(body=b"2", content_type="x" * 70_000)]
    with pytest.raises(PublishFailed) as caught:
        calls.send(control, socket, [*payloads, Payload(body=b"3")])
    assert len(caught.value.reasons) == 1
    there = [message.id for message in queues.peek(control, socket.queue)]
    assert list(caught.value.accepted) == there
    assert len(there) == 2


@pytest.mark.parametrize("text", ["1e999", '["\\ud800"]', "NaN", "{", b"\xff"])
def test_non_json_value_is_rejected(text: str | bytes) -> None:
    with pytest.raises(InvalidInput, match="not JSON"):
        calls.json_payload(text)


@pytest.fixture
def short(control: Control) -> Socket:
    """A socket whose queue has room for two messages."""
    spec = SocketSpec(name="save", task="save", queue=QueueLimits(max_length=2))
    store = structs.replace(processor("store", "save"), sockets=(spec,))
    apply(control.store, shop(processors=(store,), plugs=()))
    return sockets.find(control, "store.save")


def refusal(control: Control, socket: Socket, count: int, key: str = "") -> PublishFailed:
    with pytest.raises(PublishFailed) as caught:
        calls.send(control, socket, [Payload(body=b"1")] * count, SendOptions(key=key))
    return caught.value


def serve(control: Control, socket: Socket, status: CallStatus, **fields: Any) -> list[str]:
    """Empty the queue of a socket, and record its calls with a status; return their IDs."""
    messages = queues.peek(control, socket.queue)
    control.broker.purge(socket.queue)
    records = [
        call(message.id, socket=socket.name, status=status, **fields) for message in messages
    ]
    control.store.traffic.recorder.commit([Finished(call=record) for record in records])
    return [message.id for message in messages]


@pytest.mark.slow
@pytest.mark.parametrize(
    "status",
    [CallStatus.FINISHED, CallStatus.FAILED, CallStatus.RUNNING, CallStatus.RETRYING, CallStatus.WAITING],
)  # fmt: skip
def test_repeats_of_a_keyed_send_get_through_a_full_queue(
    control: Control, short: Socket, status: CallStatus
) -> None:
    refusal(control, short, 5, "import")
    served = serve(control, short, status)

    assert refusal(control, short, 5, "import").outcomes == ("accepted",) * 4 + ("unsent",)
    served += serve(control, short, status)

    ids = calls.send(control, short, [Payload(body=b"1")] * 5, SendOptions(key="import"))
    assert served + serve(control, short, status) == ids


def test_a_reopened_call_that_a_full_queue_has_refused_is_sent_by_the_next_repeat(
    control: Control, short: Socket
) -> None:
    payloads, options = [Payload(body=b"1")], SendOptions(key="import")
    ids = calls.send(control, short, payloads, options)
    queues.purge(control, short.queue)
    refusal(control, short, 3)
    assert refusal(control, short, 1, "import").outcomes == ("unsent",)
    serve(control, short, CallStatus.FINISHED)

    calls.send(control, short, payloads, options)
    assert serve(control, short, CallStatus.FINISHED) == ids


def test_a_keyed_call_that_has_ended_is_answered_although_its_queue_is_full(
    control: Control, short: Socket
) -> None:
    payloads, options = [Payload(body=b"1")], SendOptions(key="import")
    calls.send(control, short, payloads, options)
    serve(control, short, CallStatus.FAILED)
    refusal(control, short, 3)

    pending = Requester(control).send(short, payloads, options)
    assert not pending.expects_reply
    assert pending.wait(control, 5).status is CallStatus.FAILED


def test_the_error_of_a_full_queue_counts_the_messages_that_were_not_tried(
    control: Control, short: Socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publishing, "BATCH", 2)
    some, none = str(refusal(control, short, 50)), str(refusal(control, short, 50))

    assert some.startswith("48 messages were not accepted; ")
    assert some.endswith(": full; of 50 messages, 2 accepted, 48 not sent")
    assert none.startswith("50 messages were not accepted; ")
    assert none.endswith(": full; nothing was sent")
