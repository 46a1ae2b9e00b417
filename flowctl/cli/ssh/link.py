"""The messages between client and host, on the stdin and stdout of one SSH session.

Each message is sent as a frame with its kind, length and content. Both ends have the same version
of flowctl. The main thread of an end makes calls and answers them
(`flowctl.base.system.ssh_calls`); a call may cause one in the other direction before it returns.
"""

from __future__ import annotations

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
from flowctl.base.system.ssh_calls import name_of
from flowctl.cli.frame.session import Session
from flowctl.errors import FlowError, InvalidInput, Problem, Refused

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


class Request(Struct, frozen=True, kw_only=True):
    """A command line, and what else of the client affects it."""

    words: list[bytes]
    variables: dict[str, str]
    terminals: tuple[bool, ...]
    """Whether stdin, stdout and stderr are terminals."""
    encoding: str
    input_size: int | None = None
    """The bytes on stdin, if that is a file."""


class _Call(Struct, frozen=True):
    function: str
    arguments: dict[str, Raw]


class _Failure(Struct, frozen=True):
    kind: str
    fields: dict[str, Any]
    problems: tuple[Problem, ...] | None


class Link:
    """One end of the connection; it runs `functions` for the other end."""

    def __init__(
        self, reader: IO[bytes], writer: IO[bytes], functions: Mapping[str, Callable[..., Any]]
    ) -> None:
        self.session: Session | None = None
        """That of the command; it is set before the first call."""
        self.on_end: Callable[[Kind, bytes], BaseException] = lambda *_: KeyboardInterrupt()
        """Returns the exception for a call whose answer cannot arrive any more."""
        self._reader = reader
        self._functions = functions
        self._received = queue.SimpleQueue[tuple[Kind, bytes]]()
        # A thread writes, so that Ctrl-C cannot end a frame in its middle.
        self._unsent = queue.Queue[bytes](_QUEUED_FRAMES)
        self._writing = threading.Thread(target=self._write, args=(writer,), daemon=True)
        self._writing.start()

    def send(self, kind: Kind, content: bytes = b"") -> None:
        """Send a frame; it is dropped if the connection has ended."""
        self._unsent.put(_HEAD.pack(kind, len(content)) + content)

    def close(self) -> None:
        """Send the remaining frames."""
        self._unsent.put(b"")
        self._writing.join()

    def _write(self, writer: IO[bytes]) -> None:
        for frame in iter(self._unsent.get, b""):
            with suppress(OSError, ValueError):
                writer.write(frame)
                writer.flush()

    def receive(self) -> tuple[Kind, bytes]:
        """Wait for the next frame."""
        with suppress(OSError, ValueError, struct.error):
            number, length = _HEAD.unpack(self._reader.read(_HEAD.size))
            kind = Kind(number)
            if len(content := self._reader.read(length)) == length:
                return kind, content
        return Kind.LOST, b""

    def listen(self, handlers: Mapping[Kind, Callable[[bytes], object]]) -> threading.Thread:
        """Start a thread that passes frames to their handlers, and the others to `await_answer`."""

        def dispatch() -> None:
            kind = Kind.START
            while kind not in (Kind.EXIT, Kind.LOST):
                kind, content = self.receive()
                if kind in handlers:
                    handlers[kind](content)
                else:
                    self._received.put((kind, content))

        thread = threading.Thread(target=dispatch, daemon=True)
        thread.start()
        return thread

    def end(self, kind: Kind, content: bytes = b"") -> None:
        """Let `await_answer` return this, as if it had been received."""
        self._received.put((kind, content))

    def await_answer(self) -> tuple[Kind, bytes]:
        """Answer calls until another frame arrives, and return that."""
        while (frame := self._received.get())[0] is Kind.CALL:
            try:
                self.send(Kind.RESULT, self._run(decoding.decode(frame[1], _Call)))
            except FlowError as error:
                self.send(Kind.ERROR, _encode_error(error))
        if frame[0] in (Kind.EXIT, Kind.LOST):
            self._received.put(
                frame
            )  # the caller may tolerate the error of its call, and wait again
        return frame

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
