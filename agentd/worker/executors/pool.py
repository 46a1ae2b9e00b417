"""The pool of executors: starts the desired number, replaces dead ones and retires surplus ones."""

from __future__ import annotations

import selectors
from collections.abc import Callable, Iterator
from itertools import count

from agentd.execution.frames import Kind
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.executors.executors import Executor, Phase
from agentd.worker.intake.prefetch import AHEAD_SECONDS
from flowctl.system.backoff import Backoff

START_LIMIT = 60.0
"""Seconds that loading the code may take."""
STOP_LIMIT = 30.0
"""Seconds that an idle executor may take to exit."""
_BACKOFF = Backoff(1.0, 300.0)
"""First and longest delay, in seconds, after a failed start."""


class Pool:
    """Starts, watches and stops executors; does not distribute calls."""

    def __init__(
        self, selector: selectors.BaseSelector, make: Callable[[int, float], Executor | None]
    ) -> None:
        self._selector = selector
        self._make = make
        self._numbers = count(1)
        self._executors: dict[int, Executor] = {}
        self.size = 0
        self.failures = 0
        """Number of consecutive failed starts."""
        self._not_before = 0.0
        self._leaving: list[Executor] = []
        """Ended executors that left processes, which may still use their GPUs."""
        self.is_waiting = False
        """Whether an executor cannot start because its GPUs are still in use."""
        self._is_stopped = False

    def __iter__(self) -> Iterator[Executor]:
        """Iterate over the living executors."""
        return iter(list(self._executors.values()))

    def __contains__(self, executor: Executor) -> bool:
        """Return whether an executor was not removed yet."""
        return executor.number in self._executors

    def has_executors(self) -> bool:
        """Return whether any executor is alive."""
        return bool(self._executors)

    def serving(self) -> list[Executor]:
        """Return the executors that accept calls."""
        return [e for e in self._executors.values() if e.phase is Phase.READY]

    def within_size(self) -> list[Executor]:
        """Return the executors that may have calls now.

        A retiring one keeps its place until its call ends, so that the concurrency is not exceeded.
        """
        serving = self.serving()
        if len(serving) == len(self._executors):
            return serving
        retiring = [e for e in self.working() if e.phase is Phase.RETIRING]
        serving.sort(key=lambda e: not e.calls)
        return retiring + serving[: max(0, self.size - len(retiring))]

    @property
    def is_idle(self) -> bool:
        """Whether all desired executors serve and none has a call."""
        return len(self._executors) == self.size and all(e.serves and not e.calls for e in self)

    def working(self) -> list[Executor]:
        """Return the executors with a call."""
        return [executor for executor in self._executors.values() if executor.calls]

    def adjust(self, now: float) -> None:
        """Start missing executors and retire surplus ones."""
        if self._is_stopped:
            return
        current = [e for e in self if e.phase in (Phase.STARTING, Phase.READY)]
        surplus = max(0, len(current) - self.size)
        for executor in sorted(current, key=lambda e: len(e.calls))[:surplus]:
            self.retire(executor)
        if now < self._not_before:
            return
        self._leaving = [executor for executor in self._leaving if not executor.release_gpus()]
        # After a failure start one first: a broken import must not cause many failing starts.
        # The next call must not run beside one that still cleans up.
        missing = self.size - len(current) - sum(e.phase is Phase.INTERRUPTED for e in self)
        count = min(missing, 1) if self.failures else missing
        self.is_waiting = not all(self._start(now) for _ in range(count))

    def retire(self, executor: Executor) -> None:
        """Give the executor no more calls; it stops after its present ones."""
        executor.phase = Phase.RETIRING
        self.stop_if_idle(executor)

    def stop_if_idle(self, executor: Executor) -> None:
        """Stop a retiring executor if it has no calls left."""
        if executor.phase is Phase.RETIRING and not executor.calls:
            executor.send(Kind.STOP, {})
            self.flush(executor)

    def replace_all(self) -> None:
        """Retire all executors; `adjust` starts others with the new setup."""
        self.failures, self._not_before = 0, 0.0
        for executor in self:
            if executor.phase in (Phase.STARTING, Phase.READY):
                self.retire(executor)

    def stop(self) -> None:
        """Retire all executors and start no others; those that have not loaded the code are killed."""
        self._is_stopped = True
        for executor in self:
            if executor.phase is Phase.READY:
                self.retire(executor)
            elif executor.phase in (Phase.STARTING, Phase.BROKEN):
                executor.kill()
                self.remove_dead(executor)

    def choose(self, ahead: int, now: float, packed: int) -> Executor | None:
        """Return the least loaded executor that may receive another call, or None.

        Nothing is queued behind a call that has been running for a while, since its duration is
        unknown. Up to `packed` calls are so short that the next one goes to an executor that has
        some already: waking another process would cost more.
        """
        best, is_crowded = None, len(self._executors) > self.size
        for executor in self.within_size() if is_crowded else self._executors.values():
            calls = executor.calls
            if calls and (len(calls) >= ahead or now - calls[0].started >= AHEAD_SECONDS):
                continue
            if executor.phase is Phase.READY and (
                best is None or _rank(len(calls), packed) < _rank(len(best.calls), packed)
            ):
                best = executor
        return best

    def flush(self, executor: Executor) -> None:
        """Write pending frames, and wait for the socket if it accepts no more."""
        if (is_full := executor.flush()) != executor.is_full:
            executor.is_full = is_full
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if is_full else 0)
            self._selector.modify(executor.socket, events, (executor, None))

    def late(self, now: float) -> list[Executor]:
        """Return the executors that have been starting for too long."""
        return [e for e in self if e.phase is Phase.STARTING and now - e.since > START_LIMIT]

    def lingering(self, now: float) -> list[Executor]:
        """Return the executors that were stopped but do not exit, held by the user's code."""
        free = [e for e in self if e.phase is Phase.RETIRING and not e.calls]
        for executor in free:
            executor.free_since = min(executor.free_since, now)
        return [e for e in free if now - e.free_since > STOP_LIMIT]

    def succeeded(self, executor: Executor, now: float) -> None:
        """Record that an executor is ready."""
        if executor.phase is Phase.STARTING:
            executor.phase, executor.since = Phase.READY, now
        self.failures, self._not_before = 0, 0.0

    def failed(self, now: float) -> float:
        """Record a failed start; return the seconds until the next attempt."""
        self.failures += 1
        delay = _BACKOFF.delay(self.failures)
        self._not_before = now + delay
        return delay

    def remove_dead(self, executor: Executor) -> tuple[int, list[ActiveCall]]:
        """Reap an executor that ended; return its exit status and its remaining calls."""
        for stream in (executor.socket, executor.stdout, executor.stderr):
            if stream in self._selector.get_map():
                self._selector.unregister(stream)
        del self._executors[executor.number]
        status = executor.close()
        if not executor.release_gpus():
            self._leaving.append(executor)
        return status, list(executor.calls)

    def _start(self, now: float) -> bool:
        """Start an executor; return whether there were free GPUs for it."""
        executor = self._make(next(self._numbers), now)
        if executor is None:
            return False
        self._executors[executor.number] = executor
        self._selector.register(executor.socket, selectors.EVENT_READ, (executor, None))
        for name, stream in (("stdout", executor.stdout), ("stderr", executor.stderr)):
            self._selector.register(stream, selectors.EVENT_READ, (executor, name))
        self.flush(executor)
        return True


def _rank(calls: int, packed: int) -> int:
    """Return the sort key of an executor with so many calls: least first, but packed ones before."""
    return -calls if calls < packed else calls
