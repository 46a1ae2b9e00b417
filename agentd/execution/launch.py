"""Start and end executors: clean environment, pipes, no descendant left behind.

An executor leads a separate session. Its descendants are found by session, by parent, or by a token
in their environment, which also finds a daemon that left the session and lost its parent.
"""

import os
import secrets
import signal
import socket
import subprocess
import tempfile
from collections.abc import Container, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import NamedTuple

from agentd.execution.sandbox import Sandbox
from agentd.runtime.process import TOKEN_VARIABLE
from agentd.runtime.wire import FORK_REQUEST_BYTES
from flowctl.base.system import procfs
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll

PROGRAM = Path(__file__).resolve().parent.parent / "runtime" / "executor.py"
START = (
    "import sys; from importlib.machinery import SourceFileLoader; "
    "del sys.argv[0]; __file__ = sys.argv[0]; sys.path[:] = filter(None, sys.path); "
    "exec(SourceFileLoader('__main__', __file__).get_code('__main__'))"
)
"""Runs a program from its bytecode: Python would compile a script again at each start."""
ALLOWED = frozenset({"PATH", "HOME", "LANG", "TZ", "TMPDIR", "USER", "LOGNAME", "SHELL"})
"""Variables of the worker that user code may see, beside LC_*; they contain no credentials."""
ROUNDS = 20
"""Number of scans for descendants: a fork bomb grows while it is being killed."""


_Pipe = tuple[int, int]
"""The descriptors to read from and to write to."""
_Connections = tuple[tuple[socket.socket, socket.socket], _Pipe, _Pipe]


class AdoptedProcess:
    """A forked executor, whose parent this process becomes."""

    pid = 0
    """0 until its fork server has answered."""

    def wait(self) -> int:
        """Reap it, and return its exit status."""
        with suppress(ChildProcessError):
            if self.pid:
                return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
        return 0


class Launched(NamedTuple):
    """A started executor and the worker's ends of its connections."""

    process: subprocess.Popen[bytes] | AdoptedProcess
    link: socket.socket
    """The socket for frames."""
    stdout: int
    """Output that libraries write to descriptor 1."""
    stderr: int
    """Output that libraries and faulthandler write to descriptor 2."""
    token: str
    """Set in the environment of all processes that the executor starts."""

    @property
    def pid(self) -> int:
        """The process id."""
        return self.process.pid

    def end(self) -> None:
        """Kill it with all processes it started."""
        if self.pid:
            kill_group(self.pid, self.token)
        else:  # if it is still forked, it finds its socket closed and exits
            with suppress(OSError):
                self.link.shutdown(socket.SHUT_RDWR)

    def send_signal(self, number: int) -> None:
        """Send a signal to the executor alone; its pid stays valid until `reap`."""
        with suppress(OSError):
            if self.pid:
                os.kill(self.pid, number)

    def reap(self) -> int:
        """Kill what is left, and return its exit status."""
        self.end()
        return self.process.wait()


def spawn(
    python: str,
    *,
    env: Mapping[str, str],
    cwd: str | Path,
    family: str = "",
    permits: int = -1,
    program: Path = PROGRAM,
    sandbox: Sandbox | None = None,
) -> Launched:
    """Start an executor on the interpreter `python`, with the processor's variables `env`.

    Its token begins with `family`, so that the agent can kill what a killed worker leaves. If
    `permits` is a descriptor, it reads a byte from it before each call: see `Permits` in
    `worker/executors/process.py`. A `sandbox` must have the folders of the `family`.
    The kernel ends it together with the calling thread, which must live as long as the worker.

    Raises:
        OSError: the interpreter cannot be started.
    """
    token = family + secrets.token_hex(16)
    variables = clean_environment(os.environ) | (sandbox.variables() if sandbox else {}) | dict(env)
    variables[TOKEN_VARIABLE] = token

    with _connections() as ((link, theirs), (out_read, out_write), (err_read, err_write)):
        passed = [theirs.fileno()]
        if permits >= 0:
            passed.append(permits)
        numbers = map(str, [passed[0], os.getpid(), *passed[1:]])

        command = [python, "-s", "-c", START, str(program), *numbers]
        plain = nullcontext({"args": command, "env": variables})
        with (
            sandbox.starting(command, variables, sandbox.of_worker(family))
            if sandbox
            else plain as how
        ):
            process = subprocess.Popen(
                **how | {"pass_fds": [*passed, *how.get("pass_fds", ())]},
                stdin=subprocess.DEVNULL,
                stdout=out_write,
                stderr=err_write,
                start_new_session=True,
                cwd=cwd or tempfile.gettempdir(),
            )

    return Launched(process, link, out_read, err_read, token)


def request_fork(server: socket.socket, family: str, permits: int) -> Launched:
    """Send a fork server the connections of a new executor; the arguments are those of `spawn`.

    Raises:
        OSError: the server has ended.
    """
    token = family + secrets.token_hex(16)
    with _connections() as ((link, theirs), (out_read, out_write), (err_read, err_write)):
        descriptors = [theirs.fileno(), permits, out_write, err_write]
        socket.send_fds(server, [token.encode().ljust(FORK_REQUEST_BYTES)], descriptors)
    return Launched(AdoptedProcess(), link, out_read, err_read, token)


@contextmanager
def _connections() -> Iterator[_Connections]:
    """Open connections; afterwards close the executor's ends, and on error also the worker's."""
    (link, theirs), (out_read, out_write), (err_read, err_write) = opened = open_connections()
    try:
        for number in (out_write, err_write):
            os.fchmod(number, 0o622)  # else programs of another user could not open /dev/stdout
        yield opened
    except BaseException:
        link.close()
        os.close(out_read)
        os.close(err_read)
        raise
    finally:
        theirs.close()
        os.close(out_write)
        os.close(err_write)


def open_connections() -> _Connections:
    """Return a socket pair for frames, a pipe for stdout, and one for stderr.

    Raises:
        OSError: there are too few descriptors; none of them stays open.
    """
    with ExitStack() as opened:
        sockets = socket.socketpair()
        for end in sockets:
            opened.enter_context(end)
        pipes = _open_pipe(opened), _open_pipe(opened)
        opened.pop_all()
        return sockets, *pipes


def _open_pipe(opened: ExitStack) -> _Pipe:
    pipe = os.pipe()
    for end in pipe:
        opened.callback(os.close, end)
    return pipe


def clean_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that user code may inherit.

    >>> clean_environment(
    ...     {"PATH": "/bin", "LC_ALL": "C", "FLOWCTL_STATE": "postgresql://me:secret@db"}
    ... )
    {'PATH': '/bin', 'LC_ALL': 'C'}
    """
    return {k: v for k, v in environ.items() if k in ALLOWED or k.startswith("LC_")}


def kill_group(pid: int, token: str) -> bool:
    """Kill an executor with its descendants; return whether none is left."""
    # The kernel needs a moment to end the processes.
    for _ in poll(Backoff(0.0005, 0.016), attempts=ROUNDS):
        members = find_group(pid, token)
        if not members:
            return True
        # The executor first: it must not report the death of a child as the outcome of a call.
        for member in sorted(members, key=lambda member: member != pid):
            _kill(member)
    return not find_group(pid, token)


def reap_orphans(executors: Container[int]) -> None:
    """Reap ended processes left by executors: this process is their parent now."""
    with suppress(ChildProcessError):
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if ended.si_pid in executors:
                return  # its exit status is read elsewhere; the remaining ones can wait
            os.waitpid(ended.si_pid, os.WNOHANG)


def find_group(pid: int, token: str) -> set[int]:
    """Return the living processes of the executor's session, its descendants and token bearers."""
    table = {entry.pid: entry for entry in procfs.process_table()}
    marked = {number for number in table if is_marked(number, token)}
    leader = table.get(pid)
    if leader is not None and pid not in marked and leader.parent != os.getpid():
        return marked  # the pid was reused
    members = marked | {p for p, entry in table.items() if pid in (p, entry.session, entry.group)}
    while grown := {p for p, entry in table.items() if entry.parent in members} - members:
        members |= grown
    return members - {os.getpid()}


def is_marked(pid: int, token: str) -> bool:
    """Return whether a process descends from this executor, or from one of this worker."""
    return bool(token) and f"\0{TOKEN_VARIABLE}={token}".encode() in procfs.environment(pid)


def _kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError, PermissionError:
        return
