"""Manages the executors: gives them calls, reads their frames, interrupts those that are late.

Outcomes are passed to `ExecutorCallbacks`; nothing is recorded or acknowledged here.
"""

from __future__ import annotations

import logging
import selectors
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from operator import attrgetter
from typing import Any

from agentd.execution.frames import Frame, Kind
from agentd.execution.launch import reap_orphans
from agentd.runtime.interrupts import CANCEL, DUMP_STACK, GRACE, TIMEOUT
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.interruption import DUMP_SECONDS, Interruption
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.batches import Commit
from agentd.worker.executors.ended_calls import EndedCalls
from agentd.worker.executors.executors import Executor, Phase
from agentd.worker.executors.outcomes import (
    cancelled,
    crashed,
    cut_short,
    done,
    handle_frame,
    log_idle_output,
    take_output,
    timed_out,
    too_many_outputs,
)
from agentd.worker.executors.pool import Pool
from agentd.worker.intake.prefetch import LONG, MeanDuration, ahead, linger, packed, steady, window
from flowctl.clock import Clock
from flowctl.errors import FlowError, Malformed
from flowctl.model.calls.messages import Message

log = logging.getLogger(__name__)

RECALL_AFTER = 0.05
"""Seconds that a call may run before the calls queued behind it are recalled."""
_DONE = Kind.DONE  # to look up a member takes as long as a call of a function
_is_awaited, _sends = attrgetter("item.is_awaited"), attrgetter("finished.outgoing")


@dataclass(frozen=True, slots=True)
class ExecutorCallbacks:
    """How the manager reports to the worker."""

    ended: Callable[[Sequence[tuple[ActiveCall, CallEnd]]], None]
    """These calls ended, whatever their outcome."""
    returned: Callable[[Sequence[ActiveCall]], None]
    """These calls were given to an executor that ended before it started them."""
    ready: Callable[[dict[str, Any]], None]
    """An executor has loaded the user's code; the head of its READY frame."""
    broken: Callable[[str], None]
    """Executors cannot start, with the reason."""


class ExecutorManager:
    """Owns the pool; used only in the worker's thread."""

    def __init__(
        self,
        selector: selectors.BaseSelector,
        make: Callable[[int, float], Executor | None],
        callbacks: ExecutorCallbacks,
        clock: Clock,
    ) -> None:
        self.pool = Pool(selector, make)
        self.set_pace(MeanDuration())
        self._selector = selector
        self._callbacks = callbacks
        self._clock = clock
        self._window = 0
        self._ended = EndedCalls()

    def set_pace(self, pace: MeanDuration) -> None:
        """Set the duration of calls, which decides how many an executor is given."""
        self.pace, self._ahead, self._packed = pace, ahead(pace), packed(pace)

    def take(self, item: ActiveCall) -> Executor | None:
        """Give the call to an executor and return it; None if none may take another."""
        now = self._clock.monotonic()
        executor = self.pool.choose(self._ahead, now, self._packed)
        if executor is None:
            return None
        item.mask = executor.mask
        executor.calls.append(item)
        if len(executor.calls) == 1:
            item.started, item.started_at = now, self._clock.now()
        executor.send_call(item)
        return executor

    def running(self) -> list[ActiveCall]:
        """Return the calls that run now."""
        return [executor.calls[0] for executor in self.pool.working()]

    def is_stuck(self) -> bool:
        """Return whether every executor that may have calls is in a long call."""
        return self._are_stuck(self.pool.within_size())

    def _are_stuck(self, serving: Sequence[Executor]) -> bool:
        late = self._clock.monotonic() - LONG
        for executor in serving:
            if not executor.calls or executor.calls[0].started >= late:
                return False
        return bool(serving)

    def window(self) -> int:
        """Return how many deliveries to hold for the executors, including running calls."""
        serving = self.pool.within_size()
        wanted = window(self.pace, len(serving), stuck=self._are_stuck(serving))
        are_short = wanted > 2 * len(serving)  # for longer calls, each delivery matters
        self._window = steady(self._window, wanted) if are_short else wanted
        return self._window

    def linger(self, ended: Sequence[Commit], ready: Collection[ActiveCall]) -> float:
        """Return how long outcomes may wait for others: 0 if an executor is idle."""
        if any(map(_is_awaited, ended)):
            return 0.0
        serving = self.pool.serving()
        idle = sum(not executor.calls for executor in serving)
        # Packed calls leave executors idle on purpose.
        is_idle = (idle == len(serving) and not ready) if self._packed else idle > len(ready)
        most = 0.0 if is_idle else linger(self.pace, len(serving), sends=any(map(_sends, ended)))
        return max(0.0, most - self._ended.waited)

    def handle_events(self, executor: Executor, stream: str | None, events: int) -> None:
        """Handle selector events of an executor: its socket, or an output pipe."""
        if executor not in self.pool:  # an earlier event of the same turn removed it
            return
        if stream is not None:
            self._drain(executor, stream)
            return
        if events & selectors.EVENT_WRITE:
            self.pool.flush(executor)
        if events & selectors.EVENT_READ:
            self._read_frames(executor)

    def recall(self) -> float:
        """Do the work that cannot wait for the next tick; return when to call this again.

        Collected outcomes are reported, calls queued behind a long one are recalled, and executors
        over their memory limit are killed.
        """
        now, busy = self._clock.monotonic(), self.pool.working()
        if now >= self._ended.due:
            self._report_ended(now)
        if not busy:
            return self._ended.due
        return min(self._recall_waiting(busy, now), self._limit_memory(busy, now), self._ended.due)

    def _limit_memory(self, busy: Sequence[Executor], now: float) -> float:
        due = inf
        for executor in busy:
            if not executor.memory.limit or not executor.calls:
                continue
            call = executor.calls[0]
            if now >= executor.memory.due and executor.memory.is_over(now, call):
                self._abort(executor, executor.memory.outcome(call, self._clock))
            else:
                due = min(due, executor.memory.due)
        return due

    def _recall_waiting(self, busy: Sequence[Executor], now: float) -> float:
        due = inf
        for executor in busy:
            if len(executor.calls) < 2:
                continue
            late = max(executor.calls[0].started, executor.recalled) + RECALL_AFTER
            if now >= late:
                executor.recalled = now
                if items := executor.recall():
                    self._callbacks.returned(items)
                    late = now  # the others may go to another executor at once
                else:
                    late = now + RECALL_AFTER
            due = min(due, late)
        return due

    def maintain(self, limit: float) -> None:
        """End late calls and executors, adjust the pool and reap orphaned processes."""
        self.end_late(limit)
        self._replace_oversized()
        self._adjust_pool()
        reap_orphans({executor.pid for executor in self.pool})

    def end_late(self, limit: float) -> None:
        """Time out calls that run longer than `limit` seconds (0: no limit), and stuck starts."""
        now = self._clock.monotonic()
        for executor in self.pool:
            if executor.interruption:
                self._end_grace(executor, executor.interruption, now)
            elif limit and executor.calls and now >= executor.calls[0].started + limit:
                self._interrupt(executor, TIMEOUT, partial(timed_out, limit=limit))
        for executor in self.pool.late(now):
            log.error("executor %d did not start in time", executor.number)
            executor.kill()
        for executor in self.pool.lingering(now):
            log.warning("killing executor %d: it did not exit in time", executor.number)
            executor.kill()

    def timeout_due(self, limit: float) -> float:
        """Return when the next running call exceeds `limit` seconds."""
        starts = (e.calls[0].started for e in self.pool.working() if not e.interruption)
        return min(starts, default=inf) + limit

    def _interrupt(self, executor: Executor, number: int, outcome: Callable[..., CallEnd]) -> None:
        """Raise an exception in the running call; `outcome` is reported when its executor has ended."""
        if executor.interruption:
            return
        if behind := executor.recall():
            self._callbacks.returned(behind)
        if len(executor.calls) > 1:  # the next call has started, so the outcome is on its way
            return
        make_outcome = partial(outcome, executor.calls[0], clock=self._clock)
        executor.interruption = Interruption(make_outcome, self._clock.monotonic() + GRACE)
        executor.phase = Phase.INTERRUPTED
        executor.send_signal(number)
        # The exception may leave the code in any state, so the executor runs no other call.
        executor.send(Kind.STOP, {})
        self.pool.flush(executor)

    def _end_grace(self, executor: Executor, interruption: Interruption, now: float) -> None:
        """Kill an interrupted executor that has not ended in time."""
        if now < interruption.deadline:
            return
        if interruption.traceback or interruption.is_dump_requested:
            log.warning("killing executor %d: its interrupted call did not end", executor.number)
            executor.kill()
        else:
            interruption.is_dump_requested, interruption.deadline = True, now + DUMP_SECONDS
            executor.send_signal(DUMP_STACK)

    def _replace_oversized(self) -> None:
        """Kill idle executors that exceed their memory limit."""
        for executor in self.pool:
            if executor.calls or not executor.memory.is_over(self._clock.monotonic()):
                continue
            if executor.phase is Phase.STARTING:
                self._reject_oversized(executor)
            elif executor.serves:
                log.warning("replacing executor %d: %s", executor.number, executor.memory.reason())
                executor.phase = Phase.RETIRING
                executor.kill()

    def _reject_oversized(self, executor: Executor) -> None:
        """Kill an executor whose loaded code leaves no memory for a call."""
        executor.phase = Phase.BROKEN
        executor.kill()
        self._report_start_failure(f"the code cannot be loaded: {executor.memory.reason()}")

    def cancel(self, matches: Callable[[Message], bool]) -> None:
        """Cancel the running calls that match, and recall those that wait behind others."""
        for executor in self.pool:
            if executor.calls and matches(executor.calls[0].message):
                self._interrupt(executor, CANCEL, cancelled)
            elif any(matches(item.message) for item in executor.calls):
                self._callbacks.returned(executor.recall())

    def cut_short(self) -> None:
        """Interrupt all running calls, so that they run again."""
        for executor in self.pool.working():
            self._interrupt(executor, CANCEL, cut_short)

    def close(self) -> None:
        """Kill the remaining executors with all their processes."""
        self._report_ended(self._clock.monotonic())
        for executor in self.pool:
            executor.kill()
            _, left = self.pool.remove_dead(executor)
            if left and executor.interruption:
                self._callbacks.ended([(left[0], executor.interruption.outcome())])

    def _read_frames(self, executor: Executor) -> None:
        try:
            frames = executor.receive()
        except Malformed as error:
            log.error("executor %d: %s", executor.number, error)
            executor.kill()
            frames = None
        if frames is None:
            self._on_exit(executor)
            return
        ended: list[tuple[ActiveCall, CallEnd]] = []
        # Text from the output pipes is assigned to the call before the first frame: it has no call id.
        for stream in executor.readable_streams():
            self._drain(executor, stream)
        calls, clock = executor.calls, self._clock
        for frame in frames:
            if frame.kind is _DONE and calls and not executor.interruption:
                ended.append(self._finish(executor, done(calls[0], frame, clock)))
            else:
                self._handle_frame(executor, frame, ended)
        if ended:
            now = clock.monotonic()
            if not self._ended.add(ended, now) or not calls:
                self._report_ended(now)

    def _report_ended(self, now: float) -> None:
        self.set_pace(self.pace)
        self._ended.give(self._callbacks.ended, now)

    def _handle_frame(
        self, executor: Executor, frame: Frame, ended: list[tuple[ActiveCall, CallEnd]]
    ) -> None:
        if frame.kind in (Kind.READY, Kind.BROKEN) and executor.phase is not Phase.STARTING:
            pass  # retired while it started: its result would count as that of newer code
        elif frame.kind is Kind.READY and executor.memory.is_over(self._clock.monotonic()):
            self._reject_oversized(executor)
        elif frame.kind is Kind.READY:
            executor.memory.mark_loaded()
            executor.reads_short_calls = bool(frame.head.get("short_calls"))
            self.pool.succeeded(executor, self._clock.monotonic())
            self._callbacks.ready(frame.head)
        elif frame.kind is Kind.BROKEN:
            executor.phase = Phase.BROKEN
            self._report_start_failure(executor.mask.hide(_reason(frame.head)))
        elif frame.kind is Kind.OUTPUT and not (frame.head.get("id") and executor.calls):
            stream, text = str(frame.head.get("stream")), frame.body.decode(errors="replace")
            log_idle_output(stream, executor.idle_output(stream).feed(text))
        elif executor.calls:
            self._handle_call_frame(executor, frame, ended)

    def _handle_call_frame(
        self, executor: Executor, frame: Frame, ended: list[tuple[ActiveCall, CallEnd]]
    ) -> None:
        if executor.interruption and frame.kind is Kind.INTERRUPTED:
            executor.interruption.traceback = executor.mask.hide(str(frame.head["traceback"]))
        elif executor.interruption and frame.kind in (Kind.DONE, Kind.FAILED):
            pass  # also a function that caught the exception has failed
        elif outcome := handle_frame(executor.calls[0], frame, self._clock):
            if frame.head.get("exits"):
                self._replace_spent(executor)
            ended.append(self._finish(executor, outcome))
        elif outcome := too_many_outputs(executor.calls[0], self._clock):
            self._abort(executor, outcome)

    def _replace_spent(self, executor: Executor) -> None:
        """Retire an executor that exits after its running call, and return the calls behind that."""
        log.warning("replacing executor %d: tasks of a failed call did not end", executor.number)
        executor.phase = Phase.RETIRING
        if behind := executor.recall():
            self._callbacks.returned(behind)

    def _finish(self, executor: Executor, outcome: CallEnd) -> tuple[ActiveCall, CallEnd]:
        item = executor.calls.popleft()
        self.pace.observe(outcome.duration)
        if executor.calls:
            following = executor.calls[0]
            following.started, following.started_at = self._clock.monotonic(), outcome.finished_at
        else:
            self.pool.stop_if_idle(executor)
        return item, outcome

    def _abort(self, executor: Executor, outcome: CallEnd) -> None:
        """End the running call by killing its executor; calls behind it have not started."""
        item = executor.calls.popleft()
        behind = list(executor.calls)
        executor.calls.clear()
        executor.phase, executor.interruption = Phase.BROKEN, None
        executor.kill()
        if behind:
            self._callbacks.returned(behind)
        self._callbacks.ended([(item, outcome)])

    def _on_exit(self, executor: Executor) -> None:
        for stream in executor.readable_streams():
            self._drain(executor, stream)
        for stream in ("stdout", "stderr"):
            log_idle_output(stream, executor.idle_output(stream).finish())
        was, call = executor.phase, next(iter(executor.calls), None)
        is_oversized = executor.memory.was_enforced(call)
        status, left = self.pool.remove_dead(executor)
        if left and executor.interruption:
            self._callbacks.ended([(left[0], executor.interruption.outcome())])
        elif left:
            log.warning("executor %d ended with %d in a call", executor.number, status)
            outcome = (
                executor.memory.outcome(left[0], self._clock)
                if is_oversized
                else crashed(left[0], status, self._clock)
            )
            if left[1:]:
                self._callbacks.returned(left[1:])
            self._callbacks.ended([(left[0], outcome)])
        elif was is Phase.STARTING:
            self._report_start_failure(
                f"the code cannot be loaded: {executor.memory.reason()}"
                if is_oversized
                else f"the executor ended with {status} before it was ready"
            )
        self._adjust_pool()

    def _adjust_pool(self) -> None:
        """Start or retire executors; a failed start does not affect the others."""
        try:
            self.pool.adjust(self._clock.monotonic())
        except OSError as error:
            if self.pool.serving():
                delay = self.pool.failed(self._clock.monotonic())
                log.warning("cannot start an executor (retry in %.0f s): %s", delay, error)
            else:
                self._report_start_failure(f"cannot start an executor: {error}")
        except FlowError as error:
            self._report_start_failure(f"{error.message}; {error.remedy}")

    def _report_start_failure(self, reason: str) -> None:
        delay = self.pool.failed(self._clock.monotonic())
        log.error("executors cannot start (retry in %.0f s): %s", delay, reason)
        self._callbacks.broken(reason)

    def _drain(self, executor: Executor, stream: str) -> None:
        number = executor.stdout if stream == "stdout" else executor.stderr
        if number not in self._selector.get_map():
            return
        text = executor.drain(number)
        if text is None:
            self._selector.unregister(number)
        elif text and executor.calls:
            take_output(executor.calls[0], stream, text)
        elif text:
            log_idle_output(stream, executor.idle_output(stream).feed(text))


def _reason(head: dict[str, Any]) -> str:
    trace = str(head.get("traceback") or "").strip()
    return f"{head.get('type')}: {head.get('message')}" + (f"\n{trace}" if trace else "")
