"""The frames between a worker and its executors: kind, head (JSON) and body (bytes).

The other end is `agentd/runtime/wire.py`, which may import only the standard library.
"""

import struct
from collections.abc import Callable
from enum import IntEnum
from typing import Any

import msgspec

from flowctl.base import decoding
from flowctl.errors import Malformed

_FIXED = struct.Struct(">BII")
_LIMIT = 256 * 1024 * 1024
"""Maximum bytes of a frame; a longer one means that the stream is corrupt."""

_encode = msgspec.json.Encoder().encode
_decode: Callable[[bytes], Any] = decoding.json_decoder(Any).decode


class Kind(IntEnum):
    """The kind of a frame."""

    SETUP = 1
    CALL = 2
    STOP = 3
    ROUTE = 4
    """The part of a CALL head that the following SHORT_CALL frames share."""
    SHORT_CALL = 5
    """Its head is the array of id, run, attempt and parent; its DONE omits the id and defaults."""
    COMMAND = 6
    """A remote control command of an application; only if READY has named `commands`."""
    CREDIT = 8
    """A stream may send another portion of values; with a `number`, the answer to a REQUEST."""
    READY = 10
    BROKEN = 11
    OUTPUT = 12
    YIELD = 13
    DONE = 14
    FAILED = 15
    EMIT = 16
    INTERRUPTED = 17
    """Where the call was when it received the signal of a timeout or a cancellation."""
    COLLECTED = 18
    """How many sends of a call wait for its outcome."""
    LOADED = 19
    """Instead of READY: the process has become a fork server."""
    FORKED = 20
    """From a fork server: the pid of the executor for its oldest request, or an error."""
    INTERRUPT = 30
    """To an executor with many calls: a timeout or a cancellation of one of them."""
    BLOCKED = 31
    """The current line of a long call.

    From an executor with many calls and without an id: the line that blocks its event loop.
    """
    USAGE = 32
    """The CPU time and memory of tasks; only if SETUP has `reports_usage`."""
    REQUEST = 40
    """A running call needs the database; see `worker/commit/requests.py`."""


_KINDS = {kind.value: kind for kind in Kind}


class Frame(msgspec.Struct, frozen=True):
    """A decoded frame."""

    kind: Kind
    head: dict[str, Any]
    body: bytes


def pack(kind: Kind, head: object, body: bytes = b"") -> bytes:
    """Encode a frame."""
    text = _encode(head)
    return _FIXED.pack(kind, len(text), len(body)) + text + body


class Reader:
    """Decodes a stream of bytes into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._needed = _FIXED.size
        """Bytes that the next frame needs; decoding before that would only copy the buffer."""

    def feed(self, data: bytes | memoryview) -> list[Frame]:
        """Return the frames that `data` completed.

        Raises:
            Malformed: the data are not frames.
        """
        self._buffer += data
        if len(self._buffer) < self._needed:
            return []

        frames: list[Frame] = []
        view = bytes(self._buffer)
        start = 0
        self._needed = _FIXED.size

        while len(view) - start >= _FIXED.size:
            kind, head_size, body_size = _FIXED.unpack_from(view, start)
            if head_size + body_size > _LIMIT:
                raise Malformed("an executor sent data that are not a frame")

            end = start + _FIXED.size + head_size + body_size
            if end > len(view):
                self._needed = end - start
                break

            try:
                head = _decode(view[start + _FIXED.size : end - body_size])
                frames.append(Frame(_KINDS[kind], head, view[end - body_size : end]))
            except (KeyError, ValueError, msgspec.DecodeError) as error:
                raise Malformed("an executor sent an unreadable frame") from error
            start = end

        del self._buffer[:start]
        return frames
