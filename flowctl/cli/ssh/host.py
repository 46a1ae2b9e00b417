"""The host's end: runs one command line of a client, with the client's streams.

It stores nothing but what the command does. If the connection ends or is silent, the command is
interrupted.
"""

import io
import os
import queue
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

import flowctl
from flowctl.base import decoding
from flowctl.base.config.settings import HOST_CONTEXT
from flowctl.base.system import processes, ssh_calls, ssh_processes, time_zones
from flowctl.base.system.polling import poll
from flowctl.cli.frame.session import Session
from flowctl.cli.frame.streams import write_stderr
from flowctl.cli.ssh.link import HAS_HEARTBEATS, SILENCE, Kind, Link, Request
from flowctl.errors import NotFound
from flowctl.services.control import current_user

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

_BUFFER = 1 << 18
_END_TIMEOUT = 5.0
"""Seconds for a command on a terminal to end before it is killed."""


def serve(arguments: Sequence[str], run: Callable[[list[str]], int]) -> int:
    """Run the command of a client with `run`; return the exit code of this process.

    An argument is the request of a client that has given the session a terminal.
    """
    if arguments:
        return run(_adopt(decoding.decode(bytes.fromhex(arguments[0]), Request)))
    link = Link(os.fdopen(os.dup(0), "rb"), writer := os.fdopen(os.dup(1), "wb"), ssh_calls.ON_HOST)
    # Programs that the command starts must neither read nor write frames.
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)

    writer.write(b"\n%b\nflowctl %b\n" % (HAS_HEARTBEATS, flowctl.__version__.encode()))
    writer.flush()

    giving_up = threading.Timer(SILENCE, os._exit, [0])
    giving_up.start()
    kind, content = link.receive()
    giving_up.cancel()

    if kind is Kind.WATCH:
        link.listen({}, decoding.decode(content, Request).silence)
        link.await_answer()
        _end_command_on_terminal(content.hex())
    elif kind is Kind.START:
        request = decoding.decode(content, Request)
        ssh_calls.peers["client"] = link
        _connect_streams(link, request)
        code = run(_adopt(request))
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        sys.stderr.flush()
        link.send(Kind.EXIT, bytes([code]))
        link.close()

    # The thread that reads frames holds a lock that an ordinary exit would wait for.
    os._exit(0)


def begin(session: Session) -> None:
    """Prepare the calls of the client.

    Raises:
        NotFound: the SSH user has no cluster. A new one would accept an app, and run nothing.
    """
    if isinstance(link := ssh_calls.peers.get("client"), Link):
        link.session = session
    state = session.settings.state
    if state.startswith("sqlite:"):
        file = Path("/", state.removeprefix("sqlite:").partition("?")[0].lstrip("/"))
        with suppress(PermissionError):  # the command reports it
            if not file.exists():
                raise NotFound(
                    "cluster",
                    str(file),
                    message=f"{current_user()} has no cluster: there is no {file}",
                    remedy="log in as the user who runs flowctl, or select the cluster for this "
                    "user on the host: flowctl context use NAME",
                )


def _end_command_on_terminal(argument: str) -> None:
    """End the flowctl with this last argument, if it still runs; `sshd` may not notice a loss."""
    for pid, words in processes.command_lines():
        if words[-2:] != [ssh_calls.OPTION, argument]:
            continue

        with suppress(OSError):  # it has ended, or is the `sudo` that started it
            os.kill(pid, signal.SIGTERM)

        # A write to the silent terminal may block its cleanup.
        if all(processes.arguments(pid) for _ in poll(0.1, timeout=_END_TIMEOUT)):
            processes.kill_tree(pid, argument)


def _adopt(request: Request) -> list[str]:
    """Take the variables and the command line of the client; return its words."""
    os.environ.update(request.variables, **{HOST_CONTEXT: os.environ.get("FLOWCTL_CONTEXT", "")})
    if "TZ" in request.variables:
        _adopt_zone(request.variables["TZ"], request.utc_offset)

    sys.argv[1:] = map(os.fsdecode, request.words)
    return sys.argv[1:]


def _adopt_zone(zone: str, offset: int | None) -> None:
    time_zones.adopt(zone)

    if offset is not None and offset != time_zones.utc_offset():
        time_zones.adopt(time_zones.fixed_zone(offset))
        write_stderr(
            "warning: the host does not know the time zone of this machine, so all times have its "
            "present offset from UTC; set TZ to a name such as Europe/Berlin\n"
        )


def _connect_streams(link: Link, request: Request) -> None:
    source = _Input(link, request)
    sys.stdin = io.TextIOWrapper(io.BufferedReader(source, _BUFFER), request.encoding)
    sys.stdout, sys.stderr = (
        io.TextIOWrapper(
            io.BufferedWriter(_Output(link, kind, is_terminal=is_terminal), _BUFFER),
            request.encoding,
            errors="backslashreplace",
            line_buffering=is_terminal or kind is Kind.STDERR,
        )
        for kind, is_terminal in zip((Kind.STDOUT, Kind.STDERR), request.terminals[1:], strict=True)
    )

    def interrupt(_content: bytes) -> None:
        ssh_processes.interrupt_main_thread()

    signal.signal(signal.SIGINT, signal.default_int_handler)  # sshd may have ignored it
    link.listen(
        {Kind.STDIN: source.parts.put, Kind.INTERRUPT: interrupt, Kind.LOST: interrupt},
        request.silence,
    )


class _Output(io.RawIOBase):
    """The stdout or stderr of the client."""

    def __init__(self, link: Link, kind: Kind, *, is_terminal: bool) -> None:
        self._link = link
        self._kind = kind
        self._is_terminal = is_terminal

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return self._is_terminal

    def write(self, buffer: ReadableBuffer) -> int:
        self._link.send(self._kind, content := bytes(buffer))
        return len(content)


class _Input(io.RawIOBase):
    """The stdin of the client, which is read only on demand: it may be the rest of a script."""

    def __init__(self, link: Link, request: Request) -> None:
        self.parts = queue.SimpleQueue[bytes]()
        self._link = link
        self._request = request
        self._position = 0

    def readable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return self._request.terminals[0]

    def seekable(self) -> bool:
        return self._request.input_size is not None

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._position = offset + (0, self._position, self._request.input_size or 0)[whence]
        return self._position

    def readinto(self, buffer: WriteableBuffer) -> int:
        view = memoryview(buffer)
        self._link.send(Kind.READ, b"%d %d" % (len(view), self._position))
        part = self.parts.get()
        view[: len(part)] = part
        self._position += len(part)
        return len(part)

    def readall(self) -> bytes:
        return b"".join(iter(lambda: self.read(_BUFFER), b""))  # the default reads 8 KiB at a time

    def fileno(self) -> int:
        return self._pipe

    @cached_property
    def _pipe(self) -> int:
        """A pipe with the rest of the input, for a command that waits with `select`."""
        output, feed = os.pipe()

        def fill() -> None:
            with os.fdopen(feed, "wb") as stream:
                while part := self.read(_BUFFER):
                    stream.write(part)
                    stream.flush()

        threading.Thread(target=fill, daemon=True).start()
        return output
