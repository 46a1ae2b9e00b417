"""The fork servers of a pool; `agentd/runtime/fork_server.py` is the other end.

A fork server starts as an executor, but runs no calls: further executors are forked from the
server, with its code, variables and user. Only the server `current` gets requests. A former server
stays until its executors have ended, because its exit may remove what they use, such as a temporary
folder.
"""

import logging
import os
from collections import deque
from collections.abc import Collection, Iterator
from functools import partial
from typing import Any

from agentd.execution.frames import Kind
from agentd.execution.launch import request_fork
from agentd.worker.executors.executor import Executor
from agentd.worker.executors.process import ExecutorProcess, Phase
from flowctl.base.text.formatting import first_of
from flowctl.model.cluster.fleet import ForkReport

log = logging.getLogger(__name__)

FORK_LIMIT = 30.0
"""Seconds in which a server must answer a request."""
MOST_REQUESTS = 8
"""Unanswered requests of a server; each holds descriptors in its socket."""
LARGE_BYTES = 200 << 20
LARGE_SECONDS = 10.0
"""The savings of memory, or of CPU time at each deploy, from which forks are recommended."""


class ForkServers:
    """Decides whether an executor is forked, and keeps the requests that wait for an answer."""

    def __init__(self) -> None:
        self.servers: dict[int, Executor] = {}
        self.current: Executor | None = None
        self._requests: dict[int, deque[ExecutorProcess]] = {}
        """By the number of the server, oldest first."""
        self._is_declined = False
        """Whether the present code was loaded without becoming a server."""
        self._obstacles = ""
        self._inherited = ""
        self._import_bytes = 0
        self._import_seconds = 0.0

    def must_wait(self, executors: Collection[Executor]) -> bool:
        """Return whether no executor may start now, because it will soon be forked."""
        if self.current:
            server = self.current.process
            # A request must not get into the middle of a frame that is partly written.
            return server.is_full or len(self._requests[server.number]) >= MOST_REQUESTS
        return not self._is_declined and any(
            executor.process.may_become_server and executor.process.phase is Phase.STARTING
            for executor in executors
        )

    def add(self, server: Executor, head: dict[str, Any]) -> None:
        """Make a process that has sent LOADED the current server."""
        process = server.process
        process.phase = Phase.FORKING
        self.servers[process.number] = self.current = server
        self._requests[process.number] = deque()
        self._obstacles = ""
        self._import_bytes = 0
        self._import_seconds = 0.0
        self._inherited = _obstacles_in(head, process)
        if self._inherited:
            log.warning("forked executors lose or share %s", self._inherited)
        if head.get("has_set_seeds"):
            log.info("the import has seeded a random generator: all executors get the same numbers")

    def record_ready(self, process: ExecutorProcess, head: dict[str, Any]) -> None:
        """Note why an executor was not forked, or what its import has cost."""
        if process.forked_from:
            return
        self._is_declined = True
        obstacles = _obstacles_in(head, process)
        if obstacles and not self._obstacles:
            log.warning("executors are not forked, because the import has left %s", obstacles)
        self._obstacles = obstacles
        self._inherited = ""
        self._import_bytes = int(head.get("import_bytes", 0))
        self._import_seconds = float(head.get("import_seconds", 0.0))

    def report(self, size: int) -> ForkReport | None:
        """Return what users should know about a pool of `size` executors."""
        if self._obstacles or self._inherited:
            return ForkReport(obstacles=self._obstacles, inherited=self._inherited)
        saved_bytes = self._import_bytes * (size - 1)
        saved_seconds = self._import_seconds * (size - 1)
        if saved_bytes >= LARGE_BYTES or saved_seconds >= LARGE_SECONDS:
            return ForkReport(saved_bytes=saved_bytes, saved_seconds=round(saved_seconds, 1))
        return None

    def fork(self, number: int, now: float) -> Executor:
        """Request an executor from the current server; it has no pid until `answer`.

        Raises:
            OSError: the server has ended, or there are too few descriptors.
        """
        assert self.current is not None
        server = self.current.process
        launch = partial(request_fork, server.socket, server.family)
        process = ExecutorProcess(number, launch, now, server.memory.limit)
        process.forked_from = server.number
        process.mask = server.mask
        process.temporary = server.temporary
        self._requests[server.number].append(process)
        return self.current.with_process(process)

    def answer(self, server: ExecutorProcess, head: dict[str, Any]) -> None:
        """Handle FORKED; an executor that was not forked ends like one that could not start."""
        requests = self._requests.get(server.number)
        process = requests.popleft() if requests else None
        if process is None or process.phase is not Phase.STARTING:
            return
        if _is_living_child(head.get("pid")):
            process.adopt(head["pid"])
            process.send(Kind.SETUP, {})
        else:
            process.start_error = f"cannot fork an executor: {head.get('error', 'it has ended')}"
            process.kill()

    def kill_silent(self, now: float) -> None:
        """Kill the servers that do not answer, and give up their requests."""
        for number, requests in self._requests.items():
            if requests and now - requests[0].since > FORK_LIMIT:
                self._give_up(requests, f"did not answer within {FORK_LIMIT:.0f} seconds")
                self.servers[number].process.kill()

    def remove(self, server: Executor) -> None:
        """Forget a server that has ended; its executors continue."""
        number = server.process.number
        del self.servers[number]
        self._give_up(self._requests.pop(number), "has ended")
        if server is self.current:
            log.warning("the fork server has ended; the next executor imports the code again")
            self.current = None

    def _give_up(self, requests: deque[ExecutorProcess], reason: str) -> None:
        while requests:
            process = requests.popleft()
            process.start_error = f"cannot fork an executor: the fork server {reason}"
            process.kill()

    def retire(self) -> None:
        """Let the next executor import the code again."""
        self.current = None
        self._is_declined = False

    def unused(self, executors: Collection[Executor]) -> Iterator[Executor]:
        """Yield the former servers that have no executors left, and were not stopped yet."""
        used = {executor.process.forked_from for executor in executors}
        for number, server in self.servers.items():
            is_running = server.process.phase is Phase.FORKING
            if is_running and server is not self.current and number not in used:
                yield server


def _obstacles_in(head: dict[str, Any], process: ExecutorProcess) -> str:
    return process.mask.hide(first_of(list(map(str, head.get("fork_obstacles", ())))))


def _is_living_child(pid: object) -> bool:
    """Check a pid from a frame, which the user's code can write: the worker will signal it."""
    if type(pid) is not int or not 0 < pid < 1 << 31:
        return False
    try:
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None
    except ChildProcessError:
        return False
