"""Starts workers by a fork of a process that has imported their modules; see `worker/preloaded.py`."""

from __future__ import annotations

import logging
import secrets
import socket
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import msgspec

from agentd.execution.fork_requests import PADDING, READY, BeginRequest, ForkRequest, allows_spare
from agentd.host.processes import prefer_for_killing
from agentd.machine.daemon_actions import StartWorker
from agentd.machine.inputs import Key

_log = logging.getLogger(__name__)
TIMEOUT = 2.0
"""Seconds that the process may take to fork."""


class SpareWorker(NamedTuple):
    """A forked worker that waits for its deployment."""

    pid: int
    token: str
    python: str
    line: socket.socket

    def has_ended(self) -> bool:
        """Return whether the process is gone; it sends nothing, so that is the only news on its line."""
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
        self._program, self._environment = program, environment
        self._process: subprocess.Popen[bytes] | None = None
        self._connection: socket.socket | None = None
        self._is_ready = False

    def prepare(self) -> None:
        """Start the process if it does not run.

        Raises:
            OSError: it cannot be started.
        """
        if self._process is not None and self._process.poll() is None:
            return
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [*self._program, "-" * PADDING],
                env=dict(self._environment),
                stdin=theirs.fileno(),
                stdout=2,
                start_new_session=True,
            )
        prefer_for_killing(self._process.pid)
        self._connection, self._is_ready = ours, False

    def fork(self, agent: str, python: str) -> SpareWorker | None:
        """Start a spare worker, with an executor on `python` if given; None if this is not possible now."""
        if self._connection is None:
            return None
        request = ForkRequest(agent, secrets.token_hex(16), python)
        with ExitStack() as opened:
            try:
                ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
                # Without its other end the worker exits: this agent does not know it.
                opened.enter_context(ours)
                with theirs:
                    pid = self._request_fork(self._connection, request, theirs)
            except BlockingIOError:
                return None  # it still imports the modules
            except OSError as error:
                _log.warning("cannot fork a worker, so it starts as a new program: %s", error)
                self.close()
                return None
            if not pid:
                return None
            opened.pop_all()
        return SpareWorker(pid, request.token, python, ours)

    def _request_fork(
        self, connection: socket.socket, request: ForkRequest, line: socket.socket
    ) -> int:
        """Return the process ID of the new worker; 0 if the process has ended."""
        if not self._is_ready:
            connection.settimeout(0.0)
            self._is_ready = connection.recv(len(READY)) == READY
        connection.settimeout(TIMEOUT)
        socket.send_fds(connection, [msgspec.json.encode(request)], [line.fileno()])
        return int(connection.recv(32) or 0)

    def close(self) -> None:
        """End the process; `prepare` starts another."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


class SpareWorkers:
    """Keeps one spare worker ready for the next message of an idle deployment."""

    def __init__(self, preloaded: PreloadedProcess, agent: str) -> None:
        self._preloaded, self._agent = preloaded, agent
        self._spare: SpareWorker | None = None
        self._keys: set[Key] = set()
        """Deployments whose next worker is forked, as a message will wait for it."""

    def expect(self, key: Key) -> None:
        """Prepare to start a worker for this deployment at any time."""
        self._keys.add(key)
        try:
            self._preloaded.prepare()
        except OSError as error:
            _log.warning("cannot prepare the start of workers: %s", error)

    def keep(self, python: str | None) -> None:
        """Have a spare worker, whose executor runs on `python` if that is not empty; with None, have none."""
        if self._spare and (self._spare.python != python or self._spare.has_ended()):
            self._spare.dismiss()
            self._spare = None
        if self._spare is None and python is not None:
            self._spare = self._preloaded.fork(self._agent, python)

    def take(self, command: StartWorker) -> SpareWorker | None:
        """Return a worker for a deployment; None if it must be started as a program."""
        key, spec = command.key, command.assignment.processor.spec
        if key not in self._keys:
            return None
        self._keys.remove(key)  # if it crashes, its successor is our child: we see why
        spare, self._spare = self._spare, None
        if spare and not spare.has_ended():
            return spare
        if spare:
            spare.dismiss()
        return self._preloaded.fork(
            self._agent, command.environment.python if allows_spare(spec) else ""
        )
