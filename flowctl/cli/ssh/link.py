"""The messages between client and host, on the stdin and stdout of one SSH session.

Each message is sent as a frame with its kind, length and content. Both ends have the same version
of flowctl. The main thread of an end makes calls and answers them
(`flowctl.base.system.ssh_calls`); a call may cause one in the other direction before it returns.

Each end sends heartbeats, and gives up when nothing arrives. The probes of
SSH are not enough: `sshd` sends none by default, and `ssh` none on a shared connection.
"""

import inspect
import queue
import struct
import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from enum import IntEnum, auto
from importlib import import_module
from typing import IO, Any, get_type_hints

import msgspec
from msgspec import Raw, Struct

from flowctl import errors
from flowctl.base import decoding
from flowctl.base.system.polling import poll
from flowctl.base.system.ssh_calls import name_of
from flowctl.cli.frame.session import Session
from flowctl.errors import FlowError, InvalidInput, Problem, Refused

SILENCE = 45.0
"""Seconds without a byte from the other end, after which the connection counts as lost."""
HAS_HEARTBEATS = b"flowctl-heartbeats"
"""A line that the host prints before its version."""
_HEARTBEATS = 9
"""Heartbeats within the limit of silence."""
_PART = 1 << 14
"""Bytes of a frame that are read at a time; on a slow network, each part is a sign of life."""
_CTRL_C_DELAY = 0.2
"""Seconds of one wait for a frame; on Windows, Ctrl-C does not end a wait."""
_HEAD = struct.Struct("!BQ")
_OWN = ("session", "control")
_QUEUED_FRAMES = 8
"""Frames that wait to be written; a slow reader of the output then slows the command."""


class Kind(IntEnum):
    """The kinds of frames."""

    START = auto()
    """From the client: the `Request`."""
    CALL = auto()
    RESULT = auto()
    ERROR = auto()
    STDOUT = auto()
    STDERR = auto()
    READ = auto()
    """From the host: the size and position of the next part of stdin."""
    STDIN = auto()
    """The answer; empty at the end."""
    INTERRUPT = auto()
    EXIT = auto()
    """From the host: the exit code."""
    LOST = auto()
    """Never sent: the connection has ended."""
    HEARTBEAT = auto()
    WATCH = auto()
    """From the client, instead of START: the `Request` of a command that runs on a terminal."""


class Request(Struct, frozen=True, kw_only=True):
    """A command line, and what else of the client affects it."""

    words: list[bytes]
    variables: dict[str, str]
    terminals: tuple[bool, ...]
    """Whether stdin, stdout and stderr are terminals."""
    encoding: str
    input_size: int | None = None
    """The bytes on stdin, if that is a file."""
    silence: float | None = None
    """The limit of both ends, in seconds; None for no heartbeats."""
    utc_offset: int | None = None
    """That of the client's time zone now, in seconds."""
    id: str = ""
    """Makes the command line of a command on a terminal unique."""


class _Call(Struct, frozen=True):
    function: str
    arguments: dict[str, Raw]


class _Failure(Struct, frozen=True):
    kind: str
    fields: dict[str, Any]
    problems: tuple[Problem, ...] | None


_Handlers = Mapping[Kind, Callable[[bytes], object]]


class Link:
    """One end of the connection; it runs `functions` for the other end."""

    def __init__(
        self, reader: IO[bytes], writer: IO[bytes], functions: Mapping[str, Callable[..., Any]]
    ) -> None:
        self.session: Session | None = None
        """That of the command; it is set before the first call."""
        self.on_end: Callable[[Kind, bytes], BaseException] = lambda *_: KeyboardInterrupt()
        """Returns the exception for a call whose answer cannot arrive any more."""

        self.is_lost = False
        self._reader = reader
        self._pending_read: object = None
        """Identifies the read that waits for the other end, if one does."""
        self._ending = threading.Lock()
        """Acquired once, for the last frame."""
        self._all_sent = threading.Event()
        self._functions = functions
        self._received = queue.SimpleQueue[tuple[Kind, bytes]]()

        # A thread writes, so that Ctrl-C cannot end a frame in its middle.
        self._unsent = queue.Queue[bytes](_QUEUED_FRAMES)
        threading.Thread(target=self._write, args=(writer,), daemon=True).start()

    def send(self, kind: Kind, content: bytes = b"") -> None:
        """Send a frame; it is dropped if the connection has ended."""
        if not self.is_lost:
            self._unsent.put(_HEAD.pack(kind, len(content)) + content)

    def close(self) -> None:
        """Send the remaining frames, unless the connection is lost."""
        if not self.is_lost:
            self._unsent.put(b"")
            self._all_sent.wait()

    def _write(self, writer: IO[bytes]) -> None:
        for frame in iter(self._unsent.get, b""):
            with suppress(OSError, ValueError):
                writer.write(frame)
                writer.flush()
        self._all_sent.set()

    def receive(self) -> tuple[Kind, bytes]:
        """Wait for the next frame."""
        with suppress(OSError, ValueError, EOFError):
            number, length = _HEAD.unpack(self._read(_HEAD.size))
            return Kind(number), self._read(length)
        return Kind.LOST, b""

    def _read(self, size: int) -> bytes:
        parts = []
        while size:
            self._pending_read = object()
            part = self._reader.read(min(size, _PART))
            self._pending_read = None

            if not part:
                raise EOFError
            parts.append(part)
            size -= len(part)

        return b"".join(parts)

    def listen(self, handlers: _Handlers, silence: float | None) -> None:
        """Pass frames to their handlers, and the others to `await_answer`, in a thread.

        With `silence`, send heartbeats, and give up after so many seconds without a byte.
        """
        threading.Thread(target=self._dispatch, args=(handlers,), daemon=True).start()
        if silence:
            threading.Thread(target=self._watch, args=(handlers, silence), daemon=True).start()

    def _dispatch(self, handlers: _Handlers) -> None:
        while (frame := self.receive())[0] not in (Kind.EXIT, Kind.LOST):
            if frame[0] is not Kind.HEARTBEAT:
                self._deliver(handlers, *frame)
        self._deliver_last(handlers, *frame)

    def _watch(self, handlers: _Handlers, silence: float) -> None:
        # Only waits for the network count: not those for a pager, nor the sleep of a laptop.
        last_read, silent_periods = None, 0
        for _ in poll(silence / _HEARTBEATS):
            if self._ending.locked():
                return

            with suppress(queue.Full):
                self._unsent.put_nowait(_HEAD.pack(Kind.HEARTBEAT, 0))

            read = self._pending_read
            silent_periods = silent_periods + 1 if read and read is last_read else 1
            last_read = read
            if silent_periods >= _HEARTBEATS:
                self._deliver_last(handlers, Kind.LOST, b"")

    def _deliver_last(self, handlers: _Handlers, kind: Kind, content: bytes) -> None:
        if not self._ending.acquire(blocking=False):
            return

        if kind is Kind.LOST:
            # The writing thread may be blocked forever: release those that wait for it.
            self.is_lost = True
            self._all_sent.set()
            with suppress(queue.Empty):
                while True:
                    self._unsent.get_nowait()

        self._deliver(handlers, kind, content)

    def _deliver(self, handlers: _Handlers, kind: Kind, content: bytes) -> None:
        if kind in handlers:
            handlers[kind](content)
        else:
            self._received.put((kind, content))

    def end(self, kind: Kind, content: bytes = b"") -> None:
        """Let `await_answer` return this, as if it had been received."""
        self._received.put((kind, content))

    def await_answer(self) -> tuple[Kind, bytes]:
        """Answer calls until another frame arrives, and return that."""
        while (frame := self._next_frame())[0] is Kind.CALL:
            try:
                self.send(Kind.RESULT, self._run(decoding.decode(frame[1], _Call)))
            except FlowError as error:
                self.send(Kind.ERROR, _encode_error(error))
        if frame[0] in (Kind.EXIT, Kind.LOST):
            self._received.put(
                frame
            )  # the caller may tolerate the error of its call, and wait again
        return frame

    def _next_frame(self) -> tuple[Kind, bytes]:
        while True:
            with suppress(queue.Empty):
                return self._received.get(timeout=_CTRL_C_DELAY)

    def call(self, function: Callable[..., Any], arguments: Any, options: Any) -> Any:
        """Run a marked function at the other end, and return its result or raise its error."""
        given = inspect.signature(function).bind(*arguments, **options).arguments
        sent = {name: Raw(_encode(value)) for name, value in given.items() if name not in _OWN}
        self.send(Kind.CALL, _encode(_Call(name_of(function), sent)))
        kind, content = self.await_answer()
        if kind is Kind.RESULT:
            return decoding.decode(content, get_type_hints(function)["return"])
        raise _decode_error(content) if kind is Kind.ERROR else self.on_end(kind, content)

    def _run(self, call: _Call) -> bytes:
        if call.function.startswith("flowctl."):
            with suppress(ImportError):
                import_module(call.function.partition(":")[0])

        if (function := self._functions.get(call.function)) is None:
            raise Refused(
                f"the two ends of the SSH connection differ: one lacks {call.function}",
                remedy="install the same build of flowctl at both",
            )

        types = get_type_hints(function)
        given = {
            name: decoding.decode(bytes(text), types[name]) for name, text in call.arguments.items()
        }

        assert self.session is not None
        with ExitStack() as stack:
            if "session" in types:
                given["session"] = self.session
            if "control" in types:
                given["control"] = stack.enter_context(self.session.control())
            return _encode(function(**given))


def _encode(value: object) -> bytes:
    try:
        return msgspec.json.encode(value)
    except UnicodeEncodeError as error:
        raise InvalidInput(
            "a file name or a variable is not UTF-8, as SSH contexts need"
        ) from error


def _encode_error(error: FlowError) -> bytes:
    kind = next(kind for kind in type(error).__mro__ if kind.__module__ == errors.__name__)
    fields = {
        name: value.encode(errors="replace").decode() if isinstance(value, str) else value
        for name, value in vars(error).items()
        if isinstance(value, str | int | float | None)
    }
    return _encode(_Failure(kind.__name__, fields, getattr(error, "problems", None)))


def _decode_error(content: bytes) -> FlowError:
    failure = decoding.decode(content, _Failure)
    kind = getattr(errors, failure.kind, None)
    kind = kind if isinstance(kind, type) and issubclass(kind, FlowError) else FlowError
    error = kind.__new__(kind, failure.fields.get("message"))
    vars(error).update(failure.fields)
    if failure.problems is not None:
        vars(error)["problems"] = failure.problems
    return error
