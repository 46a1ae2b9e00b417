"""The pool of executors: starts the desired number, replaces dead ones and retires surplus ones.

A retiring executor gets no further calls, and stops after its present calls. `renew` retires an
executor that has reached a limit of `replace_after`. If an executor dies with several calls, these
run again in further executors (`suspects.py`). Fork servers (`fork_servers.py`) are watched like
executors, but are not counted as executors.

After `replace_all`, the serving executors are outdated, and continue until one new executor has
loaded. Only that one starts beside them, because the host may lack the memory for two full pools.
"""

import logging
import selectors
from collections import deque
from collections.abc import Callable, Iterator
from itertools import count
from math import inf
from typing import Any

from agentd.execution.frames import Kind
from agentd.worker.executors.executor import Executor
from agentd.worker.executors.fork_servers import ForkServers
from agentd.worker.executors.previous_version import PreviousVersion, start_outage
from agentd.worker.executors.process import ExecutorProcess, Phase
from agentd.worker.executors.suspects import Suspects
from flowctl.errors import FlowError
from flowctl.model.networks.flow import ProcessorSpec

log = logging.getLogger(__name__)

START_LIMIT = 300.0
"""Seconds that loading the code may take, as long as the import of an application in `apply`."""
STOP_LIMIT = 30.0
"""Seconds that an idle executor may take to exit."""
OVERLAP = 7
"""Executors with many calls that may be alive beyond twice their desired number; see `resize`."""
REPEATS_SHOWN = 3600.0
"""Seconds for which a call that `memory` has repeated, or an early renewal, is reported."""
EARLY_RENEWALS = 3
"""Consecutive renewals for the memory of a first call from which they are reported."""
# To look up a member takes as long as a call of a function.
_READY = Phase.READY
_RETIRING = Phase.RETIRING


class Pool:
    """Starts, watches and stops the processes of executors."""

    def __init__(
        self, selector: selectors.BaseSelector, make: Callable[[int], Executor | None]
    ) -> None:
        self._selector = selector
        self._make = make
        self._numbers = count(1)
        self._executors: dict[int, Executor] = {}

        self.size = 0
        """The desired number of executors."""
        self.limit = 0
        """How many calls may run in all executors together; 0 if each runs one at a time."""
        self._most_alive = 0
        self.suspects = Suspects()
        self.forks = ForkServers()
        self._memory_repeats: deque[tuple[float, int]] = deque()

        self.start_error = ""
        """Why the last start has failed; empty once an executor has loaded, or none is missing."""
        self._outage = start_outage()
        self.previous: PreviousVersion | None = None
        """Set from `replace_all` until an executor of the present version has loaded."""
        self._leaving: list[ExecutorProcess] = []
        """Ended executors that left processes, which may still use their GPUs."""
        self.is_waiting = False
        """Whether an executor cannot start because its GPUs are still in use."""

        self._is_stopped = False
        self._version = 0
        self._renewals = 0
        """Number of executors that have run their share of calls, without a ready successor."""
        self._early_renewals: deque[tuple[float, int]] = deque(maxlen=EARLY_RENEWALS)
        """The time and the bytes of each."""

    def __iter__(self) -> Iterator[Executor]:
        """Iterate over the living executors and fork servers."""
        return iter([*self._executors.values(), *self.forks.servers.values()])

    def __contains__(self, executor: Executor) -> bool:
        """Return whether an executor is in this pool, and was not removed yet."""
        number = executor.process.number
        return (self._executors.get(number) or self.forks.servers.get(number)) is executor

    def resize(self, spec: ProcessorSpec, concurrency: int) -> None:
        """Set the number of calls at once; `adjust` starts and retires executors for it.

        An executor with many calls is replaced as soon as it retires, so for a while there are more
        than `size`.
        """
        self.size = spec.executors_for(concurrency)
        self.limit = concurrency if spec.calls_per_executor > 1 else 0
        self._most_alive = 2 * self.size + (0 if spec.resources.memory else OVERLAP)

    def set_version(self, version: int) -> None:
        """Set the version of the executors that were not retired, and of future ones."""
        self._version = version
        for executor in self._active(is_outdated=False):
            executor.process.version = version

    def has_executors(self) -> bool:
        """Return whether any process is alive, or calls wait for a new executor."""
        return bool(self._executors or self.suspects.groups or self.forks.servers)

    def count_running(self) -> int:
        """Return how many calls run, or wait to run again after the end of their executor."""
        running = sum(min(len(e.calls), e.capacity) for e in self._executors.values())
        return running + sum(map(len, self.suspects.groups))

    @property
    def is_full(self) -> bool:
        """Whether `limit` lets no further call start."""
        return 0 < self.limit <= self.count_running()

    def serving_executors(self) -> list[Executor]:
        """Return the executors that accept calls."""
        return [e for e in self._executors.values() if e.process.phase is _READY]

    def main_processes(self) -> list[Executor]:
        """Return those that have imported the present code, or else one forked from such a one."""
        if self.forks.current:
            return [self.forks.current]
        serving = self.serving_executors()
        return [e for e in serving if not e.process.forked_from] or serving[:1]

    def count_serving(self) -> int:
        """Return how many executors serve; a routine replacement does not interrupt the service."""
        serving = len(self.serving_executors())
        return max(serving, min(self.size, serving + self._renewals))

    def within_size(self) -> list[Executor]:
        """Return the executors that may have calls now.

        Without `limit`, a retiring one keeps its place until its calls end, so that the concurrency
        is not exceeded.
        """
        serving = self.serving_executors()
        if self.limit or len(serving) == len(self._executors):
            return serving
        retiring = [executor for executor in self._in_phase(_RETIRING) if executor.calls]
        serving.sort(key=lambda executor: not executor.calls)
        taken = sum(min(len(executor.calls), executor.capacity) for executor in retiring)
        return retiring + serving[: max(0, self.size - taken)]

    @property
    def is_idle(self) -> bool:
        """Whether all desired executors serve the present version, and none has a call."""
        return (
            len(self._executors) == len(self.serving_executors()) == self.size
            and not self.busy_executors()
            and self.previous is None
        )

    def busy_executors(self) -> list[Executor]:
        """Return the executors with a call."""
        return [executor for executor in self._executors.values() if executor.calls]

    def _in_phase(self, *phases: Phase) -> list[Executor]:
        return [e for e in self._executors.values() if e.process.phase in phases]

    def _active(self, *, is_outdated: bool) -> list[Executor]:
        """Return the starting and serving executors of the previous, or of the present version."""
        active = self._in_phase(Phase.STARTING, Phase.READY)
        return [executor for executor in active if executor.process.is_outdated is is_outdated]

    def adjust(self, now: float) -> None:
        """Start missing executors and retire surplus ones."""
        if self.suspects.groups:
            self._place_suspects(now)
        elif self._is_stopped:
            return

        desired = (0 if self._is_stopped else self.size) + len(self.suspects.groups)
        current = self._active(is_outdated=False)
        outdated = self._active(is_outdated=True)
        self._retire_surplus(current, desired)
        self._retire_surplus(outdated, desired)

        if not desired:
            self.previous = None
        if sum(executor.process.phase is _READY for executor in current) >= desired:
            self._end_outage()

        self._leaving = [process for process in self._leaving if not process.release_gpus()]
        if self.previous and self._outage.has_begun:
            self._refill(self.previous, desired - len(outdated), now)
        if now >= self._outage.retry_at:
            self._start_missing(desired, now)

    def _retire_surplus(self, executors: list[Executor], desired: int) -> None:
        surplus = max(0, len(executors) - desired)
        for executor in sorted(executors, key=lambda executor: len(executor.calls))[:surplus]:
            self.retire(executor)

    def _start_missing(self, desired: int, now: float) -> None:
        current = self._active(is_outdated=False)
        outdated = self._active(is_outdated=True)
        if self.previous and self.previous.gives_way and self._has_outdated_processes():
            return

        # The next call must not run beside one that still cleans up.
        missing = desired - len(current) - len(self._in_phase(Phase.INTERRUPTED))
        if self.limit or self.suspects.groups:
            missing = min(missing, self._most_alive - len(self._executors))

        if outdated:
            missing = min(missing, 1 - len(current))

        # A broken import must not cause many failing starts, nor one that hangs delay the next.
        if self._outage.has_begun and missing > 0:
            missing = 1
            self._outage.record_failure(now)

        self.is_waiting = not all(self._start(now) for _ in range(missing))
        if self.is_waiting and outdated:
            self._free_gpus(outdated)

    def _has_outdated_processes(self) -> bool:
        is_left = any(executor.process.is_outdated for executor in self._executors.values())
        # The server of a failed start ends at once, so a remaining one has the previous version.
        return is_left or any(s is not self.forks.current for s in self.forks.servers.values())

    def _free_gpus(self, outdated: list[Executor]) -> None:
        """End one outdated executor for the first new one, unless another is ending already."""
        if len(outdated) < len(self._executors) or self._leaving:
            return
        self._retire_surplus(outdated, len(outdated) - 1)
        if self.previous:
            self.previous.given_up += 1

    def _refill(self, previous: PreviousVersion, missing: int, now: float) -> None:
        """Replace outdated executors that have ended, or timeouts would empty the pool."""
        if previous.gives_way or now < previous.outage.retry_at:
            return

        missing -= previous.given_up + len(self._in_phase(Phase.INTERRUPTED))
        try:
            for _ in range(min(missing, self._most_alive - len(self._executors))):
                if executor := previous.make(next(self._numbers)):
                    executor.process.is_outdated = True
                    self._add(executor, previous.version)
        except (OSError, FlowError) as error:
            self.record_outdated_failure(str(error), now)

    def _place_suspects(self, now: float) -> None:
        """Give each empty executor a group, and no other call."""
        groups = self.suspects.groups
        serving = self.serving_executors()
        for executor in serving:
            if groups and not executor.calls:
                for call in self.suspects.next_group(executor.capacity):
                    executor.take(call, now)
                self.retire(executor)
                self.flush(executor)
        # Only a serving executor can release the GPU that they wait for.
        if groups and self.is_waiting and 0 < len(self.serving_executors()) == len(self._executors):
            self.retire(min(serving, key=lambda executor: len(executor.calls)))

    def retire(self, executor: Executor) -> None:
        """Give the executor no more calls; it stops after its present ones."""
        executor.process.phase = Phase.RETIRING
        self.stop_if_idle(executor)

    def renew(self, executor: Executor, outcome: dict[str, Any], now: float) -> None:
        """Give no more calls to an executor that has run its share; `adjust` starts another."""
        if executor.process.phase is not _READY:
            return
        executor.process.phase = _RETIRING
        self._renewals += 1
        if isinstance(peak := outcome.get("first_call_bytes"), int):
            self._early_renewals.append((now, peak))
        else:
            self._early_renewals.clear()

    def first_call_bytes(self, now: float) -> int:
        """Return the least memory for which executors are renewed after each call; else 0."""
        renewals = self._early_renewals
        if len(renewals) < EARLY_RENEWALS or now - renewals[-1][0] > REPEATS_SHOWN:
            return 0
        return min(peak for _, peak in renewals)

    def stop_if_idle(self, executor: Executor) -> None:
        """Stop a retiring executor if it has no calls left."""
        if executor.process.phase is _RETIRING and not executor.calls:
            executor.process.send(Kind.STOP, {})
            self.flush(executor)

    def replace_all(self, previous: PreviousVersion | None = None) -> None:
        """Have `adjust` start executors with the new setup.

        With `previous`, the last version that has loaded, its executors serve until then.
        """
        self._early_renewals.clear()
        self._renewals = 0
        self._end_outage()

        if previous is None:
            self._end_previous()
        elif self.previous is None:
            previous.version = previous.version or self._version
            self.previous = previous
        if self.previous:
            self.previous.is_cleared = False

        for executor in self._active(is_outdated=False):
            if previous and executor.process.phase is _READY:
                executor.process.is_outdated = True
            else:
                self.retire(executor)
        self._retire_fork_server()

    def _end_previous(self) -> None:
        self.previous = None
        self._retire_surplus(self._active(is_outdated=True), 0)

    def _end_outage(self) -> None:
        self.start_error = ""
        self._outage.end()

    def _retire_fork_server(self) -> None:
        self.forks.retire()
        self._stop_unused_servers()

    def _stop_unused_servers(self) -> None:
        for server in self.forks.unused(self._executors.values()):
            self.retire(server)

    def stop(self) -> None:
        """Retire all executors and start no others; kill those that have not loaded the code."""
        self._is_stopped = True
        self._renewals = 0
        self.previous = None
        is_needed = bool(self.suspects.groups)  # they are among the calls that the worker waits for
        for executor in self.serving_executors():
            if executor.calls or not is_needed:
                self.retire(executor)
        if not is_needed:
            for executor in self._in_phase(Phase.STARTING, Phase.BROKEN):
                executor.process.kill()
                self.remove_dead(executor)
            self._retire_fork_server()

    def choose(self, now: float, ahead: int, packed: int) -> Executor | None:
        """Return the executor with the best rank for the next call, or None."""
        if self.limit and self.is_full:
            return None
        best = None
        best_rank = 0
        is_crowded = len(self._executors) > self.size
        for executor in self.within_size() if is_crowded else self._executors.values():
            rank = executor.rank(now, ahead, packed) if executor.process.phase is _READY else None
            if rank is not None and (best is None or rank < best_rank):
                best = executor
                best_rank = rank
        return best

    def flush(self, executor: Executor) -> None:
        """Write pending frames, and wait for the socket if it accepts no more."""
        process = executor.process
        if (is_full := executor.flush()) != process.is_full:
            process.is_full = is_full
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if is_full else 0)
            self._selector.modify(process.socket, events, (executor, None))

    def kill_late(self, now: float) -> None:
        """Kill the executors that start too slowly, or that the user's code keeps from exiting."""
        self.forks.kill_silent(now)
        for executor in self:
            process = executor.process
            if process.phase is Phase.STARTING and now - process.since > START_LIMIT:
                log.error("executor %d did not start in time", process.number)
                process.kill()
            elif process.phase is Phase.RETIRING and not executor.calls:
                process.free_since = min(process.free_since, now)
                if now - process.free_since > STOP_LIMIT:
                    log.warning("killing executor %d: it did not exit in time", process.number)
                    process.kill()

    def record_loaded(self, server: Executor, head: dict[str, Any]) -> None:
        """Record that a starting executor has become a fork server."""
        del self._executors[server.process.number]
        self.forks.add(server, head)
        self._outage.retry_at = -inf  # the attempt continues with a fork
        self._stop_unused_servers()

    def record_forked(self, server: Executor, head: dict[str, Any]) -> None:
        """Let the executor begin that a server has forked."""
        self.forks.answer(server.process, head)
        for executor in self._in_phase(Phase.STARTING):
            self.flush(executor)

    def record_memory_repeats(self, process: ExecutorProcess, now: float) -> None:
        """Record the calls that run again because an executor has exceeded `memory`."""
        if process.memory.repeated_calls:
            self._memory_repeats.append((now, process.memory.repeated_calls))

    def count_memory_repeats(self, now: float) -> int:
        """Return the number of those calls in the last `REPEATS_SHOWN` seconds."""
        repeats = self._memory_repeats
        while repeats and now - repeats[0][0] > REPEATS_SHOWN:
            repeats.popleft()
        return sum(calls for _, calls in repeats)

    def record_ready(self, process: ExecutorProcess, now: float) -> None:
        """Record that a process has loaded the code."""
        process.phase = Phase.READY
        process.since = now
        self._renewals = max(0, self._renewals - 1)
        if not process.is_outdated:
            self._end_outage()
            self._end_previous()
        elif self.previous:
            self.previous.outage.end()

    def record_failure(self, reason: str, now: float) -> float:
        """Record a failed start; return the seconds until the next attempt."""
        self._retire_fork_server()  # the code may have been repaired by the next attempt
        self.start_error = reason
        self._renewals = 0

        if self.previous:
            self.previous.judge_failure(reason)
        if self.previous and self.previous.gives_way:
            # No error yet: it is that of the release only if the next attempt fails, too.
            log.warning("ending the previous version, which may hold what the new one needs")
            self.start_error = ""
            self._retire_surplus(self._active(is_outdated=True), 0)

        return self._outage.record_failure(now)

    def record_outdated_failure(self, reason: str, now: float) -> None:
        """Record a failed start of the previous version, which does not delay the present one."""
        if self.previous:
            delay = self.previous.outage.record_failure(now)
            log.warning("the previous version cannot start (retry in %.0f s): %s", delay, reason)

    def remove_dead(self, executor: Executor) -> int:
        """Reap an executor that ended; return its exit status."""
        process = executor.process
        for stream in (process.socket, process.stdout, process.stderr):
            if stream in self._selector.get_map():
                self._selector.unregister(stream)
        if self._executors.pop(process.number, None) is None:
            self.forks.remove(executor)
        status = process.close()
        self._stop_unused_servers()
        if not process.release_gpus():
            self._leaving.append(process)
        return status

    def _start(self, now: float) -> bool:
        """Start an executor; return whether there were free GPUs for it."""
        if self.forks.must_wait(self._executors.values()):
            return True
        number = next(self._numbers)
        executor = self.forks.fork(number, now) if self.forks.current else self._make(number)
        if executor is None:
            return False
        self._add(executor, self._version)
        return True

    def _add(self, executor: Executor, version: int) -> None:
        process = executor.process
        process.version = version
        self._executors[process.number] = executor
        self._selector.register(process.socket, selectors.EVENT_READ, (executor, None))
        for name, stream in (("stdout", process.stdout), ("stderr", process.stderr)):
            self._selector.register(stream, selectors.EVENT_READ, (executor, name))
        self.flush(executor)
