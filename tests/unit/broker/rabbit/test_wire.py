"""What comes from RabbitMQ: contents to those who read their channel, all other frames to pika."""

import socket
import struct
from typing import Any

import pytest
from pika import BasicProperties, frame
from pika.spec import Basic, Channel

from flowctl.broker.properties import from_properties
from flowctl.broker.rabbit.amqp.codec import SMALL, Delivered, Returned, frame_end
from flowctl.broker.rabbit.amqp.fields import UNREADABLE
from flowctl.broker.rabbit.amqp.wire import Stream
from flowctl.errors import Malformed

OK = frame.Method(1, Channel.CloseOk()).marshal()
BEAT = frame.Heartbeat().marshal()


class Pika:
    """Remembers what it is given."""

    def __init__(self) -> None:
        self.got: list[Any] = []

    def data_received(self, data: bytes) -> None:
        self.got.append(data)

    def connection_lost(self, error: BaseException | None) -> None:
        self.got.append(error)


def stream() -> tuple[Stream, list[Any]]:
    """Return a stream, and the list of everything that it hands on, in order."""
    pika = Pika()
    made = Stream({5: pika.got.append}, {}, lambda _size: None)
    made.pika = pika
    return made, pika.got


def content(body: bytes, method: Any, headers: bytes = b"", most: int = 100_000) -> bytes:
    flags = struct.pack(">H", BasicProperties.FLAG_HEADERS)
    payload = struct.pack(">HHQ", 60, 0, len(body)) + flags + struct.pack(">I", len(headers))
    payload += headers
    frames = [frame.Method(5, method).marshal()]
    frames.append(struct.pack(">BHL", 2, 5, len(payload)) + payload + b"\xce")
    parts = (body[at : at + most] for at in range(0, len(body), most))
    return b"".join([*frames, *(frame.Body(5, part).marshal() for part in parts)])


def deliver(body: bytes = b"1", headers: bytes = b"", most: int = 100_000) -> bytes:
    method = Basic.Deliver("w:1", 7, redelivered=True, exchange="", routing_key="q")
    return content(body, method, headers, most)


def make_delivered(body: bytes = b"1") -> Delivered:
    return Delivered(5, "w:1", 7, True, {"headers": {}}, body, b"\0\1q")


def test_contents_and_other_frames_keep_their_order() -> None:
    wire, got = stream()
    wire.data_received(OK + BEAT + deliver() + deliver(b"") + OK)
    assert got == [OK + BEAT, make_delivered(), make_delivered(b""), OK]
    assert got[1].routing_key == "q"


@pytest.mark.parametrize("size", [1, 7, 8, 30])
def test_parsing_is_independent_of_chunk_boundaries(size: int) -> None:
    wire, got = stream()
    data = OK + deliver() + BEAT + deliver(b"2" * 50, most=9) + OK
    for at in range(0, len(data), size):
        wire.data_received(data[at : at + size])
    assert got == [OK, make_delivered(), BEAT, make_delivered(b"2" * 50), OK]


@pytest.mark.parametrize("size", [48, SMALL * 3])
def test_frames_of_other_channels_may_come_between_those_of_a_content(size: int) -> None:
    wire, got = stream()
    body, data = b"x" * size, b""
    whole, at = deliver(body, most=size // 4), 0
    while end := frame_end(whole, at):
        data, at = data + whole[at:end] + OK, end
    for at in range(0, len(data), 10_000):
        wire.data_received(data[at : at + 10_000])
    assert make_delivered(body) in got
    got.remove(make_delivered(body))
    assert b"".join(got) == OK * 6


def test_a_return_names_its_queue() -> None:
    wire, got = stream()
    method = Basic.Return(312, "NO_ROUTE", exchange="", routing_key="gone")
    wire.data_received(content(b"1", method))
    assert got == [Returned(5, "gone", {"headers": {}})]


def nested_table(depth: int) -> bytes:
    table = b""
    for _ in range(depth):
        table = b"\x01hF" + struct.pack(">I", len(table)) + table
    return table


@pytest.mark.parametrize(
    "headers",
    [b"\x01h?1", nested_table(2000), b"\x01hS\xff\xff\xff\xff"],
    ids=["a type that nobody knows", "far too deep", "longer than the frame"],
)
def test_headers_that_cannot_be_read_make_a_malformed_message(headers: bytes) -> None:
    wire, got = stream()
    wire.data_received(deliver(headers=headers) + deliver())
    assert got[0].properties == UNREADABLE
    assert got[1] == make_delivered()
    with pytest.raises(Malformed):
        from_properties(got[0].properties, b"")


@pytest.mark.parametrize(
    "headers",
    [b"\x01hT" + b"\xff" * 8, b"\x01hd\x7f\xf8" + b"\0" * 6, nested_table(9), b"\x01\xffV"],
)
def test_unusual_foreign_headers_are_harmless(headers: bytes) -> None:
    wire, got = stream()
    wire.data_received(deliver(headers=headers))
    assert from_properties(got[0].properties, b"1").body == b"1"


@pytest.mark.parametrize(
    ("encoded", "value"),
    [
        (b"l" + struct.pack(">q", 2**40), 2**40),
        (b"L" + struct.pack(">q", -1), -1),
        (b"f" + struct.pack(">f", 1.5), 1.5),
        (b"d" + struct.pack(">d", 0.1), 0.1),
    ],
)
def test_a_number_in_a_header_keeps_its_value_and_has_a_plain_type(
    encoded: bytes, value: float
) -> None:
    wire, got = stream()
    wire.data_received(deliver(headers=b"\x01h" + encoded))
    found = got[0].properties["headers"]["h"]
    assert (found, type(found)) == (value, type(value))


def test_a_reader_that_fails_gets_nothing_twice() -> None:
    wire, got = stream()
    wire._readers = {5: lambda _: got.append("read") or 1 / 0}
    with pytest.raises(ZeroDivisionError):
        wire.data_received(deliver() + OK)
    wire.data_received(BEAT)
    assert got == ["read", OK + BEAT]


def test_pika_receives_the_reason_for_a_disconnect() -> None:
    wire, got = stream()

    class Transport:
        def abort(self) -> None:
            wire.connection_lost(None)

    wire.abort("before there is one")
    wire.transport = Transport()
    wire.abort("silence")
    wire.abort("once more")
    assert [str(error) for error in got] == ["silence"]


class Transport:
    """Remembers what it is given to write."""

    def __init__(self) -> None:
        self.kept = b""

    def get_write_buffer_size(self) -> int:
        return len(self.kept)

    def write(self, data: bytes) -> None:
        self.kept += data


def test_frames_are_sent_at_once_and_in_their_order() -> None:
    wire, _ = stream()
    wire.transport = Transport()
    wire.socket, other = socket.socketpair()
    wire.socket.setblocking(False)
    with wire.socket, other:
        wire.write(b"first")
        assert (other.recv(100), wire.transport.kept) == (b"first", b"")
        long = bytes(range(256)) * 40_000
        wire.write(long)
        assert 0 < len(wire.transport.kept) < len(long)
        wire.write(b"last")
        rest = wire.transport.kept
        got = b""
        while len(got) + len(rest) < len(long) + 4:
            got += other.recv(1 << 20)
        assert got + rest == long + b"last"


def test_reading_leaves_only_the_end_of_a_socket_to_pika() -> None:
    wire, got = stream()
    wire.socket, other = socket.socketpair()
    wire.socket.setblocking(False)
    with wire.socket, other:
        wire.read(lambda: got.append("nothing yet"))
        other.sendall(deliver() + OK)
        other.close()
        for _ in range(2):
            wire.read(lambda: got.append("end"))
    assert got == [make_delivered(), OK, "end"]


def test_a_failure_while_reading_ends_the_connection_with_its_cause() -> None:
    wire, got = stream()
    wire.transport = Transport()
    wire.transport.abort = lambda: wire.connection_lost(None)
    here, other = socket.socketpair()
    with here, other:
        wire.socket = here
        wire.write(b"unread")
        other.close()
        wire.read(lambda: got.append("end"))
    assert [type(error) for error in got] == [ConnectionResetError]
    assert wire.socket is None


def test_a_broken_socket_is_left_to_pika() -> None:
    wire, _ = stream()
    wire.transport = Transport()
    wire.socket, other = socket.socketpair()
    other.close()
    with wire.socket:
        wire.write(b"lost")
    assert wire.transport.kept == b"lost"


def test_nothing_follows_a_part_of_a_frame_at_the_end_of_a_connection() -> None:
    wire, _ = stream()
    wire.transport = Transport()
    wire.transport.write = lambda _data: None  # type: ignore[method-assign]
    here, other = socket.socketpair()
    with here, other:
        here.setblocking(False)
        wire.socket = here
        wire.write(bytes(10_000_000))
        received = other.recv(1 << 20)  # there is room again
        wire.write(b"next")
        here.close()
        while data := other.recv(1 << 20):
            received += data
    assert received.strip(b"\0") == b""
