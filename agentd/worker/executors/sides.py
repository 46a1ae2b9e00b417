"""The executors of both sides of a rollout, behind the interface of one manager.

A worker uses this in place of its manager only while a canary has executors, so other calls do not
pay for it. The prefetch is that of the stable side, plus what the canary holds.
"""

import selectors
from collections import ChainMap
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import chain

from agentd.execution.identity import Identity
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.commits import Commit
from agentd.worker.executors.batch_manager import BatchManager
from agentd.worker.executors.canary import MAX_WAITING, Canary
from agentd.worker.executors.executor import Executor, ExecutorCallbacks, MakeOutcome
from agentd.worker.executors.pool import Pool
from agentd.worker.intake.admission import Admission
from flowctl.base.clock import Clock
from flowctl.model.calls.messages import Message
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.rollouts import with_code_of

HANG_SECONDS = 10.0
"""Least seconds after which a call of a canary counts as hanging."""
HANG_CALLS = 10
"""The same in mean durations of the calls of the stable side."""


class Sides:
    """The stable side, the present canary, and former ones whose calls still run."""

    def __init__(
        self,
        stable: BatchManager,
        admission: Admission,
        selector: selectors.BaseSelector,
        callbacks: ExecutorCallbacks,
        clock: Clock,
    ) -> None:
        self.stable = stable
        self._admission = admission
        self._selector = selector
        self._callbacks = callbacks
        self._clock = clock
        self._canary: Canary | None = None
        self._former: list[Canary] = []
        self._managers = [stable]
        self.report = "", ""
        """The rollout whose canary is loaded or has failed, and why it has."""

    @property
    def in_use(self) -> BatchManager | Sides:
        """What manages all executors now."""
        return self if len(self._managers) > 1 else self.stable

    @property
    def canary_pools(self) -> list[Pool]:
        """The pools of the present canary and of former ones."""
        return [manager.pool for manager in self._managers[1:]]

    @property
    def canary_tasks(self) -> frozenset[str]:
        """The functions of the sockets that only the canary has, once it has loaded them."""
        canary = self._canary
        return canary.new_tasks if canary and canary.is_loaded else frozenset()

    def assign(self, assignment: Assignment, identity: Identity, generation: int) -> None:
        """Begin or end a canary; `generation` is that of the executors of the stable side.

        A promoted canary keeps its runs until these are replaced, so that no run returns to the
        previous code.
        """
        side = assignment.canary
        spec = assignment.processor.spec
        if (canary := self._canary) and not (side and side.rollout == canary.line.side.rollout):
            is_promoted = with_code_of(spec, canary.line.side.processor.spec) == spec
            if side or not is_promoted or generation >= canary.line.side.processor.generation:
                self._retire(interrupts=not is_promoted)

        if side is None or side.rollout != self.report[0]:
            self.report = "", ""
        if side is None or self.report[1]:
            return

        if self._canary is None:
            self._canary = Canary(
                assignment, identity, self._selector, self._callbacks, self._clock
            )
            self._managers.append(self._canary.executors)
            self._admission.set_canary(self._canary.line)
        self._canary.assign(assignment)

    def _retire(self, *, interrupts: bool) -> None:
        """Give the calls that wait for the canary to the stable side."""
        if canary := self._canary:
            self._canary = None
            self._former.append(canary)
            self._admission.set_canary(None)
            self._callbacks.returned(canary.executors.withdraw_batches())
            if interrupts:
                canary.interrupt_at = self._clock.monotonic() + self._hang_timeout()

    def _hang_timeout(self) -> float:
        return max(HANG_SECONDS, HANG_CALLS * self.stable.pace.mean)

    def stop(self) -> None:
        """Stop the executors of both sides when their calls have ended."""
        self.stable.pool.stop()
        if self._canary and not self._canary.executors.has_batches:
            self._canary.executors.pool.stop()

    def maintain(self, limit: float) -> None:
        """Maintain all pools; end a failed canary, and forget former ones without executors."""
        if canary := self._canary:
            canary.check(self._hang_timeout())
            if canary.is_loaded or canary.failure:
                self.report = canary.line.side.rollout, canary.failure
            if canary.failure:
                self._retire(interrupts=True)
        for former in list(self._former):
            self._wind_down(former)
        for manager in self._managers:
            manager.maintain(limit, [other.pool for other in self._managers])

    def _wind_down(self, former: Canary) -> None:
        executors = former.executors
        if self._clock.monotonic() >= former.interrupt_at:
            executors.cut_short()
        if not executors.has_batches:
            executors.pool.stop()
            if not executors.pool.has_executors():
                executors.close()
                self._former.remove(former)
                self._managers = [other for other in self._managers if other is not executors]

    @property
    def extra(self) -> int:
        """The calls that canaries hold or that wait for a trial, on top of the usual prefetch."""
        held = sum(len(manager.calls()) for manager in self._managers[1:])
        held += len(self._admission.trials.waiting)
        return held + (min(len(self._canary.line.waiting), MAX_WAITING) if self._canary else 0)

    def batch_prefetch(self, socket: str, prefetch: int) -> tuple[int | None, int]:
        """Return the numbers of the stable side, plus the calls that canaries hold."""
        stable_prefetch, batched = self.stable.batch_prefetch(socket, prefetch)
        return stable_prefetch and stable_prefetch + self.extra, batched + self.extra

    # The others are those of `BatchManager`: of the stable side, or of all.

    @property
    def ending(self) -> Mapping[int, MakeOutcome]:
        """The outcomes of cancelled calls that wait for the end of their batch."""
        return ChainMap(*(manager.ending for manager in self._managers))

    def linger(self, ended: Sequence[Commit], waiting: Collection[ActiveCall]) -> float:
        """Return how long outcomes may wait for others."""
        return self.stable.linger(ended, waiting)

    def flush(self) -> bool:
        """Send the calls that were taken; return whether there were any."""
        return sum(manager.flush() for manager in self._managers) > 0

    def handle_events(self, executor: Executor, stream: str | None, events: int) -> None:
        """Handle selector events of an executor; only its manager reacts."""
        for manager in self._managers:
            manager.handle_events(executor, stream, events)

    def supervise(self) -> float:
        """Do the work that cannot wait for the next tick; return when to call this again."""
        return min(manager.supervise() for manager in self._managers)

    def timeout_due(self, limit: float) -> float:
        """Return when the next running call exceeds `limit` seconds."""
        return min(manager.timeout_due(limit) for manager in self._managers)

    def running_calls(self) -> list[ActiveCall]:
        """Return the calls that run now."""
        return self._of_all(BatchManager.running_calls)

    def recorded_calls(self) -> list[ActiveCall]:
        """Return the calls that count as running."""
        return self._of_all(BatchManager.recorded_calls)

    def calls(self) -> list[ActiveCall]:
        """Return the calls that run or are queued in executors."""
        return self._of_all(BatchManager.calls)

    def withdraw_batches(self, *, only_overdue: bool = False) -> list[ActiveCall]:
        """Remove and return the calls of batches that have not started."""
        return self._of_all(lambda manager: manager.withdraw_batches(only_overdue=only_overdue))

    def _of_all(self, calls: Callable[[BatchManager], list[ActiveCall]]) -> list[ActiveCall]:
        return list(chain.from_iterable(map(calls, self._managers)))

    def cancel(self, matches: Callable[[Message], bool]) -> None:
        """Interrupt the running calls that match, and return those that have not started."""
        for manager in self._managers:
            manager.cancel(matches)

    def cut_short(self) -> None:
        """Interrupt all running calls, so that they run again."""
        for manager in self._managers:
            manager.cut_short()

    def close(self) -> None:
        """Kill the remaining executors with all their processes."""
        for manager in self._managers:
            manager.close()
