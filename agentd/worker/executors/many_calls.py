"""The executor that runs many calls at once; the other end is `agentd/runtime/many_calls.py`.

Every frame names its call. A timeout or a cancellation ends only that call. If the call does not
end, its outcome is reported without it, and the executor retires. If the executor does not even
answer, it is killed, and its other calls run again. An outcome that frees a place under the
`concurrency` of a limit, that a canvas continues from, or that starts the function again, waits for
the end of the function and of the threads that it has started, or for that of the process.
"""

import logging
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from math import ceil, inf

from agentd.execution.frames import Frame, Kind
from agentd.runtime.interrupts import GRACE
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.collected_sends import with_discarded
from agentd.worker.call.input_masks import has_secrets, mask_of
from agentd.worker.call.retries import next_attempt
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors import outcomes
from agentd.worker.executors.executor import EndedCall, ExecutorCallbacks, MakeOutcome, call_head
from agentd.worker.executors.interruption import Interruption
from agentd.worker.executors.process import ExecutorProcess, Phase
from flowctl.base.clock import Clock
from flowctl.model.calls.messages import Failure, Message

log = logging.getLogger(__name__)

ANSWER_SECONDS = 1.0
"""Seconds in which the executor must confirm an interruption."""
THREAD_SECONDS = 0.2
"""Seconds in which a thread must then end."""
BLOCKED_SECONDS = 15.0
"""Seconds for which a blocked event loop stays in the status of the worker."""
_STEP = 0.05
"""Timeouts within so many seconds are handled together: each causes a tick of the worker."""


class ConcurrentExecutor:
    """Implements `Executor` for `calls_per_executor`; no event takes time for each held call."""

    def __init__(
        self, process: ExecutorProcess, callbacks: ExecutorCallbacks, clock: Clock, capacity: int
    ) -> None:
        self.process = process
        self._callbacks = callbacks
        self._clock = clock
        self.capacity = capacity

        self._calls: dict[str, ActiveCall] = {}
        self.calls = self._calls.values()
        self._by_limit: defaultdict[float | None, OrderedDict[str, ActiveCall]]
        self._by_limit = defaultdict(OrderedDict)
        """The calls that were not interrupted, oldest first, by the `timeout` of their socket."""
        self._overdue: dict[str, ActiveCall] = {}
        """Streams that have left this order, because the time that they wait does not count."""

        self._interruptions: dict[str, Interruption] = {}
        self._exclusive: set[str] = set()
        """The interrupted calls whose outcome waits for the end of their function."""
        self._deadline = inf
        """No interruption has an earlier one."""
        self._kill_at = inf
        """Set while it is silent after an interruption: code in C keeps the interpreter."""

        self._behind: list[ActiveCall] = []
        """Other attempts of calls that run here: frames could not distinguish them."""
        self._has_stuck_calls = self._is_oversized = self._has_killed_programs = False

    def with_process(self, process: ExecutorProcess) -> ConcurrentExecutor:
        """Return an executor of the same kind for another process."""
        return ConcurrentExecutor(process, self._callbacks, self._clock, self.capacity)

    def running_calls(self) -> Sequence[ActiveCall]:
        """Return all its calls."""
        return list(self.calls)

    def rank(self, _now: float, _ahead: int, _packed: int) -> int | None:
        """Prefer the least loaded executor."""
        return len(self._calls) if len(self._calls) < self.capacity else None

    def take(self, call: ActiveCall, now: float) -> None:
        """Queue the frame of a call."""
        call_id = call.message.id
        if call_id in self._calls:
            self._behind.append(call)
            return
        call.start(now, self._clock.now())
        call.mask = mask_of(call, self.process.mask) if has_secrets(call) else self.process.mask
        call.version = self.process.version
        self._calls[call_id] = self._by_limit[call.settings.socket.spec.timeout][call_id] = call
        self.process.send(Kind.CALL, call_head(call), call.input.body)

    def flush(self) -> bool:
        """Write the frames of new calls and of interruptions."""
        return self.process.flush()

    def handle_frame(self, frame: Frame) -> EndedCall | None:
        """Apply a frame to the call that it names."""
        call_id = str(frame.head.get("id"))
        kind = frame.kind
        self._kill_at = inf

        call = self._calls.get(call_id)
        interruption = self._interruptions.get(call_id)

        if call is None:
            self._handle_other_frame(frame)
        elif interruption and kind is Kind.INTERRUPTED:
            interruption.traceback = call.mask.hide(str(frame.head["traceback"]))
            self._set_deadline(interruption, THREAD_SECONDS if frame.head["is_thread"] else GRACE)
        elif interruption and kind in (Kind.DONE, Kind.FAILED):
            call.collected = with_discarded(call.collected, frame)
            return self._finish(call, interruption.outcome())
        elif interruption and kind is Kind.YIELD:
            pass
        elif outcome := outcomes.handle_frame(call, frame, self._clock):
            return self._finish(call, outcome)
        elif too_large := outcomes.too_many_outputs(call, self._clock):
            self._interrupt(call, lambda _call, _clock: too_large)
            self.flush()

        return None

    def withdraw_bystander(self, frame: Frame) -> ActiveCall | None:
        """Remove and return the call of a FAILED frame if it may have needed a killed program."""
        call_id = str(frame.head.get("id"))
        call = self._calls.get(call_id) if self._has_killed_programs else None
        if call is None or call.starts_once or call_id in self._interruptions:
            return None

        log.warning("call %s is repeated: it failed after programs were killed", call_id)
        call.collected = with_discarded(call.collected, frame)
        self._kill_at = inf
        del self._calls[call_id]
        self._stop_timing(call)
        self._return_behind()
        return call

    def _handle_other_frame(self, frame: Frame) -> None:
        process = self.process
        if frame.kind is Kind.OUTPUT:
            process.log_output(str(frame.head.get("stream")), frame.body.decode(errors="replace"))
        elif frame.kind is Kind.BLOCKED:
            place = process.mask.hide(str(frame.head["place"]))
            now = self._clock.monotonic()
            if now >= process.blocked_until:
                log.warning("the event loop of executor %d is blocked at %s", process.number, place)
            process.blocked_at = place
            process.blocked_until = now + BLOCKED_SECONDS
        elif frame.head.get("has_stuck_thread"):
            self._retire("a thread did not end after its call, or the wait for it, was cancelled")
        elif frame.head.get("has_killed_programs"):
            self._has_killed_programs = True
            self._retire("the programs of an interrupted call were killed")

    def _retire(self, reason: str) -> None:
        if self.process.phase is Phase.READY:
            log.warning("replacing executor %d: %s", self.process.number, reason)
            self.process.phase = Phase.RETIRING

    def handle_output(self, stream: str, text: str) -> None:
        """Add text to the only call, or log it."""
        if call := self._only_call():
            outcomes.take_output(call, stream, text)
        else:
            self.process.log_output(stream, text)

    def supervise(self, now: float) -> float:
        """Enforce the memory limit."""
        memory = self.process.memory
        if not memory.limit or self._is_oversized:
            return inf
        if now >= memory.due and memory.is_over(now, self._only_call()):
            self.process.phase = Phase.BROKEN
            self._is_oversized = True
            self.process.kill()
        return memory.due

    def timeout_due(self, limit: float) -> float:
        """Return when the next call exceeds its time limit, or its grace period."""
        due = min((_due(calls, limit) for calls in self._by_limit.values()), default=inf)
        due = min(due, self._deadline, self._kill_at)
        if self._overdue:
            due = min(due, *(call.time_out_at(limit) for call in self._overdue.values()))
        return due if due == inf else ceil(due / _STEP) * _STEP

    def end_late(self, now: float, limit: float) -> None:
        """Interrupt late calls; report those that outlast their grace period, and retire."""
        for calls in list(self._by_limit.values()):
            while now >= _due(calls, limit):
                call_id, call = calls.popitem(last=False)
                self._overdue[call_id] = call

        for call in [call for call in self._overdue.values() if now >= call.time_out_at(limit)]:
            self._interrupt(call, partial(_timeout, call.time_limit(limit)), is_timeout=True)

        stuck = [
            name
            for name, interruption in self._interruptions.items()
            if now >= interruption.deadline
        ]
        if stuck:
            self._retire("an interrupted call did not end")
            self._has_stuck_calls = True

        if now >= self._kill_at:
            log.warning("killing executor %d: it does not answer", self.process.number)
            self._kill_at = inf
            self.process.kill()
        elif not all(self._interruptions[name].traceback for name in stuck):
            self._kill_at = min(self._kill_at, now + GRACE)

        self._end_stuck(stuck)
        self._deadline = min(
            (interruption.deadline for interruption in self._interruptions.values()), default=inf
        )

    def _end_stuck(self, stuck: Sequence[str]) -> None:
        """Report these calls, except exclusive ones; kill the process when only such are left."""
        for name in stuck:
            self._interruptions[name].deadline = inf
        self._end_interrupted([name for name in stuck if name not in self._exclusive])
        if 0 < len(self._calls) == sum(i.deadline == inf for i in self._interruptions.values()):
            self.process.kill()

    def cancel(self, matches: Callable[[Message], bool], outcome: MakeOutcome) -> None:
        """Interrupt the calls that match."""
        self._return_behind()
        for call_id, call in self._calls.items():
            if call_id not in self._interruptions and matches(call.message):
                self._interrupt(call, outcome)

    def handle_exit(self, status: int) -> None:
        """Fail a call that was alone; keep several, as any of them may have ended the process.

        Those that start only once fail in any case.
        """
        call = self._only_call()
        memory = self.process.memory
        self.abandon()
        if not self._calls:
            return

        is_oversized = self._is_oversized or memory.was_enforced(call)
        cause = memory.reason() if is_oversized else f"status {status}"
        log.warning(
            "executor %d ended with %s; calls: %d", self.process.number, cause, len(self.calls)
        )

        ended = []
        for failed in [call] if call else [held for held in self.calls if held.starts_once]:
            if is_oversized:
                outcome = memory.outcome(failed, self._clock)
            else:
                outcome = outcomes.from_crash(failed, status, self._clock)
            ended.append(self._finish(failed, outcome))

        if is_oversized and self._calls:
            memory.repeated_calls = len(self.calls)
        if ended:
            self._callbacks.ended(ended)

    def abandon(self) -> None:
        """Report the calls that were interrupted."""
        self._return_behind()
        self._end_interrupted(list(self._interruptions))

    def _only_call(self) -> ActiveCall | None:
        is_alone = len(self._calls) == 1 and not self._has_stuck_calls
        return next(iter(self.calls)) if is_alone else None

    def _interrupt(self, call: ActiveCall, outcome: MakeOutcome, is_timeout: bool = False) -> None:
        call_id = call.message.id
        self._stop_timing(call)
        self._interruptions[call_id] = Interruption(partial(outcome, call, self._clock), inf)
        self._set_deadline(self._interruptions[call_id], ANSWER_SECONDS)
        runs_again = (
            _runs_again_after_timeout(call) if is_timeout else outcome is outcomes.cut_short
        )
        is_exclusive = call.ends_with_function or runs_again
        if is_exclusive:
            self._exclusive.add(call_id)
        head = {"id": call_id, "is_timeout": is_timeout, "waits_for_threads": is_exclusive}
        self.process.send(Kind.INTERRUPT, head)

    def _set_deadline(self, interruption: Interruption, seconds: float) -> None:
        interruption.deadline = self._clock.monotonic() + seconds
        self._deadline = min(self._deadline, interruption.deadline)

    def _end_interrupted(self, ids: Sequence[str]) -> None:
        if ended := [self._finish(self._calls[i], self._interruptions[i].outcome()) for i in ids]:
            self._callbacks.ended(ended)

    def _finish(self, call: ActiveCall, outcome: CallEnd) -> EndedCall:
        call_id = call.message.id
        del self._calls[call_id]
        self._exclusive.discard(call_id)
        if not self._interruptions.pop(call_id, None):
            self._stop_timing(call)
        call.move(CallState.ENDED)
        self._return_behind()
        return call, outcome

    def _stop_timing(self, call: ActiveCall) -> None:
        if not self._overdue.pop(call.message.id, None):
            del self._by_limit[call.settings.socket.spec.timeout][call.message.id]

    def _return_behind(self) -> None:
        if self._behind:
            calls = self._behind
            self._behind = []
            self._callbacks.returned(calls)


def _due(calls: OrderedDict[str, ActiveCall], limit: float) -> float:
    """Return when the first of these calls exceeds its time limit."""
    call = next(iter(calls.values()), None)
    return call.started + (call.time_limit(limit) or inf) if call else inf


def _runs_again_after_timeout(call: ActiveCall) -> bool:
    """Return whether a retry follows, or the halves of a batch."""
    if len(call.members) > 1:
        return True
    message = call.members[0].message if call.members else call.message
    rule = call.settings.retry_rule()
    return next_attempt(rule, message, Failure(type="timeout", message=""), (), 0.0) is not None


def _timeout(limit: float, call: ActiveCall, clock: Clock) -> CallEnd:
    return outcomes.from_timeout(call, limit, clock)
