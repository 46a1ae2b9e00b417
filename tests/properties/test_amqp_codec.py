"""The short way onto the wire and off it is the long way of pika, byte by byte."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pika import BasicProperties, frame
from pika.spec import Basic

from flowctl.broker.properties import to_properties
from flowctl.broker.rabbit.amqp.codec import (
    SMALL,
    decode_delivery,
    encode_properties,
    encode_publish,
    encode_route,
)
from flowctl.broker.rabbit.amqp.fields import read_properties
from flowctl.broker.rabbit.amqp.wire import header_of
from flowctl.model.calls.messages import Message
from tests.properties.test_message_properties import messages

short = st.text(st.characters(exclude_categories=["Cs"]), max_size=60)
number = st.integers(-(2**63), 2**63 - 1)
headers = st.dictionaries(short, st.one_of(short, number, st.booleans()), max_size=5)
ours = st.fixed_dictionaries(
    {"headers": headers},
    optional={
        **dict.fromkeys(("content_type", "correlation_id", "reply_to", "message_id"), short),
        "timestamp": st.integers(0, 2**64 - 1),
    },
)
odd_values = st.recursive(
    st.one_of(short, number, st.booleans(), st.none(), st.binary(max_size=9)),
    lambda inner: st.one_of(st.lists(inner, max_size=3), st.dictionaries(short, inner, max_size=3)),
    max_leaves=6,
)
TEXTS = (
    "content_type", "content_encoding", "correlation_id", "reply_to", "expiration", "message_id",
    "type", "user_id", "app_id", "cluster_id",
)  # fmt: skip
anybodys = st.fixed_dictionaries(
    {},
    optional={
        "headers": st.dictionaries(short, odd_values, max_size=4),
        **dict.fromkeys(TEXTS, short),
        "delivery_mode": st.integers(0, 255),
        "priority": st.integers(0, 255),
        "timestamp": st.integers(0, 2**64 - 1),
    },
)  # fmt: skip
channels = st.integers(1, 65535)


def of_pika(
    properties: BasicProperties, body: bytes, channel: int, most: int, method: Any
) -> bytes:
    frames = [frame.Method(channel, method), frame.Header(channel, len(body), properties)]
    parts = [body[at : at + most] for at in range(0, len(body), most)]
    return b"".join(item.marshal() for item in [*frames, *(frame.Body(channel, p) for p in parts)])


@pytest.mark.slow
@given(ours, st.binary(max_size=50), channels, st.integers(1, 20), short, short, st.booleans())
def test_publish_frames_match_pika(
    table: dict[str, Any],
    body: bytes,
    channel: int,
    most: int,
    exchange: str,
    queue: str,
    mandatory: bool,
) -> None:
    properties = encode_properties(table, 2)
    route = encode_route(channel, exchange, queue, mandatory=mandatory)
    method = Basic.Publish(exchange=exchange, routing_key=queue, mandatory=mandatory)
    expected = of_pika(BasicProperties(delivery_mode=2, **table), body, channel, most, method)
    assert encode_publish(channel, route, properties, body, most) == expected


@pytest.mark.slow
@given(messages, st.none() | number)
def test_every_message_round_trips(message: Message, large: int | None) -> None:
    table = to_properties(message)
    table["headers"] |= {} if large is None else {"large": large}
    sent = header_of(table)
    flags = int.from_bytes(sent[:2], "big")
    assert read_properties(sent, 2, len(sent), flags) == {"delivery_mode": 2, **table}


def test_fast_encoder_falls_back_to_the_general_one() -> None:
    table = {"headers": {"list": [1]}}
    with pytest.raises(TypeError, match="list"):
        encode_properties(table, 2)
    assert header_of(table) == b"".join(BasicProperties(delivery_mode=2, **table).encode())


def delivery(
    table: dict[str, Any], body: bytes, channel: int, most: int, *, redelivered: bool = False
) -> bytes:
    method = Basic.Deliver("w:q:1", 7, redelivered=redelivered, exchange="", routing_key="q")
    return of_pika(BasicProperties(**table), body, channel, most, method)


def read_by_pika(data: bytes) -> dict[str, Any]:
    length, _ = frame.decode_frame(data)
    _, found = frame.decode_frame(data[length:])
    assert isinstance(found, frame.Header)
    return {name: value for name, value in vars(found.properties).items() if value is not None}


@pytest.mark.slow
@given(anybodys, st.binary(max_size=50), channels, st.integers(1, 20), st.booleans(), st.binary())
def test_a_delivery_is_read_as_pika_reads_it(
    table: dict[str, Any], body: bytes, channel: int, most: int, again: bool, before: bytes
) -> None:
    data = delivery(table, body, channel, most, redelivered=again)
    found = decode_delivery(before + data + b"\x01\x00", len(before))
    assert isinstance(found, tuple)
    one, end = found
    assert end == len(before) + len(data)
    assert (one.channel, one.consumer, one.number) == (channel, "w:q:1", 7)
    assert (one.redelivered, one.body) == (again, body)
    assert one.properties == read_by_pika(data)


@pytest.mark.slow
@given(ours, st.binary(max_size=30), st.data())
def test_partial_delivery_waits_for_more_bytes(
    table: dict[str, Any], body: bytes, data: st.DataObject
) -> None:
    whole = delivery(table, body, 1, 10)
    cut = data.draw(st.integers(0, len(whole) - 1))
    found = decode_delivery(whole[:cut], 0)
    assert isinstance(found, bool)
    # Pika keeps a frame that is not whole; behind a whole first one the rest must be waited for.
    length, _ = frame.decode_frame(whole)
    assert found or cut < length + 21


@pytest.mark.slow
@given(ours, st.binary(min_size=1, max_size=30), st.data())
def test_arbitrary_bytes_raise_no_error(
    table: dict[str, Any], body: bytes, data: st.DataObject
) -> None:
    broken = bytearray(delivery(table, body, 1, 10))
    for _ in range(data.draw(st.integers(1, 4))):
        broken[data.draw(st.integers(0, len(broken) - 1))] = data.draw(st.integers(0, 255))
    assert isinstance(decode_delivery(bytes(broken), 0), bool | tuple)


def test_a_large_body_is_put_together_frame_by_frame() -> None:
    whole = delivery({}, b"x" * (SMALL + 1), 1, 100_000)
    assert decode_delivery(whole[:-1], 0) is False
    assert isinstance(decode_delivery(whole, 0), tuple)
    assert decode_delivery(b"", 0) is False
    assert decode_delivery(frame.Heartbeat().marshal(), 0) is False
