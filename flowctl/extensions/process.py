"""Runs an extension in a separate process, so that it cannot stop or change the daemon.

`__main__.py` is that process. It writes one line of JSON, a `Reply`, after the import and for each
request.
"""

import os
import select
import signal
import subprocess
import sys
from contextlib import suppress
from typing import IO, Any

import msgspec

from flowctl.base import decoding
from flowctl.base.clock import SystemClock
from flowctl.base.system import procfs
from flowctl.base.system.backoff import Backoff
from flowctl.base.text.formatting import duration
from flowctl.extensions.kinds import Kind, line

IMPORT_TIMEOUT = 30.0
CALL_TIMEOUT = 5.0
RESTARTS = Backoff(5.0, 120.0)
"""Seconds until a process that ended, hung or could not import its extension is started again."""
_LARGEST_REPLY = 2**20
_now = SystemClock().monotonic


class Reply(msgspec.Struct, frozen=True):
    """The outcome of the import or of one call."""

    result: Any = None
    fault: str = ""
    """Why there is no result; empty after a success."""


class ExtensionFailed(Exception):
    """An extension gave no usable result.

    The text is the cause, without a subject: `raised KeyError`.
    """


class ExtensionProcess:
    """One extension, started at its first use.

    The process ends with this object, or with the thread that uses it.
    """

    def __init__(self, kind: Kind, name: str) -> None:
        self._kind = kind
        self._name = name
        self._process: subprocess.Popen[bytes] | None = None
        self._killed: subprocess.Popen[bytes] | None = None
        self._received = b""
        self._is_imported = False
        self._due = 0.0
        """Without a process, the earliest time of its start; then the latest of its import."""
        self._failures = 0
        self._failed_at = 0.0
        self._cause = ""
        """Why the last process failed; it is reported until another one is ready."""

    def __del__(self) -> None:
        self.close()

    def is_ready(self, wait: float = 0.0) -> bool:
        """Start the process if necessary; return whether the import ends within `wait` seconds.

        Raises:
            ExtensionFailed: the last process failed, and no other is ready yet.
        """
        # The process writes nothing between calls, so a readable pipe means that it has ended.
        if (
            self._process
            and self._is_imported
            and _is_usable(self._process.stdout, select.POLLIN, 0)
        ):
            raise self._fail(_describe_end(self.close()))

        if self._process is None and _now() >= self._due:
            self._start()

        if self._process is not None and not self._is_imported:
            reply = self._exchange(self._process, b"", _now() + wait)
            if reply is None and _now() >= self._due:
                raise self._fail(f"was not imported within {duration(IMPORT_TIMEOUT)}")
            if reply and reply.fault:
                raise self._fail(reply.fault)
            self._is_imported = reply is not None

        if self._cause and not self._is_imported:
            raise ExtensionFailed(self._cause)
        return self._is_imported

    def call(self, request: Any = None) -> Any:
        """Return the checked result of the extension, which must be ready.

        Raises:
            ExtensionFailed: it raised an error, returned an invalid result, hung, or ended its
                process.
        """
        if self._process is None:
            raise ExtensionFailed(self._cause)
        content = msgspec.json.encode(request) + b"\n"
        reply = self._exchange(self._process, content, _now() + CALL_TIMEOUT)
        if reply is None:
            raise self._fail(f"did not return within {duration(CALL_TIMEOUT)}")
        if reply.fault:
            raise ExtensionFailed(reply.fault)
        try:
            return self._kind.accept(reply.result, request)
        except ValueError as error:
            raise ExtensionFailed(line(str(error))) from error

    def close(self) -> int | None:
        """End the process and its children; return its exit status, if known."""
        process = self._process
        self._process = None
        self._is_imported = False
        self._received = b""
        if process is None:
            return None
        with suppress(OSError):  # before it is reaped, no other group can have this number
            os.killpg(process.pid, signal.SIGKILL)
        for pipe in filter(None, (process.stdin, process.stdout)):
            pipe.close()
        with suppress(subprocess.TimeoutExpired):
            process.wait(1.0)
        self._killed = process
        return process.returncode

    def _start(self) -> None:
        if self._killed and self._killed.poll() is None:
            return  # it is blocked in the kernel, and so would the next one be
        command = ("-P", "-m", "flowctl.extensions", self._kind.name, self._name, str(os.getpid()))
        try:
            self._process = subprocess.Popen(
                (sys.executable, "-u", *command), bufsize=0, start_new_session=True,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            )  # fmt: skip
        except OSError as error:
            raise self._fail(f"cannot be started: {error}") from error
        procfs.set_oom_adjustment(self._process.pid, 1000)
        self._due = _now() + IMPORT_TIMEOUT

    def _exchange(
        self, process: subprocess.Popen[bytes], content: bytes, deadline: float
    ) -> Reply | None:
        """Send `content` and return the next reply; None if there is none at the deadline."""
        try:
            while content and _is_usable(process.stdin, select.POLLOUT, deadline):
                content = content[os.write(_number(process.stdin), content[: select.PIPE_BUF]) :]

            while not self._received.endswith(b"\n"):
                if not _is_usable(process.stdout, select.POLLIN, deadline):
                    return None
                if not (chunk := os.read(_number(process.stdout), 2**16)):
                    raise BrokenPipeError
                self._received += chunk
                if len(self._received) > _LARGEST_REPLY:
                    raise self._fail("returned more than 1 MiB")

            received = self._received
            self._received = b""
            return decoding.decode(received, Reply)
        except OSError as error:
            raise self._fail(_describe_end(self.close())) from error
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise self._fail(f"sent an invalid reply: {error}") from error

    def _fail(self, cause: str) -> ExtensionFailed:
        self.close()
        # Not reset by a result: an extension may hang for only some of its inputs.
        self._failures = self._failures + 1 if _now() - self._failed_at < 2 * RESTARTS.cap else 1
        self._failed_at = _now()
        self._due = _now() + RESTARTS.delay(self._failures)
        self._cause = line(cause)
        return ExtensionFailed(self._cause)


def _number(pipe: IO[bytes] | None) -> int:
    return pipe.fileno() if pipe else -1


def _is_usable(pipe: IO[bytes] | None, event: int, deadline: float) -> bool:
    poll = select.poll()
    poll.register(_number(pipe), event)
    return bool(poll.poll(max(0.0, deadline - _now()) * 1000))


def _describe_end(status: int | None) -> str:
    if status is not None and status < 0:
        return f"crashed: {signal.strsignal(-status)}"
    return f"ended its process with exit code {status}"
