"""The client's end: starts flowctl on the host, and serves its streams and calls."""

import errno
import os
import re
import shutil
import stat
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import IO, TextIO

import msgspec
import typer

import flowctl
from flowctl.base import exit_codes
from flowctl.base.config.installed_cluster import CURRENT
from flowctl.base.config.ssh_addresses import login_and_program
from flowctl.base.system import ssh_calls, time_zones
from flowctl.cli.frame.output import emit_styled
from flowctl.cli.frame.session import Session
from flowctl.cli.frame.streams import mute
from flowctl.cli.ssh.link import HAS_HEARTBEATS, SILENCE, Kind, Link, Request
from flowctl.errors import FlowError, Misconfigured, OutcomeUnknown, Refused, Unavailable
from flowctl.features.hosts.rules.host_install import ROOT_PATH, USER_PATH
lazy from flowctl.features.hosts.services import ssh

_RESTORE_TERMINAL = (
    "\x1b[?1000l\x1b[?1003l\x1b[?1015l\x1b[?1006l"  # no reports of the mouse
    "\x1b[?1004l\x1b[?2004l\x1b[<u"  # none of focus, pasted text or extended keys
    "\x1b[?7h\x1b[?25h\x1b[?1049l"  # wrapped lines, a cursor, and the main screen
)
_PLACES = (
    "flowctl",
    "~/.local/bin/flowctl",
    f"{USER_PATH}/{CURRENT}/bin/flowctl",
    "/usr/local/bin/flowctl",
    f"{ROOT_PATH}/{CURRENT}/bin/flowctl",
    f"{ROOT_PATH}/bin/flowctl",
)
"""Where flowctl is searched: the PATH of a command is shorter than that of a login."""
_FIND = (
    f'[ -n "$p" ] || for p in {" ".join(_PLACES)}; do command -v "$p" >/dev/null && break; done; '
    'command -v "$p" >/dev/null || { echo; echo flowctl missing; exit; }'
)
_START = f'p=$1; {_FIND}; "$p" {ssh_calls.OPTION} || "$p" --version'
"""An earlier release refuses the option, and then prints its version in the same form."""
_START_ON_TERMINAL = f'p=$1; {_FIND}; exec "$p" {ssh_calls.OPTION} "$2"'
_VERSION = re.compile(rb"flowctl (missing|\d\S*)\s*")
_PASSED = ("TERM", "COLORTERM", "NO_COLOR", "FORCE_COLOR", "CLICOLOR_FORCE")
"""The variables that affect the output."""
_START_TIMEOUT = SILENCE
"""Seconds for flowctl on the host to print its version."""
_DRAIN_TIMEOUT = 1.0
"""Seconds to wait for the last messages of `ssh`; a shared connection keeps its stderr open."""


def run(session: Session, words: Sequence[str], *, changes: bool) -> int:
    """Run a command line on the host, and return its exit code.

    Raises:
        Unavailable: the host is unreachable, or the connection was lost.
        OutcomeUnknown: it was lost during a command that `changes` something.
        Denied: the host key is unknown or has changed, or the login was refused.
    """
    with _connected(session) as (link, silence, complaints):
        ssh_calls.peers["host"] = link
        link.session = session
        ssh_calls.named.update(_names_in(words))

        def outcome(kind: Kind, content: bytes) -> BaseException:
            if kind is Kind.EXIT:
                return typer.Exit(content[0])
            # Not a FlowError, which would be sent to the host as the answer to its call.
            return ConnectionAbortedError()

        link.on_end = outcome
        request = _request(session, words, silence)
        start = 0 if request.input_size is None else os.lseek(0, 0, os.SEEK_CUR)
        link.send(Kind.START, msgspec.json.encode(request))  # before the first heartbeat
        link.listen(
            {
                Kind.STDOUT: partial(_print, link, sys.stdout),
                Kind.STDERR: partial(_print, link, sys.stderr),
                Kind.READ: partial(
                    _send_input, link, None if request.input_size is None else start
                ),
            },
            silence,
        )

        try:
            raise outcome(*_await_end(link))
        except typer.Exit as end:
            return end.exit_code
        except ConnectionAbortedError:
            raise _lost(session, complaints.text(), changes=changes) from None
        finally:
            del ssh_calls.peers["host"]


def run_on_terminal(session: Session, words: Sequence[str]) -> int:
    """Run a full-screen command on a terminal of the host, and return its exit code."""
    login, program = login_and_program(session.settings.ssh)

    # A terminal cannot carry frames. So another session reports errors, and has the heartbeats.
    with _connected(session) as (link, silence, _):
        request = _request(session, words, silence)
        for name in ("COLUMNS", "LINES"):  # the terminal reports each new size
            del request.variables[name]
        encoded = msgspec.json.encode(request)

        if silence:
            link.send(Kind.WATCH, encoded)
            link.listen({}, silence)

        command = ["sh", "-c", _START_ON_TERMINAL, "sh", program, encoded.hex()]
        try:
            return ssh.run_on_terminal(login, command, lambda: link.is_lost)
        except Unavailable:
            emit_styled(_RESTORE_TERMINAL)  # the command on the host no longer can
            sys.stdout.flush()
            raise


def _await_end(link: Link) -> tuple[Kind, bytes]:
    """Return the last frame; the first Ctrl-C goes to the command, which reports its state."""
    try:
        return link.await_answer()
    except KeyboardInterrupt:
        link.send(Kind.INTERRUPT)
    while (frame := link.await_answer())[0] not in (Kind.EXIT, Kind.LOST):
        continue  # the answer to an interrupted call
    return frame


def _lost(session: Session, complaint: str, *, changes: bool) -> FlowError:
    login = login_and_program(session.settings.ssh)[0]
    message = f"the connection to {login} broke during the command{complaint and f': {complaint}'}"
    if changes:
        return OutcomeUnknown(
            f"{message}; unknown whether the command took effect",
            remedy="check with `flowctl history` or `flowctl ls runs` before repeating it",
        )
    return Unavailable(message, remedy="try again")


class _Complaints:
    """Collects the stderr of `ssh`, which includes that of the programs on the host."""

    def __init__(self, stream: IO[bytes]) -> None:
        self._tail = b""
        self._reading = threading.Thread(target=self._read, args=(os.dup(stream.fileno()),))
        self._reading.daemon = True
        self._reading.start()

    def _read(self, descriptor: int) -> None:
        while part := os.read(descriptor, 4096):
            self._tail = self._tail[-4096:] + part
        os.close(descriptor)

    def text(self) -> str:
        """Return the last line."""
        self._reading.join(_DRAIN_TIMEOUT)
        return "".join(self._tail.decode(errors="replace").strip().splitlines()[-1:])


@contextmanager
def _connected(session: Session) -> Iterator[tuple[Link, float | None, _Complaints]]:
    """Yield the link to a flowctl of this version on the host, and its `Request.silence`."""
    login, program = login_and_program(session.settings.ssh)
    with ssh.started(login, ["sh", "-c", _START, "sh", program]) as process:
        assert process.stdout is not None
        assert process.stdin is not None
        assert process.stderr is not None
        complaints = _Complaints(process.stderr)

        with ssh.killed_after(_START_TIMEOUT, process):
            version, has_heartbeats = _read_greeting(process.stdout)
        _check_version(version, login, program, complaints)

        link = Link(process.stdout, process.stdin, ssh_calls.ON_CLIENT)
        yield link, SILENCE if has_heartbeats else None, complaints


def _read_greeting(stdout: IO[bytes]) -> tuple[str, bool]:
    """Return the version on the host, or an empty one, and whether it has heartbeats."""
    has_heartbeats = False
    for line in stdout:
        has_heartbeats |= line.strip() == HAS_HEARTBEATS
        if version := _VERSION.fullmatch(line):
            return version[1].decode(errors="replace"), has_heartbeats
    return "", False


def _check_version(version: str, login: str, program: str, complaints: _Complaints) -> None:
    if not version:
        reason = complaints.text() or "it printed nothing"
        raise Unavailable(f"cannot start flowctl on {login}: {reason}")
    if version == "missing":
        raise Misconfigured(
            f"{login} has no program {program or 'flowctl in its PATH or the usual places'}",
            remedy=f"install flowctl there, or add its path to the address: {login}/PATH/flowctl",
        )
    if version != flowctl.__version__:
        raise Refused(
            f"{login} has flowctl {version}, but this machine has {flowctl.__version__}",
            remedy="install the same version at both ends",
        )


def _request(session: Session, words: Sequence[str], silence: float | None) -> Request:
    columns, lines = shutil.get_terminal_size()
    variables = {name: os.environ[name] for name in _PASSED if name in os.environ}
    status = os.fstat(0)
    is_file = stat.S_ISREG(status.st_mode)

    return Request(
        words=list(map(os.fsencode, words)),
        variables=variables
        | session.settings.for_ssh_host()
        | {"COLUMNS": str(columns), "LINES": str(lines), "TZ": time_zones.local_zone()},
        terminals=tuple(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr)),
        encoding=sys.stdout.encoding,
        input_size=status.st_size - os.lseek(0, 0, os.SEEK_CUR) if is_file else None,
        silence=silence,
        utc_offset=time_zones.utc_offset(),
        id=os.urandom(8).hex(),
    )


def _names_in(words: Sequence[str]) -> Iterator[str | tuple[str, str]]:
    """Yield what the words may name; a file that may be written is `(FILE, "out")`.

    >>> {"a.yaml", "b.json", ("p", "out")} <= {*_names_in(["-fa.yaml", "@b.json", "--out=p"])}
    True
    """
    for before, word in zip(["", *words], words, strict=False):
        option, _, value = word.partition("=") if word[:2] == "--" else ("", "", "")
        for name in (word, value, word[2:] if re.match(r"-\w", word) else ""):
            yield from (name, name.removeprefix("@"))
        if "--out" in (before, option):
            yield value or word, "out"


def _print(link: Link, stream: TextIO, content: bytes) -> None:
    try:
        stream.buffer.write(content)
        stream.buffer.flush()
    except OSError as error:
        if stream is sys.stdout:
            is_closed = error.errno in (errno.EPIPE, errno.EINVAL)  # Windows reports the second
            if not is_closed:
                _print(
                    link, sys.stderr, f"error: cannot write to stdout: {error.strerror}\n".encode()
                )
            link.end(Kind.EXIT, bytes([exit_codes.CLOSED_PIPE if is_closed else exit_codes.FAILED]))
        mute(stream)


def _send_input(link: Link, start: int | None, request: bytes) -> None:
    """Send a part of stdin when it is available; `start` is the position in a file at first."""

    def send() -> None:
        size, position = map(int, request.split())
        try:
            if start is not None:
                os.lseek(0, start + position, os.SEEK_SET)
            link.send(Kind.STDIN, _read_stdin(size))
        except OSError as error:  # the command must not take a part of the input for all of it
            _print(link, sys.stderr, f"error: cannot read stdin: {error.strerror}\n".encode())
            link.end(Kind.EXIT, bytes([exit_codes.USAGE]))

    threading.Thread(target=send, daemon=True).start()


def _read_stdin(size: int) -> bytes:
    # Unlike `os.read`, this returns UTF-8 from a console of Windows.
    with open(0, "rb", buffering=0, closefd=False) as stdin:
        part: bytes | None = stdin.read(size)

    if part is None:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
    return part
