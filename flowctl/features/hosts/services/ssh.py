"""SSH connections to other hosts, made by the user's `ssh` program.

So everything in `~/.ssh/config` applies: jump hosts, patterns, included files, certificates, agents
and the check of host keys. Nothing prompts: an unknown host key or a missing key is an error. All
commands for a host share one connection, except on Windows. Fabric runs them and passes on their
output.
"""

import os
import queue
import re
import shlex
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Any, NoReturn

lazy import fabric
lazy from fabric.runners import Remote
lazy from invoke.exceptions import CommandTimedOut

from flowctl.base.system import process_groups, ssh_processes
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.errors import (
    Denied,
    FlowError,
    InvalidInput,
    Misconfigured,
    Refused,
    TimedOut,
    Unavailable,
)

CONNECT_TIMEOUT = 20.0
"""Seconds for a host to accept the login."""
QUICK = 60.0
"""Seconds for a command that only reads."""
LONG = 900.0
"""Seconds for a command that installs packages or waits for running calls."""
_POLL = 0.05
"""Seconds between two checks of a running command; fabric's default is costly with many hosts."""
_END_TIMEOUT = 5.0
"""Seconds for `ssh` to end after the end of its input or output."""
_PAUSES = Backoff(0.5, 8.0)
"""Maximum seconds before each new attempt if the server refuses more connections at once."""
_OWN = ("error: ", "try: ")
"""The prefixes of the error messages of flowctl."""
_READY = b"flowctl-connected"
_LOST = 255
"""The exit code of `ssh` if its connection failed."""
_OPTIONS = tuple(
    word
    for option in (
        "BatchMode=yes",
        "RequestTTY=no",
        "RemoteCommand=none",
        "ClearAllForwardings=yes",
        # Use a shared connection of the user, but never offer one: it would end with the command.
        "ControlMaster=no",
        "ServerAliveInterval=15",
        "LogLevel=ERROR",
    )
    for word in ("-o", option)
)
_KNOWN_KEY = ("-o", "StrictHostKeyChecking=yes")
_BUSY = re.compile(
    r"kex_exchange_identification: (read: )?Connection (closed|reset)|Connection (closed|reset) by "
)
"""`sshd` drops connections above `MaxStartups`, which many hosts behind one jump host reach."""
_CAUSE = re.compile(r"^(?:ssh|channel \d+: open failed): (.+)", re.MULTILINE)
_OLD_KEY = re.compile(r"Offending .*key in (\S+):(\d+)")
_KEPT = (
    "http_proxy,https_proxy,no_proxy,HTTP_PROXY,HTTPS_PROXY,NO_PROXY,"
    "PIP_INDEX_URL,PIP_EXTRA_INDEX_URL,PIP_FIND_LINKS,PIP_NO_INDEX,PIP_CERT"
)
"""The variables of the login with which apt and pip reach their packages."""
_SUDO = ("sudo", "-n", "-H", f"--preserve-env={_KEPT}", "--")
_ADDRESS = re.compile(r"(?:\[([^\]]+)\]|([^:]+))(?::(\d+))?")


class _SshProcess:
    """A process of `ssh` that runs one command, with the methods of a channel that fabric uses."""

    def __init__(self, program: Sequence[str]) -> None:
        self._program = program
        self._stdout = queue.SimpleQueue[bytes]()
        self._stderr = queue.SimpleQueue[bytes]()

    def exec_command(self, command: str) -> None:
        self._process = subprocess.Popen(
            [*self._program, command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            bufsize=0,
        )

        # Threads read, since the streams of a command that is given up may stay open: the process
        # with the shared connection has them, too.
        streams = (self._process.stdout, self._stdout), (self._process.stderr, self._stderr)
        for stream, parts in streams:
            threading.Thread(target=self._read, args=(stream, parts), daemon=True).start()

    @staticmethod
    def _read(stream: IO[bytes], parts: queue.SimpleQueue[bytes]) -> None:
        with stream, suppress(OSError):
            while part := stream.read(1 << 16):
                parts.put(part)
        parts.put(b"")

    def recv(self, _size: int) -> bytes:
        return self._stdout.get()

    def recv_stderr(self, _size: int) -> bytes:
        return self._stderr.get()

    def exit_status_ready(self) -> bool:
        return self._process.poll() is not None

    def recv_exit_status(self) -> int:
        return self._process.wait()

    def give_up(self) -> None:
        """End the process, and let the threads that wait for its output return."""
        self._process.kill()
        self._process.wait()

        self._stdout.put(b"")
        self._stderr.put(b"")

    def close(self) -> None:
        """End the process if it still runs; fabric calls this after a timeout, too."""
        if self._process.poll() is None:
            self.give_up()


class Shell:
    """A connected host; `report` is called with each line of its output on stderr."""

    def __init__(
        self, program: Sequence[str], report: Callable[[str], None], *, prefix: Sequence[str] = ()
    ) -> None:
        """`prefix` is put before each command on the host."""
        self._program = program
        self._prefix = prefix
        self.report = report
        # Fabric never connects, so "host" is a placeholder: each session is a process of `ssh`.
        # Without configuration files: fabric reads only a part of ~/.ssh/config, and `ssh` all of
        # it.
        self._connection: Any = fabric.Connection("host", config=fabric.Config(lazy=True))
        self._connection.create_session = lambda: _SshProcess(program)

    def as_root(self) -> Shell:
        """Return a shell of the same connection whose commands and files are those of root.

        Raises:
            Denied: the login is not root, and cannot use sudo without a password.
        """
        quiet = Shell(self._program, lambda _line: None, prefix=self._prefix)
        uid, user = quiet.run(["sh", "-c", 'echo "$(id -u) $(id -un)"']).split()[-2:]
        if uid == "0":
            return self
        try:
            quiet.run(["env", "LC_ALL=C", *_SUDO, "sh", "-c", "true"])
        except Refused as error:
            raise _sudo_error(user, error.message) from error
        return Shell(self._program, self.report, prefix=_SUDO)

    def _command(self, words: Sequence[str]) -> str:
        # Fixed umask: the daemons run as another user and must be able to read the programs.
        return shlex.join([*self._prefix, "sh", "-c", 'umask 022; exec "$@"', "sh", *words])

    def run(self, words: Sequence[str], *, timeout: float = QUICK) -> str:
        """Run a command and return its output; lines on stderr are passed on immediately.

        Raises:
            Refused: it failed.
            TimedOut: it did not end in time.
        """
        stderr_lines = _Lines(self.report)
        runner = Remote(self._connection)
        runner.input_sleep = _POLL
        runner.send_interrupt = partial(_give_up, runner)
        try:
            done = runner.run(
                self._command(words),
                hide="stdout",
                err_stream=stderr_lines,
                in_stream=False,
                warn=True,
                encoding="utf-8",
                timeout=timeout,
            )
        except CommandTimedOut as error:
            raise TimedOut(
                f"no result after {timeout:g} s: {shlex.join(words)[:80]}",
                remedy="check the load and the disks of the host",
            ) from error
        stderr_lines.close()
        if done.exited == _LOST:
            raise _connection_error("\n".join(stderr_lines.lines))
        if done.exited:
            message, remedy = reason(stderr_lines.lines, done.stdout, done.exited)
            raise Refused(message, remedy=remedy)
        return str(done.stdout)

    def run_with_secrets(
        self, words: Sequence[str], content: bytes, *, timeout: float = QUICK
    ) -> str:
        """Run a command with secrets on its stdin, and return its output.

        Raises:
            Refused: it failed.
            TimedOut: it did not end in time.
        """
        try:
            done = self._run_with_input(words, content, timeout)
        except subprocess.TimeoutExpired as error:
            raise TimedOut(f"no result after {timeout:g} s: {shlex.join(words)[:80]}") from error
        output, errors = (text.decode(errors="replace") for text in (done.stdout, done.stderr))
        if done.returncode:
            message, remedy = reason(errors.splitlines(), output, done.returncode)
            raise Refused(message, remedy=remedy)
        return output

    def send(self, content: bytes, path: str) -> None:
        """Write a file atomically, readable by its owner only."""
        aside = f"{path}.new"
        # The size tells a complete file from one that ended with the connection.
        script = 'umask 077; cat > "$1" && [ "$(wc -c < "$1")" -eq "$2" ] && mv -f -- "$1" "$3"'
        words = ["sh", "-c", script, "sh", aside, str(len(content)), path]
        try:
            done = self._run_with_input(words, content, LONG)
        except subprocess.TimeoutExpired as error:
            raise TimedOut(f"{path} was not written within {LONG:g} s") from error
        if done.returncode:
            reason = done.stderr.decode(errors="replace").strip() or "incomplete"
            raise Refused(f"cannot write {path}: {reason}")

    def fetch(self, path: str, target: Path) -> None:
        """Copy a file of any size from the host.

        Raises:
            Refused: it cannot be read there, or not be written here.
        """
        # Start-up files of the shell may print something first.
        script = f'exec 3< "$1" && printf "\\n{_READY.decode()}\\n" && exec cat <&3'
        command = [*self._program, self._command(["sh", "-c", script, "sh", path])]

        with subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as process:
            assert process.stdout is not None
            assert process.stderr is not None
            try:
                with target.open("wb") as stream:
                    if any(line.strip() == _READY for line in process.stdout):
                        shutil.copyfileobj(process.stdout, stream)
            except OSError as error:
                raise Refused(f"cannot write {target}: {error.strerror}") from error
            complaint = process.stderr.read().decode(errors="replace")

        if process.returncode == _LOST:
            raise _connection_error(complaint)
        if process.returncode:
            raise Refused(f"cannot read {path}: {complaint.strip().rpartition(': ')[2]}")

    def start(self, words: Sequence[str]) -> subprocess.Popen[bytes]:
        """Start a command that runs beside others; its streams are pipes without buffers."""
        pipe = subprocess.PIPE
        command = [*self._program, self._command(words)]
        return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0)

    def _run_with_input(
        self, words: Sequence[str], content: bytes, timeout: float
    ) -> subprocess.CompletedProcess[bytes]:
        command = [*self._program, self._command(words)]
        done = subprocess.run(
            command, input=content, capture_output=True, timeout=timeout, check=False
        )
        if done.returncode == _LOST:
            raise _connection_error(done.stderr.decode(errors="replace"))
        return done


def _give_up(runner: Any, interrupt: KeyboardInterrupt) -> NoReturn:
    """End a command at Ctrl-C; fabric would wait until the remote program closes its output."""
    runner.channel.give_up()
    raise interrupt


def _sudo_error(user: str, complaint: str) -> Denied:
    """Return the error for a login that cannot become root."""
    if "password is required" in complaint or "authentication is required" in complaint:
        why = f"sudo asks {user} for a password"
    elif "No such file" in complaint or "not found" in complaint:
        return Denied(f"{user} is not root, and the host has no sudo", remedy="log in as root")
    else:
        why = f"{user} may not use sudo: {complaint.removeprefix('sudo: ')}"
    rule = f"{user} ALL=(ALL) NOPASSWD: ALL"
    return Denied(why, remedy=f'log in as root, or add "{rule}" with visudo on the host')


def _connection_error(stderr: str) -> FlowError:
    """Return the error for what `ssh` printed when it could not run a command."""
    if "open refused by peer" in stderr:
        return Refused(
            "its SSH server does not allow two sessions in a connection",
            remedy="set MaxSessions to 2 or more in its sshd_config",
        )
    return Unavailable(
        "the connection was lost", remedy="try again; incomplete steps have no effect"
    )


def reason(errors: Sequence[str], output: str, code: int) -> tuple[str, str]:
    """Return the error and the remedy of a failed program.

    >>> reason(["working", "error: no such user", "try: useradd"], "", 1)
    ('no such user', 'useradd')
    """
    last_lines = [*output.strip().splitlines()[-1:], *errors[-1:]]
    message = next((line for line in reversed(errors) if line.startswith(_OWN[0])), "")
    remedy = next((line for line in reversed(errors) if line.startswith(_OWN[1])), "")
    other = last_lines[-1] if last_lines else f"it failed with exit code {code}"
    return message.removeprefix(_OWN[0]) or other, remedy.removeprefix(_OWN[1])


class _Lines:
    """A stream that passes on complete lines."""

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report = report
        self._rest = ""
        self.lines: list[str] = []

    def write(self, text: str) -> None:
        *lines, self._rest = (self._rest + text).split("\n")
        for line in filter(str.strip, lines):
            self.lines.append(line.strip())
            if not line.startswith(_OWN):  # they come back as the error that is raised
                self._report(line.rstrip())

    def flush(self) -> None:
        """Lines wait for their end, not for this."""

    def close(self) -> None:
        self.write("\n")


def arguments(address: str) -> list[str]:
    """Return the arguments of `ssh` for an address, `[user@]host[:port]`.

    >>> arguments("h1"), arguments("me@h1:2222"), arguments("me@[::1]:22")
    (['h1'], ['-p', '2222', 'me@h1'], ['-p', '22', 'me@::1'])

    Raises:
        InvalidInput: `ssh` would read it as an option.
    """
    user, at, place = address.rpartition("@")
    if any(part.lstrip("[").startswith("-") for part in (user, place)):
        raise InvalidInput(f'invalid host "{address}"', remedy="write USER@HOST")
    match = _ADDRESS.fullmatch(place)
    if match is None:  # an IPv6 address without brackets
        return [address]
    port = ("-p", match[3]) if match[3] else ()
    return [*port, f"{user}{at}{match[1] or match[2]}"]


def destination(address: str) -> tuple[str, bool]:
    """Return the host name behind an alias, and whether `ssh` uses its usual port directly."""
    listing = subprocess.run(
        ["ssh", "-G", *arguments(address)],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    options = dict(line.split(" ", 1) for line in listing.splitlines() if " " in line)
    has_proxy = "proxyjump" in options or "proxycommand" in options
    return options.get("hostname", ""), options.get("port") == "22" and not has_proxy


@contextmanager
def reach(address: str, *, key: str = "", report: Callable[[str], None]) -> Iterator[Shell]:
    """Connect to a host for a `with` block.

    `key` is a private key file to use instead of the others.

    Raises:
        Unavailable: the host does not respond.
        Denied: the host key is unknown, or the host accepts none of our keys.
    """
    given = ["-i", key, "-o", "IdentitiesOnly=yes"] if key else []
    place = [*given, *arguments(address)]
    plain = ["ssh", *_OPTIONS, *place]

    if not ssh_processes.CAN_SHARE_CONNECTIONS:
        _end(_connect(plain, address))  # for its errors; each command logs in again
        yield Shell(plain, report)
        return

    if _is_connected(place):  # ControlMaster in ~/.ssh/config: the user logged in before
        yield Shell(plain, report)
        return

    # Not in TMPDIR, which may be long: the system limits the names of sockets to about 100
    # characters.
    with TemporaryDirectory(prefix="flowctl-ssh-", dir="/tmp") as folder:
        shared = ["-o", f"ControlPath={folder}/s", "-o", "ControlPersist=no"]
        # Of an option that is given twice, the first counts.
        connection = _connect(
            ["ssh", "-o", "ControlMaster=yes", *_OPTIONS, *shared, *place], address
        )
        try:
            # If the connection is lost, a command fails instead of opening one of its own.
            alone = ["-o", "ProxyCommand=false"]
            yield Shell(["ssh", *_OPTIONS, *shared, *alone, *place], report)
        finally:
            _end(connection)


@contextmanager
def started(address: str, words: Sequence[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Run one command for a `with` block, which ends by closing its stdin; raises as `reach` does.

    The key of the host must be known, whatever `~/.ssh/config` allows.
    """
    process = _connect(["ssh", *_KNOWN_KEY, *_OPTIONS, *arguments(address)], address, words)
    try:
        yield process
    finally:
        _end(process)


def run_on_terminal(address: str, words: Sequence[str], is_lost: Callable[[], bool]) -> int:
    """Run a command with the terminal of this process, and return its exit code.

    Raises:
        Unavailable: the connection was lost, as `ssh` or `is_lost` reports.
    """
    # Of an option that is given twice, the first counts.
    options = ["-o", "RequestTTY=force", *_KNOWN_KEY, *_OPTIONS]

    with subprocess.Popen(["ssh", *options, *arguments(address), shlex.join(words)]) as process:
        try:
            while not is_lost():
                with suppress(subprocess.TimeoutExpired):
                    if process.wait(1.0) == _LOST:
                        break
                    return process.returncode
        finally:
            process.terminate()  # unlike a kill, it lets `ssh` restore the terminal

    raise Unavailable(f"the connection to {address} was lost")


def _is_connected(place: Sequence[str]) -> bool:
    """Return whether the user has a connection to the host that other commands share.

    Raises:
        Misconfigured: there is no `ssh`.
    """
    check = ["ssh", "-O", "check", *place]
    try:
        done = subprocess.run(
            check,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            timeout=CONNECT_TIMEOUT,
        )
    except FileNotFoundError as error:
        raise _no_ssh() from error
    except subprocess.TimeoutExpired:
        return False
    return done.returncode == 0


def _no_ssh() -> Misconfigured:
    return Misconfigured(
        "the program ssh is not installed here",
        remedy="install the client of OpenSSH; on Debian: apt install openssh-client",
    )


def _connect(
    command: Sequence[str], address: str, words: Sequence[str] = ("sh", "-c", "exec cat >/dev/null")
) -> subprocess.Popen[bytes]:
    """Return a process that runs `words` on the host; by default, until its stdin is closed.

    So it also ends if this program is killed.
    """
    if not shutil.which("ssh"):
        raise _no_ssh()

    remote = shlex.join(["sh", "-c", f'echo; echo {_READY.decode()}; exec "$@"', "sh", *words])
    complaint: str | None = None
    for _ in poll(_PAUSES, attempts=8, jitter=0.5):
        connection = subprocess.Popen(
            [*command, remote],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=os.environ | {"SSH_ASKPASS_REQUIRE": "never"},
            # Without a terminal, jump hosts cannot prompt either.
            **process_groups.SEPARATE,
        )

        complaint = _await_login(connection)
        if complaint is None:
            return connection
        if not _BUSY.search(complaint) or _CAUSE.search(complaint):
            break

    raise explain(complaint or "", address)


def _await_login(connection: subprocess.Popen[bytes]) -> str | None:
    """Return None when the host has accepted the login, else what `ssh` printed."""
    with killed_after(CONNECT_TIMEOUT, connection):
        stdout: IO[bytes] = connection.stdout  # type: ignore[assignment]
        # Start-up files of the shell may print something first.
        if any(line.strip() == _READY for line in stdout):
            return None

    try:
        _, stderr = connection.communicate(timeout=_END_TIMEOUT)
    except subprocess.TimeoutExpired as error:  # a silent shared connection keeps stderr open
        _end(connection)
        stderr = error.stderr or b""
    return stderr.decode(errors="replace")


@contextmanager
def killed_after(seconds: float, connection: subprocess.Popen[bytes]) -> Iterator[None]:
    """Kill `ssh` if the `with` block takes longer; that ends waits for its stdin and stdout."""
    timer = threading.Timer(seconds, process_groups.kill, [connection])
    timer.daemon = True
    timer.start()

    try:
        yield
    finally:
        timer.cancel()


def _end(connection: subprocess.Popen[bytes]) -> None:
    with killed_after(_END_TIMEOUT, connection):
        with suppress(OSError):  # closing waits for a thread that writes
            connection.stdin.close()  # type: ignore[union-attr]
        connection.wait()

    for stream in (connection.stdout, connection.stderr):
        if stream is not None:
            stream.close()


def explain(stderr: str, address: str) -> FlowError:
    """Return the error for what `ssh` printed when it failed to connect."""
    command = shlex.join(["ssh", *arguments(address)])
    if "IDENTIFICATION HAS CHANGED" in stderr:
        old = _OLD_KEY.search(stderr)
        place = f"line {old[2]} of {old[1]}" if old else "the old key from known_hosts"
        return Denied(
            f"{address}: the host key differs from the one in known_hosts: it may be another host",
            remedy=f"if the key was replaced, remove {place}, and add the new one",
        )

    if "Host key verification failed" in stderr:
        return Denied(
            f"{address}: the host key is not in known_hosts",
            remedy=f"connect once and verify the key: {command}; in CI, add the line that "
            "ssh-keyscan prints on a trusted machine to ~/.ssh/known_hosts",
        )

    if "Permission denied" in stderr or "Too many authentication failures" in stderr:
        return Denied(
            f"{address} accepts none of the SSH keys",
            remedy=f"{command.replace('ssh', 'ssh-copy-id', 1)}; if your key has a passphrase: "
            "ssh-add",
        )

    cause = _CAUSE.search(stderr)
    last = cause[1] if cause else "".join(stderr.strip().splitlines()[-1:])
    why = last.strip() or f"no login within {CONNECT_TIMEOUT:g} s"
    return Unavailable(f"cannot reach {address}: {why}", remedy=command)
