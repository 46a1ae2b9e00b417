"""Sending: what is told as accepted is in the queue."""

from __future__ import annotations

import pytest

from flowctl.errors import InvalidInput, PublishFailed
from flowctl.model.calls.messages import Payload
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.queues import queues
from tests.stores import apply, shop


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
