"""Ids and names of foreign messages that the state database cannot store are refused."""

import pytest

from flowctl.broker.properties import from_properties, salvage, to_properties
from flowctl.errors import Malformed
from flowctl.model.calls.messages import Message
from flowctl.model.ids import CallId, RunId

LONG = "x" * 2700


@pytest.mark.parametrize(
    ("properties", "reason"),
    [
        ({"message_id": LONG}, "message_id .* is longer than 255 bytes"),
        ({"message_id": "a\0b"}, "message_id contains a NUL"),
        ({"correlation_id": "ä" * 128}, "correlation_id .* is longer than 255 bytes"),
        ({"content_type": "text/\0"}, "content_type contains a NUL"),
        ({"headers": {"x-fc-parent": LONG}}, "x-fc-parent .* is longer than 255 bytes"),
        ({"headers": {"x-fc-parent": LONG.encode()}}, "x-fc-parent .* is longer"),
        ({"headers": {"x-fc-replays": LONG}}, "x-fc-replays .* is longer than 255 bytes"),
        ({"headers": {"x-fc-replays": "\0"}}, "x-fc-replays contains a NUL"),
        ({"headers": {"x-fc-plug": LONG}}, "x-fc-plug .* is longer than 1000 bytes"),
        ({"headers": {"x-fc-argument": LONG}}, "x-fc-argument .* is longer"),
        ({"headers": {"x-fc-canvas": LONG + ":0"}}, "x-fc-canvas .* is longer"),
        ({"headers": {"x-fc-gathers": f'[["s","{LONG}",0,1]]'}}, "x-fc-gathers .* is longer"),
        ({"headers": {"x-fc-gathers": '[["s","\\u0000",0,1]]'}}, "x-fc-gathers contains a NUL"),
    ],
    ids=lambda value: ascii(value)[:40],
)
def test_invalid_id_is_malformed(properties: dict[str, object], reason: str) -> None:
    with pytest.raises(Malformed, match=reason):
        from_properties(properties, b"1")
    assert salvage(properties, b"1").body == b"1"


def test_the_reason_of_a_dead_letter_may_be_any_text() -> None:
    sent = Message(id=CallId("c"), run_id=RunId("r"), body=b"1", reason=LONG + "\0")
    assert from_properties(to_properties(sent), b"1") == sent


@pytest.mark.parametrize("fields", [{"parent": LONG}, {"replays": "\0"}, {"id": "\0"}])
def test_invalid_id_is_not_sent(fields: dict[str, str]) -> None:
    with pytest.raises(Malformed):
        to_properties(Message(**{"id": "c", "run_id": "r", "body": b"1"} | fields))  # type: ignore[arg-type]
