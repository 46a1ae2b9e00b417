"""The heartbeats of the link between client and host, over pipes."""

import io
import os
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress
from typing import IO

import pytest

from flowctl.cli.ssh import client
from flowctl.cli.ssh.link import Kind, Link
from tests.support.cluster import TIMEOUT

pytestmark = pytest.mark.slow

SILENCE = 1.0
HEAD = struct.Struct("!BQ")
End = tuple[Link, IO[bytes], IO[bytes]]


@pytest.fixture
def end() -> Iterator[End]:
    """A link, and the reader and writer of its other end."""
    own_reader, other_writer = map(os.fdopen, os.pipe(), ("rb", "wb"), (-1, 0), strict=False)
    other_reader, own_writer = map(os.fdopen, os.pipe(), ("rb", "wb"), (0, -1), strict=False)

    yield Link(own_reader, own_writer, {}), other_reader, other_writer

    for stream in (other_writer, other_reader, own_reader, own_writer):
        with suppress(BrokenPipeError):
            stream.close()


def await_heartbeats(reader: IO[bytes], count: int) -> None:
    for _ in range(count):
        assert HEAD.unpack(reader.read(HEAD.size)) == (Kind.HEARTBEAT, 0)


def test_two_idle_ends_stay_connected(end: End) -> None:
    link, reader, writer = end
    other = Link(reader, writer, {})
    link.listen({}, SILENCE)
    other.listen({}, SILENCE)

    threading.Timer(2 * SILENCE, other.send, [Kind.EXIT, b"0"]).start()

    assert link.await_answer() == (Kind.EXIT, b"0")


def test_silence_releases_a_blocked_sender(end: End) -> None:
    link, _, _ = end
    link.listen({}, SILENCE)

    for _ in range(20):
        link.send(Kind.STDOUT, bytes(1 << 20))
    link.close()

    assert link.await_answer() == (Kind.LOST, b"")


def test_a_frame_may_take_longer_than_the_limit(end: End) -> None:
    link, reader, writer = end
    link.listen({}, SILENCE)

    writer.write(HEAD.pack(Kind.RESULT, 12 << 14))
    for _ in range(12):
        await_heartbeats(reader, 1)
        writer.write(bytes(1 << 14))

    assert link.await_answer() == (Kind.RESULT, bytes(12 << 14))


def test_waiting_for_a_pager_is_not_silence(end: End) -> None:
    link, reader, writer = end
    pager_reads = threading.Event()
    link.listen({Kind.STDOUT: lambda _: pager_reads.wait(TIMEOUT)}, SILENCE)

    writer.write(HEAD.pack(Kind.STDOUT, 0) + HEAD.pack(Kind.EXIT, 0))
    await_heartbeats(reader, 12)
    pager_reads.set()

    assert link.await_answer() == (Kind.EXIT, b"")


def test_a_host_gets_heartbeats_only_if_it_announces_them() -> None:
    older = io.BytesIO(b"Welcome\nflowctl 0.8.0\n")
    newer = io.BytesIO(b"\nflowctl-heartbeats\nflowctl 0.9.0\n")

    assert client._read_greeting(older) == ("0.8.0", False)
    assert client._read_greeting(newer) == ("0.9.0", True)
