"""Forks workers from a process that has imported their modules; see `worker/preloaded.py`."""

import logging
import secrets
import socket
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from math import inf
from pathlib import Path
from typing import NamedTuple

import msgspec

from agentd.execution.fork_requests import (
    PADDING,
    READY,
    UNKNOWN,
    BeginRequest,
    ExitRequest,
    ForkRequest,
    SpareKind,
    allows_spare,
)
from agentd.host.processes import prefer_for_killing
from agentd.machine.daemon_actions import StartWorker
from agentd.machine.inputs import Key
from flowctl.base.clock import SystemClock

_log = logging.getLogger(__name__)
_now = SystemClock.monotonic
TIMEOUT = 4.0
"""Seconds that the process may take to answer."""
LOAD_TIMEOUT = 30.0
"""Seconds for which workers wait until it has imported their modules."""
RETRY_AFTER = 300.0
"""Seconds between two starts of a process that never became ready."""


class SpareWorker(NamedTuple):
    """A forked worker that waits for its deployment."""

    pid: int
    token: str
    executor: SpareKind
    line: socket.socket

    def has_ended(self) -> bool:
        """Return whether the process is gone; it sends nothing, so its socket reports only that."""
        try:
            self.line.recv(1, socket.MSG_DONTWAIT)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        return True

    def begin(self, assignment: Path, log: Path) -> None:
        """Have it serve a deployment.

        Raises:
            OSError: it has ended.
        """
        with self.line:
            self.line.send(msgspec.json.encode(BeginRequest(str(assignment), str(log))))

    def dismiss(self) -> None:
        """Have it exit, unless it has begun."""
        self.line.close()


class PreloadedProcess:
    """The process, which `prepare` starts, and the connection to it."""

    def __init__(self, program: Sequence[str], environment: Mapping[str, str]) -> None:
        self._program = program
        self._environment = environment
        self._process: subprocess.Popen[bytes] | None = None
        self._connection: socket.socket | None = None
        self._is_ready = False
        self._started_at = -inf
        self._installed = _installation()

    def prepare(self) -> None:
        """Start the process if it does not run, or if flowctl was reinstalled since its start."""
        installed = _installation()
        if self._process and self._process.poll() is None and installed == self._installed:
            return
        if self._started_at + RETRY_AFTER > _now() and not self._is_ready:
            return
        self.close()
        self._installed = installed
        self._started_at = _now()
        self._is_ready = False
        try:
            self._start()
        except OSError as error:
            self._give_up(error)

    def _start(self) -> None:
        self._connection, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [*self._program, "-" * PADDING],
                env=dict(self._environment),
                stdin=theirs.fileno(),
                stdout=2,
                start_new_session=True,
            )
        prefer_for_killing(self._process.pid)

    def is_loading(self) -> bool:
        """Return whether the process still imports the modules, and is worth waiting for."""
        if self._connection is None or self._is_ready:
            return False
        self._connection.settimeout(0.0)
        try:
            self._is_ready = self._connection.recv(len(READY)) == READY
        except BlockingIOError:
            if _now() < self._started_at + LOAD_TIMEOUT:
                return True
        except OSError as error:
            self._give_up(error)
            return False
        if not self._is_ready:
            self._give_up("the preloaded process has not loaded their modules")
        return False

    def fork(self, agent: str, executor: SpareKind, log: str = "") -> SpareWorker | None:
        """Start a worker, as `ForkRequest` describes; None if this is not possible now."""
        if self.is_loading() or self._connection is None:
            return None
        request = ForkRequest(agent, secrets.token_hex(16), executor, log)
        with ExitStack() as opened:
            try:
                ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
                # Without its other end the worker exits: this agent does not know it.
                opened.enter_context(ours)
                with theirs:
                    pid = self._request_fork(self._connection, request, theirs)
            except OSError as error:
                self._give_up(error)
                return None
            opened.pop_all()
        return SpareWorker(pid, request.token, executor, ours)

    def _request_fork(
        self, connection: socket.socket, request: ForkRequest, line: socket.socket
    ) -> int:
        """Return the process ID of the new worker."""
        return int(_request(connection, request, [line.fileno()]))

    def exit_code(self, pid: int) -> int | None:
        """Return the exit code of a worker that has ended; None if this process did not fork it."""
        if self._connection is None or not self._is_ready:
            return None
        try:
            answer = _request(self._connection, ExitRequest(pid))
        except OSError:
            self.close()  # a late answer would be taken for that of the next request
            return None
        return None if answer == UNKNOWN else int(answer)

    def _give_up(self, why: object) -> None:
        _log.warning("cannot fork workers, so they start as new programs: %s", why)
        self.close()

    def close(self) -> None:
        """End the process; `prepare` starts another."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


def _request(
    connection: socket.socket, request: ForkRequest | ExitRequest, descriptors: Sequence[int] = ()
) -> bytes:
    connection.settimeout(TIMEOUT)
    socket.send_fds(connection, [msgspec.json.encode(request)], descriptors)
    if not (answer := connection.recv(32)):
        raise ConnectionError("the preloaded process has ended")
    return answer


def _installation() -> tuple[int, int] | None:
    """Return a value that changes when an installer replaces the files of this program."""
    try:
        status = Path(__file__).stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns


class ForkedWorkers:
    """Forks an agent's workers, and keeps a spare one for an idle deployment's next message."""

    def __init__(self, preloaded: PreloadedProcess, agent: str) -> None:
        self.preloaded = preloaded
        self._agent = agent
        self._spare: SpareWorker | None = None
        self._keys: set[Key] = set()
        """Deployments whose next worker is the spare one, as a message will wait for it."""

    def expect(self, key: Key) -> None:
        """Prepare to start a worker for this deployment at any time."""
        self._keys.add(key)
        self.preloaded.prepare()

    def keep(self, executor: SpareKind | None) -> None:
        """Have a spare worker with such an executor; with None, have none."""
        if self._spare and (self._spare.executor != executor or self._spare.has_ended()):
            self._spare.dismiss()
            self._spare = None
        if self._spare is None and executor is not None:
            self.preloaded.prepare()
            self._spare = self.preloaded.fork(self._agent, executor)

    def take(self, command: StartWorker, log: Path) -> SpareWorker | None:
        """Return a worker for a deployment; None if it must be started as a program."""
        executor = SpareKind()
        if command.key in self._keys:
            self._keys.remove(command.key)
            spare = self._spare
            self._spare = None
            if spare and not spare.has_ended():
                return spare
            if spare:
                spare.dismiss()
            if allows_spare(command.assignment.processor.spec):
                executor = SpareKind(command.environment.python, command.environment.sandbox)
        return self.preloaded.fork(self._agent, executor, str(log))
