"""Captures what the user's code prints, limits its size and sends it to the worker, by call."""

from __future__ import annotations

import collections
import io
import os
import signal
import sys
import threading
from contextlib import suppress
from typing import Any, cast

from .running_call import own_call
from .values import encode
from .wire import OUTPUT, Wire

LINE = 8192
"""A longer line is sent in pieces."""


class _Logged(threading.local):
    """The record of `logging` that this thread handles.

    What it prints meanwhile has its level as the stream.
    """

    level = ""
    is_printed = False


logged = _Logged()


class Capture:
    """The output of one call; half of the limit is sent at once, the last half at its end."""

    def __init__(self, wire: Wire, call_id: str, limit: int) -> None:
        self._wire = wire
        self.call_id = call_id
        self._head = self._room = limit // 2
        self._lock = threading.RLock()
        self._lines: dict[str, str] = {}
        self._tail: collections.deque[tuple[str, str]] = collections.deque()
        self._size = self._dropped = 0

    def is_unused(self) -> bool:
        """Return whether nothing was written."""
        return self._head == self._room and not (self._lines or self._tail)

    def write(self, stream: str, text: str) -> None:
        """Accept text; complete lines are sent at once within the limit."""
        with self._lock:
            if self._head <= 0:
                self._keep(stream, text)
                return
            line = self._lines.pop(stream, "") + text
            cut = len(line) if len(line) >= LINE else line.rfind("\n") + 1
            if cut < len(line):
                self._lines[stream] = line[cut:]
            if cut:
                self._emit(stream, line[:cut])

    def flush(self) -> None:
        """Send incomplete lines."""
        with self._lock:
            for stream in list(self._lines):
                self._emit(stream, self._lines.pop(stream))

    def finish(self) -> None:
        """Send the rest, preceded by the number of characters that were dropped."""
        if not self._lines and not self._tail:
            return
        with self._lock:
            self.flush()
            if self._dropped:
                self._post("stdout", "", self._dropped)
            while self._tail:
                stream, text = self._tail.popleft()
                texts = [text]
                while self._tail and self._tail[0][0] == stream:
                    texts.append(self._tail.popleft()[1])
                self._post(stream, "".join(texts))
            self._size = self._dropped = 0

    def _emit(self, stream: str, text: str) -> None:
        head = text[: self._head]
        rest = text[self._head :]
        self._head -= len(head)
        if head:
            self._post(stream, head)
        if rest:
            self._keep(stream, rest)

    def _keep(self, stream: str, text: str) -> None:
        if len(text) > self._room:
            self._dropped += len(text) - self._room
            text = text[len(text) - self._room :]
        self._tail.append((stream, text))
        self._size += len(text)
        while self._size > self._room:
            lost = len(self._tail.popleft()[1])
            self._size -= lost
            self._dropped += lost

    def _post(self, stream: str, text: str, dropped: int = 0) -> None:
        head = {"id": self.call_id, "stream": stream, "dropped": dropped}
        self._wire.send(OUTPUT, encode(head), text.encode("utf-8", "backslashreplace"))


class _CaptureOfCaller:
    """Passes text to the capture of the call in whose context it is written."""

    def __init__(self, idle: Capture) -> None:
        self._idle = idle

    def __getattr__(self, name: str) -> Any:
        call = own_call()
        return getattr(call.capture if call else self._idle, name)


class Stream(io.TextIOBase):
    """Replaces sys.stdout or sys.stderr."""

    encoding = "utf-8"
    errors = "backslashreplace"
    mode = "w"

    def __init__(self, console: Console, name: str) -> None:
        self._console = console
        self._stream = name
        self.name = f"<{name}>"
        self.buffer = Raw(self)

    def write(self, text: str) -> int:
        """Add text to the output of the running call."""
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        if sys.is_finalizing():  # a daemon thread may have been stopped while it held the lock
            os.write(self.fileno(), text.encode("utf-8", "backslashreplace"))
        else:
            logged.is_printed = True
            self._console.capture.write(logged.level or self._stream, text)
        return len(text)

    def flush(self) -> None:
        """Send an incomplete line."""
        if not sys.is_finalizing():
            self._console.capture.flush()

    def close(self) -> None:
        """Do nothing: later calls print, too."""

    def reconfigure(self, **_: object) -> None:
        """Accept and ignore the options of a text file; lines are sent at once anyway."""

    def writable(self) -> bool:
        """Return True."""
        return True

    def fileno(self) -> int:
        """Return a descriptor for child processes to write to."""
        return 1 if self._stream == "stdout" else 2


class Raw(io.RawIOBase):
    """The binary buffer of a stream."""

    def __init__(self, stream: Stream) -> None:
        self._text = stream

    def write(self, data: Any) -> int:
        """Write bytes as UTF-8 text."""
        self._text.write(bytes(data).decode("utf-8", "backslashreplace"))
        return len(data)

    def close(self) -> None:
        """Do nothing: a text file that was put on top of this closes it when it is deleted."""

    def writable(self) -> bool:
        """Return True."""
        return True


def flush(*streams: Any) -> None:
    """Flush streams of the user's code, which may be closed, or lack that method."""
    for stream in streams:
        with suppress(Exception):
            stream.flush()


class Console:
    """Assigns printed text to the running call."""

    keeps_wire = False
    """Set while a fork server forks an executor."""

    def __init__(self, wire: Wire, limit: int) -> None:
        self._wire = wire
        self._limit = limit
        self._idle = self.capture = Capture(wire, "", sys.maxsize)
        """Output while no call runs has no end, so it has no limit; logs are truncated."""
        self._unused: Capture | None = None
        """The capture of a call that printed nothing, for the next one."""
        self._stdout = Stream(self, "stdout")
        self._stderr = Stream(self, "stderr")

    def install(self) -> None:
        """Replace sys.stdout and sys.stderr."""
        sys.stdout = self._stdout
        sys.stderr = self._stderr
        # Our handler would swallow a SIGTERM that arrives before the child has removed it.
        mask = signal.pthread_sigmask
        os.register_at_fork(
            before=lambda: mask(signal.SIG_BLOCK, {signal.SIGTERM}),
            after_in_parent=lambda: mask(signal.SIG_UNBLOCK, {signal.SIGTERM}),
            after_in_child=self._release,
        )

    def separate_calls(self) -> None:
        """Assign printed text by its context from now on, instead of by `begin` and `end`."""
        self.capture = cast("Capture", _CaptureOfCaller(self._idle))

    def new_capture(self, call_id: str) -> Capture:
        """Return an empty capture for a call."""
        return Capture(self._wire, call_id, self._limit)

    def begin(self, call_id: str) -> None:
        """Assign printed text to this call from now on."""
        capture = self._unused
        self._unused = None
        self.capture = capture or self.new_capture(call_id)
        self.capture.call_id = call_id

    def end(self) -> None:
        """Assign printed text to no call from now on."""
        if sys.stdout is not self._stdout or sys.stderr is not self._stderr:
            flush(sys.stdout, sys.stderr)  # the module of the user replaced them when it was loaded
        capture = self.capture
        self.capture = self._idle
        if capture.is_unused():
            self._unused = capture
        else:
            capture.finish()

    def _release(self) -> None:
        """In a forked child: close the socket, print to the pipes, let SIGTERM end it."""
        if self.keeps_wire:
            self._wire.forget_senders()
            self._idle = self.capture = Capture(self._wire, "", sys.maxsize)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
            return
        self._wire.close()
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
        for stream in (self._stdout, self._stderr):  # loggers keep references to them
            raw = io.FileIO(stream.fileno(), "w", closefd=False)
            pipe = io.TextIOWrapper(raw, "utf-8", "backslashreplace", write_through=True)
            stream.write, stream.flush = pipe.write, pipe.flush  # type: ignore[assignment,method-assign]
