"""Run builds on disk: one builder at a time, in a staging folder, logged and with a timeout.

An unfinished build is in `<name>.tmp-<pid>`; a rename publishes it. Builders of the same target
wait for each other on a file lock. The kernel releases the lock when its holder dies, so the holder
of the lock may delete what a dead builder left behind.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from threading import Event, Timer
from typing import Any

from agentd.provisioning.build_errors import reason_in
from agentd.system.limits import limit_file_size
from flowctl.base.clock import Clock
from flowctl.base.system import file_locks, process_groups
from flowctl.base.system.files import sync_folder, when_unused
from flowctl.base.system.polling import poll
from flowctl.base.system.programs import system_variables
from flowctl.base.text.secret_forms import forms_of
from flowctl.errors import BuildFailed

WAIT_SECONDS = 1800.0
"""Seconds that a builder waits for another builder of the same target."""
SYNC_SECONDS = 600.0
MAX_FILE_SIZE = 4 << 30
"""Largest file that a build may write."""
CHUNK = 64 << 10
"""Longer lines are read in pieces."""
MAX_LOG_SIZE = 1 << 20
"""A longer log is truncated before the next build."""
ERROR_LINES = 8
"""Number of last lines repeated in an error."""
ERROR_CHARACTERS = 8192
"""Maximum characters of these lines."""
MAX_OUTPUT = 64 << 20
"""A program that prints more is killed: its output is kept in memory and on disk."""
TOOLS = frozenset(
    {"PATH", "HOME", "LANG", "TZ", "TMPDIR", "USER", "LOGNAME", "SHELL", "SSH_AUTH_SOCK", "NETRC"}
)
PREFIXES = (
    "LC_",
    "PIP_",
    "UV_",
    "POETRY_",
    "XDG_",
    "GIT_SSL_",
    "SSL_CERT_",
    "SSL_CLIENT_",
    "CURL_CA_",
    "REQUESTS_CA_",
)
PROXIES = frozenset({"http_proxy", "https_proxy", "all_proxy", "no_proxy"})
_URL_PASSWORD = re.compile(r"(://[^\s/:@]*:)[^\s/]+@")


Starting = Callable[[Sequence[str], Mapping[str, str]], AbstractContextManager[dict[str, Any]]]
"""Yields the arguments of `Popen` that start a command with its variables."""


class BuildLog:
    """The log of the builds of one target; secrets are redacted."""

    def __init__(self, path: Path, secrets: Sequence[str] = ()) -> None:
        self.path = path
        self._secrets: list[str] = []
        self.hide(secrets)

    @property
    def secrets(self) -> Sequence[str]:
        """What it redacts."""
        return self._secrets

    def begin(self, title: str, clock: Clock) -> None:
        """Start a section."""
        self.path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        if self.path.exists() and self.path.stat().st_size > MAX_LOG_SIZE:
            self.path.unlink()
        self.write(f"== {clock.now():%Y-%m-%d %H:%M:%S} UTC  {title}")

    def hide(self, secrets: Sequence[str]) -> None:
        """Redact further secrets."""
        self._secrets += [secret for secret in secrets if secret]
        self._forms = {form for secret in self._secrets for form in (secret, *forms_of(secret))}

    def write(self, line: str) -> None:
        """Add a line."""
        with self.writer() as write:
            write(line)

    @contextmanager
    def writer(self) -> Iterator[Callable[[str], None]]:
        """Return a function that adds lines."""
        with self.path.open("a", buffering=1, encoding="utf-8", errors="backslashreplace") as file:
            yield lambda line: print(self.redact(line.rstrip()), file=file)

    def redact(self, text: str) -> str:
        """Return text with the secrets removed."""
        for secret in sorted(self._forms, key=len, reverse=True):  # one may contain another
            text = text.replace(secret, "***")
        return _URL_PASSWORD.sub(r"\1***@", text)

    def fail(self, what: str, *, remedy: str = "") -> BuildFailed:
        """Return an error with message `what` that refers to this log."""
        return BuildFailed(self.redact(what), log=str(self.path), remedy=remedy)


def run(  # noqa: PLR0913
    command: Sequence[str],
    what: str,
    *,
    log: BuildLog,
    timeout: float,
    env: Mapping[str, str] | None = None,
    cwd: Path = Path("/"),
    shown: Sequence[str] = (),
    is_logged: bool = True,
    max_file_size: int = MAX_FILE_SIZE,
    starting: Starting | None = None,
) -> str:
    """Run a program to its end and return its output; with `is_logged` also log the output.

    With `starting`, it runs in a sandbox, and must limit the size of its files itself.

    Raises:
        BuildFailed: it cannot be started, fails, or takes longer than `timeout` seconds.
    """
    log.write("$ " + " ".join(shown or command))
    variables = tool_environment() | dict(env or {})
    plain = nullcontext({"args": command, "env": variables})
    try:
        with starting(command, variables) if starting else plain as arguments:
            process = subprocess.Popen(
                **arguments,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                cwd=cwd,
                encoding="utf-8",
                errors="backslashreplace",
                **process_groups.SEPARATE,
            )
    except OSError as error:
        absent = isinstance(error, FileNotFoundError)
        why = "it is not installed on this host" if absent else error.strerror
        raise log.fail(f"{what}: {command[0]} cannot be run: {why}") from error

    if starting is None:
        limit_file_size(process.pid, max_file_size)
    return _follow(process, what, log, timeout, is_logged=is_logged)


def tool_environment() -> dict[str, str]:
    """Return the variables for git and installers: no credentials, since they run foreign code."""
    return system_variables() | {
        name: value
        for name, value in os.environ.items()
        if name in TOOLS or name.startswith(PREFIXES) or name.lower() in PROXIES
    }


@contextmanager
def build_lock(target: Path, *, clock: Clock, wait: float = WAIT_SECONDS) -> Iterator[None]:
    """Lock `target` against other builders and remove what a dead builder left.

    Raises:
        BuildFailed: another one held the lock all the time.
    """
    target.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    number = os.open(_lock_of(target), os.O_RDWR | os.O_CREAT, 0o600)
    try:
        _lock(number, target, clock, wait)
        _remove_leftovers(target)
        yield
    finally:
        os.close(number)


def is_locked(target: Path) -> bool:
    """Return whether a builder works on `target` now."""
    try:
        number = os.open(_lock_of(target), os.O_RDWR)
    except FileNotFoundError:
        return False
    try:
        return not file_locks.try_lock(number)
    finally:
        os.close(number)


@contextmanager
def staging_folder(target: Path, *, is_durable: bool = True) -> Iterator[Path]:
    """Return a new folder to build in; on success it is renamed to `target`, else removed."""
    work = target.with_name(f"{target.name}.tmp-{os.getpid()}")
    work.mkdir(mode=0o700)
    try:
        yield work
        if is_durable:
            flush(work)
        when_unused(lambda: work.rename(target))
    except BaseException:
        shutil.rmtree(work, ignore_errors=True)
        raise


def build_once(
    target: Path, make: Callable[[Path], None], *, clock: Clock, is_durable: bool = True
) -> None:
    """Let `make` fill a new folder that becomes `target`, unless that exists."""
    with build_lock(target, clock=clock):
        if target.exists():
            os.utime(target)  # so that it is not removed as unused while packages are installed
        else:
            with staging_folder(target, is_durable=is_durable) as work:
                make(work)


def unfinished_builds(folder: Path) -> Iterator[tuple[Path, Path]]:
    """Yield the unfinished builds in a folder, each with its target."""
    for work in sorted(folder.glob("*.tmp-*")):
        yield work, work.with_name(work.name.rpartition(".tmp-")[0])


def _follow(
    process: subprocess.Popen[str], what: str, log: BuildLog, timeout: float, *, is_logged: bool
) -> str:
    late = Event()
    timer = Timer(timeout, _stop, (process, late))
    timer.start()

    lines: list[str] = []
    log_size = 0
    try:
        assert process.stdout is not None
        with process.stdout as stream, log.writer() as write:
            while line := stream.readline(CHUNK):
                lines.append(line)
                if is_logged:
                    write("  " + line)
                log_size += len(line)
                if log_size > MAX_OUTPUT:
                    raise log.fail(f"{what} printed more than {MAX_OUTPUT >> 20} MiB")
        status = process.wait()
    except BaseException:
        _stop(process, late)
        process.wait()
        raise
    finally:
        timer.cancel()

    if late.is_set():
        raise log.fail(f"{what} took longer than {timeout:g} s")
    if status:
        raise log.fail(f"{what} failed: {_explain(lines, log) or f'exit status {status}'}")
    return "".join(lines)


def _explain(lines: list[str], log: BuildLog) -> str:
    """Return the reason in one line, followed by the last lines of output."""
    printed = [line.rstrip() for line in lines if line.strip()]
    reason = log.redact(reason_in(printed))
    end = log.redact("\n".join(printed[-ERROR_LINES:]))[-ERROR_CHARACTERS:]
    return reason if end in ("", reason) else f"{reason}\n{end}"


def _stop(process: subprocess.Popen[str], late: Event) -> None:
    late.set()
    process_groups.kill(process)


def _lock_of(target: Path) -> Path:
    return target.with_name(f".{target.name}.lock")


def _lock(number: int, target: Path, clock: Clock, wait: float) -> None:
    for _ in poll(0.05, timeout=wait, clock=clock):
        if file_locks.try_lock(number):
            return
    raise BuildFailed(
        f"another process has been building {target} for {wait:g} s",
        remedy=f"find the process that holds {_lock_of(target)}",
    )


def _remove_leftovers(target: Path) -> None:
    for work, meant in unfinished_builds(target.parent):
        if meant == target:
            shutil.rmtree(work, ignore_errors=True)


def flush(work: Path) -> None:
    """Flush a build to disk before it is marked as complete."""
    sync_folder(work)
    sync = shutil.which("sync")
    if sync is None:
        return
    try:
        command = [sync, "-f", str(work)]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL, timeout=SYNC_SECONDS)
    except subprocess.SubprocessError as error:
        raise OSError(f"the build cannot be written to disk: {error}") from error
