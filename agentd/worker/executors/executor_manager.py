"""Manages the executors of any kind: distributes calls, reads frames, replaces processes that fail.

Outcomes are passed to `ExecutorCallbacks`; nothing is recorded or acknowledged here.

From the mean duration of calls (`pace`), `intake/pace.py` derives the calls per executor (`ahead`),
the calls that one executor gets before the next is used (`packed`), and how long outcomes wait to
share a commit (`linger`). `pool.limit` is 0 unless executors run many calls at once.
After the crash of such an executor, the calls wait in `pool.suspects` to run again.
"""

import logging
import selectors
from collections.abc import Callable, Collection, Sequence
from functools import partial
from math import inf
from operator import attrgetter
from typing import Any

from agentd.execution.frames import Frame, Kind
from agentd.execution.launch import reap_orphans
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.commits import Commit
from agentd.worker.commit.requests import request_of
from agentd.worker.executors.executor import EndedCall, Executor, ExecutorCallbacks, MakeOutcome
from agentd.worker.executors.many_calls import ConcurrentExecutor
from agentd.worker.executors.outcomes import cut_short, from_cancellation
from agentd.worker.executors.pool import START_LIMIT, Pool
from agentd.worker.executors.process import ExecutorProcess, Phase
from agentd.worker.executors.usage_meter import UsageMeter
from agentd.worker.intake.pace import (
    AHEAD_SECONDS,
    MeanDuration,
    RecentEnds,
    ahead,
    is_packed,
    linger,
)
from flowctl.base.clock import Clock
from flowctl.errors import FlowError, Malformed
from flowctl.model.calls.messages import Message

log = logging.getLogger(__name__)

_LOADING = frozenset({Kind.READY, Kind.BROKEN, Kind.LOADED, Kind.FORKED})
"""The frames that report whether the code was loaded, or an executor was forked."""
_FOR_MANAGER = _LOADING | {Kind.REQUEST, Kind.USAGE}
_FAILED = Kind.FAILED
_is_awaited = attrgetter("call.is_awaited")
_sends = attrgetter("finished.outgoing")
MAX_COLLECTED = 16
COLLECT_SECONDS = 0.03
"""Maximum seconds that an outcome is kept in `EndedCalls`."""

Ended = Sequence[tuple[ActiveCall, CallEnd]]


class ExecutorManager:
    """Owns the pool; used by one thread at a time."""

    def __init__(
        self,
        selector: selectors.BaseSelector,
        make: Callable[[int], Executor | None],
        callbacks: ExecutorCallbacks,
        clock: Clock,
    ) -> None:
        self.pool = Pool(selector, make)
        self.set_pace(MeanDuration())
        self.recent = RecentEnds()
        self._selector = selector
        self._callbacks = callbacks
        self._clock = clock
        self._ended = EndedCalls()
        self._unflushed: set[Executor] = set()
        self._meters: dict[Executor, UsageMeter] = {}
        """Those of the executors that have loaded the code."""

    def set_pace(self, pace: MeanDuration) -> None:
        """Set the duration of calls, which decides how many an executor is given."""
        self.pace = pace
        self._ahead = ahead(pace)
        self._packed = self._ahead if is_packed(pace) else 0

    def has_loaded(self) -> bool:
        """Return whether an executor has loaded the code and accepts calls."""
        return bool(self.pool.serving_executors())

    def has_room(self) -> bool:
        """Return whether a further call would start at once."""
        return not self.pool.is_full and any(
            len(executor.calls) < executor.capacity and executor.process.phase is Phase.READY
            for executor in self.pool.within_size()
        )

    def take(self, call: ActiveCall) -> bool:
        """Give a call to an executor; return False if none takes another. `flush` sends it."""
        now = self._clock.monotonic()
        # Behind another call, it could start unnoticed while the executor is being killed.
        ahead = 1 if call.starts_once else self._ahead
        executor = self.pool.choose(now, ahead, self._packed)
        if executor is None:
            return False
        if call.stream and self._callbacks.yielded:
            call.stream.announce = partial(self._callbacks.yielded, call)
            call.stream.send_credit = partial(self._send_credit, call)
        if self.pool.limit and self.pool.suspects.separate(call):
            return True
        executor.take(call, now)
        self._unflushed.add(executor)
        return True

    def _send_credit(self, call: ActiveCall) -> None:
        for executor in self.pool.busy_executors():
            if id(call) in map(id, executor.calls):
                executor.process.send(Kind.CREDIT, {"id": call.message.id})
                self.pool.flush(executor)

    def flush(self) -> bool:
        """Send the calls that were taken; return whether there were any."""
        has_calls = bool(self._unflushed)
        while self._unflushed:
            self.pool.flush(self._unflushed.pop())
        return has_calls

    def running_calls(self) -> list[ActiveCall]:
        """Return the calls that run now."""
        return [
            call for executor in self.pool.busy_executors() for call in executor.running_calls()
        ]

    def calls(self) -> list[ActiveCall]:
        """Return the calls that run, are queued in executors, or will run again after a crash."""
        held = [call for executor in self.pool.busy_executors() for call in executor.calls]
        return [*held, *self.pool.suspects]

    def slots(self) -> int:
        """Return how many calls the executors run at once."""
        if self.pool.limit:
            return self.pool.limit if self.pool.has_executors() else 0
        return len(self.pool.within_size())

    def linger(self, ended: Sequence[Commit], waiting: Collection[ActiveCall]) -> float:
        """Return how long outcomes may wait for others: 0 if an executor is idle."""
        if any(map(_is_awaited, ended)):
            return 0.0
        capacity = free = 0
        for executor in self.pool.serving_executors():
            capacity += executor.capacity
            free += max(0, executor.capacity - len(executor.calls))
        # Packed calls leave executors idle on purpose.
        is_idle = (free == capacity and not waiting) if self._packed else free > len(waiting)
        most = 0.0 if is_idle else linger(self.pace, capacity, sends=any(map(_sends, ended)))
        return max(0.0, most - self._ended.waited)

    def handle_events(self, executor: Executor, stream: str | None, events: int) -> None:
        """Handle selector events of an executor: its socket, or an output pipe."""
        if executor not in self.pool:  # an earlier event of the same select removed it
            return
        if stream is not None:
            self._drain(executor, stream)
            return
        if events & selectors.EVENT_WRITE:
            self.pool.flush(executor)
        if events & selectors.EVENT_READ:
            self._read_frames(executor)

    def supervise(self) -> float:
        """Do the work that cannot wait for the next tick; return when to call this again."""
        now = self._clock.monotonic()
        due = inf
        if now >= self._ended.due:
            self._report_ended(now)
        for executor in self.pool.busy_executors():
            due = min(due, executor.supervise(now))
        return min(due, self._ended.due)

    def maintain(self, limit: float, pools: Sequence[Pool] = ()) -> None:
        """End late calls and executors, adjust the pool, and reap processes outside `pools`."""
        self.end_late(limit)
        self._replace_oversized()
        for meter in self._meters.values():
            meter.sample_if_due(self._clock.monotonic())
        self._adjust_pool()
        reap_orphans({executor.process.pid for pool in (self.pool, *pools) for executor in pool})

    def end_late(self, limit: float) -> None:
        """Time out calls that run longer than `limit` seconds (0: no limit), and stuck starts."""
        now = self._clock.monotonic()
        for executor in self.pool.busy_executors():
            executor.end_late(now, limit)
            self.pool.stop_if_idle(executor)
            self.pool.flush(executor)
        self.pool.kill_late(now)

    def timeout_due(self, limit: float) -> float:
        """Return when the next running call exceeds `limit` seconds."""
        return min(
            (executor.timeout_due(limit) for executor in self.pool.busy_executors()), default=inf
        )

    def cancel(
        self, matches: Callable[[Message], bool], outcome: MakeOutcome = from_cancellation
    ) -> None:
        """Interrupt the running calls that match; hand back to the worker those not yet started."""
        for executor in self.pool.busy_executors():
            executor.cancel(matches, outcome)
            self.pool.flush(executor)
        self._end_suspects(matches, outcome)

    def _end_suspects(self, matches: Callable[[Message], bool], outcome: MakeOutcome) -> None:
        if calls := self.pool.suspects.withdraw(matches):
            for call in calls:
                call.move(CallState.ENDED)
            self._callbacks.ended([(call, outcome(call, self._clock)) for call in calls])

    def cut_short(self) -> None:
        """Interrupt all running calls, so that they run again."""
        self.cancel(lambda _message: True, cut_short)

    def close(self) -> None:
        """Kill the remaining executors with all their processes."""
        self._report_ended(self._clock.monotonic())
        self.pool.forks.retire()
        for executor in self.pool:
            executor.process.kill()
            self._end_meter(executor)
            self.pool.remove_dead(executor)
            executor.abandon()

    def _read_frames(self, executor: Executor) -> None:
        process = executor.process
        try:
            frames = process.receive()
        except Malformed as error:
            log.error("executor %d: %s", process.number, error)
            process.kill()
            frames = None

        # First, so that text from the pipes is assigned to the calls that these frames end.
        for stream in process.readable_streams():
            self._drain(executor, stream)

        if frames is None:
            self._on_exit(executor)
            return

        is_spent = False
        for frame in frames:
            if "is_last" in frame.head:  # first: the calls that it returns must go to others
                self.pool.renew(executor, frame.head, self._clock.monotonic())
                is_spent = True

        self._handle_frames(executor, frames)
        if is_spent:
            self._adjust_pool()

    def _handle_frames(self, executor: Executor, frames: Sequence[Frame]) -> None:
        ended: list[EndedCall] = []
        for frame in frames:
            if frame.kind in _FOR_MANAGER:
                self._handle_own_frame(executor, frame)
            elif frame.kind is _FAILED and self._repeat_bystander(executor, frame):
                pass
            elif ended_call := executor.handle_frame(frame):
                self.pace.observe(ended_call[1].duration)
                ended.append(ended_call)
            elif frame.kind is Kind.INTERRUPTED:  # a stuck thread retires it, also without calls
                self.pool.stop_if_idle(executor)

        if ended:
            self._note_ended(executor, ended)

    def _note_ended(self, executor: Executor, ended: list[EndedCall]) -> None:
        self.pool.stop_if_idle(executor)

        now = self._clock.monotonic()
        if meter := self._meters.get(executor):
            meter.add_ended(ended, now)
        self.recent.add([outcome.duration for _, outcome in ended], now)
        if not self._ended.add(ended, now) or not executor.calls:
            self._report_ended(now)

    def _handle_own_frame(self, executor: Executor, frame: Frame) -> None:
        if frame.kind in _LOADING:
            self._on_loaded(executor, frame)
        elif frame.kind is Kind.REQUEST:
            self._on_request(executor, frame.head)
        elif meter := self._meters.get(executor):
            meter.add_report(frame.head)

    def _begin_meter(self, executor: Executor) -> None:
        meter = UsageMeter(executor, self._callbacks.usages, self._clock.monotonic())
        self._meters[executor] = meter
        executor.process.before_kill = lambda: meter.sample_last(self._clock.monotonic())

    def _end_meter(self, executor: Executor) -> None:
        """Count the rest of an executor that has ended, and was not reaped yet."""
        executor.process.before_kill = None
        if meter := self._meters.pop(executor, None):
            meter.sample_last(self._clock.monotonic(), executor.process.memory.enforced_limit())
            self._callbacks.usages.forget(meter)

    def _repeat_bystander(self, executor: Executor, frame: Frame) -> bool:
        """Run a failed call again if the interruption of another may be the cause."""
        if not isinstance(executor, ConcurrentExecutor):
            return False

        call = executor.withdraw_bystander(frame)
        if call is None:
            return False

        self.pool.suspects.add(call)
        self.pool.stop_if_idle(executor)
        self._adjust_pool()
        return True

    def _on_request(self, executor: Executor, head: dict[str, Any]) -> None:
        def answer(response: dict[str, object]) -> None:
            if "number" not in head:
                if "error" in response:
                    log.warning("call %s: %s", head.get("id"), response["error"])
            elif executor in self.pool:
                executor.process.send(Kind.CREDIT, {"number": head["number"], **response})
                self.pool.flush(executor)

        calls = [call for call in executor.running_calls() if call.message.id == head.get("id")]
        if self._callbacks.requested:
            running = next(iter(calls), None)
            kind = str(head.get("kind"))
            self._callbacks.requested(request_of(running, kind, head.get("head"), answer))
        else:
            answer({"error": "this executor cannot reach the cluster"})

    def _report_ended(self, now: float) -> None:
        self.set_pace(self.pace)
        self._ended.give(self._callbacks.ended, now)

    def _on_loaded(self, executor: Executor, frame: Frame) -> None:
        process = executor.process
        if frame.kind is Kind.FORKED:
            self.pool.record_forked(executor, frame.head)
            self._adjust_pool()
        elif process.phase is not Phase.STARTING:
            pass  # retired while it started: its result would count as that of newer code
        elif frame.kind is Kind.BROKEN:
            process.phase = Phase.BROKEN
            self._on_start_failure(process, process.mask.hide(_reason(frame.head)))
        elif process.memory.is_over(self._clock.monotonic()):
            self._reject_oversized(process)
        elif frame.kind is Kind.LOADED:
            self.pool.record_loaded(executor, frame.head)
            self._adjust_pool()
        else:
            self._on_ready(executor, frame.head)

    def _on_ready(self, executor: Executor, head: dict[str, Any]) -> None:
        process = executor.process
        process.memory.mark_loaded()
        self.pool.record_ready(process, self._clock.monotonic())
        self._begin_meter(executor)
        if not process.is_outdated:
            self.pool.forks.record_ready(process, head)
            self._callbacks.ready(head)

    def _replace_oversized(self) -> None:
        """Kill idle executors that exceed their memory limit."""
        for process in (executor.process for executor in self.pool if not executor.calls):
            if not process.memory.is_over(self._clock.monotonic()):
                continue
            if process.phase is Phase.STARTING:
                self._reject_oversized(process)
            elif process.phase is Phase.READY:
                log.warning("replacing executor %d: %s", process.number, process.memory.reason())
                process.phase = Phase.RETIRING
                process.kill()

    def _reject_oversized(self, process: ExecutorProcess) -> None:
        """Kill an executor whose loaded code leaves no memory for a call."""
        process.phase = Phase.BROKEN
        process.kill()
        self._on_start_failure(process, f"the code cannot be loaded: {process.memory.reason()}")

    def _on_exit(self, executor: Executor) -> None:
        process = executor.process
        process.finish_output()
        self._end_meter(executor)
        status = self.pool.remove_dead(executor)
        calls_before_exit = list(executor.calls)
        executor.handle_exit(status)
        self.pool.record_memory_repeats(process, self._clock.monotonic())
        if executor.calls:
            self.pool.suspects.divide(list(executor.calls))
        elif len(calls_before_exit) == 1 and executor.capacity > 1:
            self.pool.suspects.remember(calls_before_exit[0])
        if process.phase is Phase.STARTING:
            self._on_start_failure(process, self._exit_reason(process, status))
        self._adjust_pool()

    def _exit_reason(self, process: ExecutorProcess, status: int) -> str:
        """Return why an executor has ended while it loaded the code."""
        if process.start_error:
            return process.start_error
        if process.memory.was_enforced(None):
            return f"the code cannot be loaded: {process.memory.reason()}"
        if self._clock.monotonic() - process.since > START_LIMIT:
            return f"the code did not load within {START_LIMIT:.0f} seconds"
        return f"the executor ended with {status} before it was ready"

    def _adjust_pool(self) -> None:
        """Start or retire executors; a failed start does not affect the others."""
        try:
            self.pool.adjust(self._clock.monotonic())
        except OSError as error:
            if self.pool.serving_executors():
                delay = self.pool.record_failure(str(error), self._clock.monotonic())
                log.warning("cannot start an executor (retry in %.0f s): %s", delay, error)
            else:
                self._report_start_failure(f"cannot start an executor: {error}")
        except FlowError as error:
            self._report_start_failure(f"{error.message}; {error.remedy}")

    def _on_start_failure(self, process: ExecutorProcess, reason: str) -> None:
        if process.is_outdated:
            self.pool.record_outdated_failure(reason, self._clock.monotonic())
        else:
            self._report_start_failure(reason)

    def _report_start_failure(self, reason: str) -> None:
        delay = self.pool.record_failure(reason, self._clock.monotonic())
        log.error("executors cannot start (retry in %.0f s): %s", delay, reason)
        # Another worker may be able to run them.
        self._end_suspects(lambda _message: True, cut_short)
        self._callbacks.broken(reason)

    def _drain(self, executor: Executor, stream: str) -> None:
        process = executor.process
        number = process.stdout if stream == "stdout" else process.stderr
        if number not in self._selector.get_map():
            return
        text = process.drain(number)
        if text is None:
            self._selector.unregister(number)
        elif text:
            executor.handle_output(stream, text)


def _reason(head: dict[str, Any]) -> str:
    trace = str(head.get("traceback") or "").strip()
    return f"{head.get('type')}: {head.get('message')}" + (f"\n{trace}" if trace else "")


class EndedCalls:
    """Collects outcomes that nothing waits for, so that the worker processes several at once.

    After a call of some milliseconds, the worker's code is no longer in the caches of the cpu: to
    process one outcome takes nearly as long as to process ten.
    """

    def __init__(self) -> None:
        self._ended: list[tuple[ActiveCall, CallEnd]] = []
        self.due = inf
        """When `give` must be called."""
        self.waited = 0.0
        """During `give`: seconds for which the oldest outcome was kept."""

    def add(self, ended: Ended, now: float) -> bool:
        """Add outcomes; return whether all may wait for further ones."""
        if not self._ended:
            self.due = now + COLLECT_SECONDS
        self._ended += ended
        if len(self._ended) >= MAX_COLLECTED:
            return False
        for call, outcome in ended:
            if call.is_awaited or call.route.outbound or outcome.failure:
                return False
            # The next outcome would come too late, or the pace of the calls has changed.
            if now + outcome.duration >= self.due or outcome.duration > AHEAD_SECONDS:
                return False
        return True

    def give(self, report: Callable[[Ended], None], now: float) -> None:
        """Remove the outcomes and report them, if there are any."""
        if ended := self._ended:
            self.waited = now - (self.due - COLLECT_SECONDS)
            self._ended = []
            self.due = inf
            report(ended)
            self.waited = 0.0
