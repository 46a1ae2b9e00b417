"""The frames between an executor and its worker; `agentd/execution/frames.py` is the other end.

The worker builds the heads of SETUP and CALL frames in `setup_of` and `call_head`; this folder
calls them `setup` and `call`. While a call runs, the executor keeps its state in the same dict,
such as `wire`, `sends` and `report`.

A CREDIT frame lets a stream send more values, or with a `number` answers a request. `permits` is a
pipe with one byte for each call, by which the worker can recall one that has not started; -1 for
none.
"""

from __future__ import annotations

import collections
import itertools
import os
import socket
import struct
import threading
from collections.abc import Callable
from typing import Any

from .temporary_files import temporary_files
from .values import encode, scan

SETUP = 1
CALL = 2
STOP = 3
ROUTE = 4
SHORT_CALL = 5
COMMAND = 6
CREDIT = 8
READY = 10
BROKEN = 11
OUTPUT = 12
YIELD = 13
DONE = 14
FAILED = 15
EMIT = 16
INTERRUPTED = 17
COLLECTED = 18
LOADED = 19
FORKED = 20
INTERRUPT = 30
BLOCKED = 31
USAGE = 32
REQUEST = 40
AT_ONCE = "send at once"
"""The kind of the request for sends that do not wait for an outcome."""
COMMAND_REPLY = "reply to a command"
"""The kind of the request that stores the reply to a COMMAND frame."""
FORK_ALWAYS = "always"
FORK_IF_EXPECTED = "if expected"
FORK_MEASURE = "measure"
"""The values of `fork` in SETUP. With the last, READY reports what forks would save."""
FORK_REQUEST_BYTES = 256
"""A request to a fork server is no frame, but a token that is padded with spaces."""

FRAME = struct.Struct(">BII")
"""Kind, bytes of the head, bytes of the body."""
_FIXED = FRAME.size
_CHUNK = 64 << 10
_MOST_UNANSWERED = 64
"""Every so many requests wait for their answer in any case, so that they cannot pile up."""

APP_REQUEST = "(runs or schedules)"
"""Stands for the socket in a send that is a request; see `app_requests.py`."""


class Wire:
    """Frames in and out of the socket; writing is safe in any thread and in signal handlers."""

    has_reader = False
    """Whether frames are received while calls run."""
    wait_for_data: Callable[[int], None] | None = None
    """Set if a read must not block the thread."""
    reads_ahead = True
    """Whether a read may go beyond its frame; that would lose the descriptors of a fork request."""
    on_buffered: Callable[[], None] | None = None
    """Called when a request has read a part of another frame, which `select` no longer reports."""

    def __init__(self, connection: socket.socket, permits: int = -1) -> None:
        self._socket = connection
        self._permits = permits
        self._buffer = bytearray()
        self._sending = False
        self.lock = threading.RLock()
        """While a thread holds it, no other sends a frame."""
        self.received = 0
        """The number of frames that `receive` has returned."""
        self._waiting: collections.deque[tuple[bytes, list[int]]] = collections.deque()
        self.streams: dict[str, Callable[[], None]] = {}
        """What a CREDIT frame calls, by the ID of a running call."""
        self._requests: dict[int, tuple[threading.Event, dict[str, Any]]] = {}
        self._numbers = itertools.count(1)
        self._reading = threading.Lock()

    def request(self, call_id: str, kind: str, head: Any, *, waits: bool = True) -> Any:
        """Send a request of a running call to the worker, and return the answer if it `waits`.

        Raises:
            RuntimeError: the worker refused it.
        """
        number = next(self._numbers)
        fields = {"id": call_id, "kind": kind, "head": head}
        has_answer = waits or not number % _MOST_UNANSWERED
        text = encode({**fields, "number": number} if has_answer else fields)
        temporary_files.keep_named(text.encode("utf-8", "replace"))
        if not has_answer:
            return self.send(REQUEST, text)

        answered = threading.Event()
        response: dict[str, Any] = {}
        self._requests[number] = answered, response
        try:
            self.send(REQUEST, text)
            while not self.has_reader and not answered.is_set():
                with self._reading:
                    if not answered.is_set():
                        self.read_credits()
            answered.wait()
        finally:
            del self._requests[number]
        if self.on_buffered and self.has_data:
            self.on_buffered()
        if "error" in response:
            raise RuntimeError(response["error"])
        return response["answer"]

    def reply_to_command(self, reply: dict[str, Any] | None) -> None:
        """Pass the reply to a COMMAND frame to the worker, if there is one."""
        if reply:
            self.send(REQUEST, encode({"id": "", "kind": COMMAND_REPLY, "head": reply}))

    def receive(self) -> tuple[int, Any, bytes] | None:
        """Return the next frame, or None when the worker is gone."""
        buffer = self._buffer
        if len(buffer) < _FIXED and not self._fill(_FIXED):
            return None
        kind, head_size, body_size = FRAME.unpack_from(buffer)
        start = _FIXED + head_size
        end = start + body_size
        if len(buffer) < end and not self._fill(end):
            return None
        head = scan(buffer[_FIXED:start].decode(), 0)[0]
        payload = bytes(buffer[start:end])
        del buffer[:end]
        self.received += 1
        return kind, head, payload

    def read_credits(self) -> None:
        """Wait for data and handle its CREDIT frames; the others are left for `receive`."""
        buffer = self._buffer
        start = 0
        if not self._fill(len(buffer) + 1):
            os._exit(70)
        while len(buffer) - start >= _FIXED:
            kind, head_size, body_size = FRAME.unpack_from(buffer, start)
            end = start + _FIXED + head_size + body_size
            if kind == CREDIT and end <= len(buffer):
                self.grant(scan(buffer[start + _FIXED : end].decode(), 0)[0])
                del buffer[start:end]
            else:
                start = end

    def grant(self, head: dict[str, Any]) -> None:
        """Handle a CREDIT frame; its call may have ended."""
        if "number" in head:
            if request := self._requests.get(head["number"]):
                request[1].update(head)
                request[0].set()
        elif grant := self.streams.get(head["id"]):
            grant()

    @property
    def has_data(self) -> bool:
        """Whether a part of the next frame was already read from the socket."""
        return bool(self._buffer)

    def fileno(self) -> int:
        """Return the descriptor of the socket."""
        return self._socket.fileno()

    def send(self, kind: int, head: str, body: bytes = b"") -> None:
        """Send a frame whose head is a JSON text; ends the process when the worker is gone."""
        # Half a surrogate is not JSON, escaped or not.
        encoded_head = head.encode("utf-8", "replace")
        with self.lock:
            self._waiting.append(
                (FRAME.pack(kind, len(encoded_head), len(body)) + encoded_head + body, [])
            )
            if not self._sending:  # else a signal handler prints while a frame is being sent
                self._drain()

    def may_begin(self) -> bool:
        """Wait for the permit of the received call; False if the worker has recalled it."""
        return self._permits < 0 or os.read(self._permits, 1) == b"R"

    @property
    def connection(self) -> socket.socket:
        """The socket, for a fork server to receive descriptors."""
        return self._socket

    @property
    def descriptors(self) -> tuple[int, int]:
        """Those of the socket and of the permits."""
        return self.fileno(), self._permits

    def forget_senders(self) -> None:
        """After a fork: drop the frames and the lock of threads that no longer exist."""
        self.lock = threading.RLock()
        self._sending = False
        self._waiting.clear()

    def replace(self, connection: int, permits: int) -> None:
        """In a forked executor: use copies of these descriptors instead of the inherited ones."""
        os.dup2(connection, self.fileno(), inheritable=False)
        os.dup2(permits, self._permits, inheritable=False)

    def keep_open(self) -> None:
        """Keep the socket open until the process has ended: the worker then kills what is left."""
        os.dup(self._socket.fileno())

    def close(self) -> None:
        """Close the socket: a forked child must not write to it."""
        self._socket.close()

    def _drain(self) -> None:
        try:
            self._sending = True
            while self._waiting:
                frame, sent = self._waiting[0]  # a signal handler may raise between any two steps
                rest = memoryview(frame)[sum(sent) :] if sent else frame
                # One call in C sends and notes the count, so that no exception comes between.
                sent.extend(map(self._socket.send, (rest,)))
                if sum(sent) == len(frame):
                    self._waiting.popleft()
        except OSError:
            os._exit(70)
        finally:
            self._sending = False

    def _fill(self, size: int) -> bool:
        while len(self._buffer) < size:
            if self.wait_for_data:
                self.wait_for_data(self.fileno())
            least = _CHUNK if self.reads_ahead else 1
            chunk = self._socket.recv(max(least, min(size - len(self._buffer), 1 << 20)))
            if not chunk:
                return False
            self._buffer += chunk
        return True
