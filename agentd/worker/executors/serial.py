"""The executor that runs one call at a time; calls of milliseconds are queued behind that one.

Frames and printed text belong to the first call. A timeout or a cancellation ends the process. The
worker can recall queued calls before they start, by taking back their `Permits`. A frame with
`is_last` or `exits` announces that the process ends after this call.
"""

import logging
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any

from agentd.execution.frames import Frame, Kind
from agentd.runtime.interrupts import CANCEL, DUMP_STACK, GRACE, TIMEOUT
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.collected_sends import with_discarded
from agentd.worker.call.input_masks import has_secrets, mask_of
from agentd.worker.call.routing import CallEnd, CallRoute
from agentd.worker.executors import outcomes
from agentd.worker.executors.executor import EndedCall, ExecutorCallbacks, MakeOutcome, call_head
from agentd.worker.executors.interruption import DUMP_SECONDS, Interruption
from agentd.worker.executors.process import ExecutorProcess, Phase
from agentd.worker.intake.pace import AHEAD_SECONDS
from flowctl.base.clock import Clock
from flowctl.model.calls.messages import Message

log = logging.getLogger(__name__)

RECALL_AFTER = 0.05
"""Seconds that a call may run before the calls queued behind it are recalled."""
# To look up a member takes as long as a call of a function.
_DONE = Kind.DONE
_SHORT_CALL = Kind.SHORT_CALL
_QUEUED = CallState.QUEUED
_ENDED = CallState.ENDED


class SerialExecutor:
    """Implements `Executor`, for Python and programs, in containers or not."""

    capacity = 1

    def __init__(
        self, process: ExecutorProcess, callbacks: ExecutorCallbacks, clock: Clock
    ) -> None:
        self.process = process
        self._callbacks = callbacks
        self._clock = clock
        self.calls: deque[ActiveCall] = deque()
        """Oldest first; the first one runs."""
        self.interruption: Interruption | None = None
        """Set when its running call was interrupted."""
        self._recalled = 0.0
        """When queued calls were last recalled."""
        self._unpermitted = 0
        """Number of calls since the last `flush`."""
        self._route: CallRoute | None = None
        self._input = ("", False)
        """With `_route`, what the last ROUTE frame described: content type, and if it is named."""

    def with_process(self, process: ExecutorProcess) -> SerialExecutor:
        """Return an executor of the same kind for another process."""
        return SerialExecutor(process, self._callbacks, self._clock)

    def running_calls(self) -> Sequence[ActiveCall]:
        """Return its first call."""
        return (self.calls[0],) if self.calls else ()

    def rank(self, now: float, ahead: int, packed: int) -> int | None:
        """Prefer the least loaded executor, but fill one with up to `packed` calls first.

        Nothing is queued behind a call that has been running for a while, since its duration is
        unknown.
        """
        count = len(self.calls)
        if count and (count >= ahead or now - self.calls[0].started >= AHEAD_SECONDS):
            return None
        return -count if count < packed else count

    def take(self, call: ActiveCall, now: float) -> None:
        """Queue the frames of a call; what it shares with the previous call is not sent again."""
        process = self.process
        message = call.message
        if self.calls:
            call.move(_QUEUED)
        else:
            call.start(now, self._clock.now())

        call.mask = mask_of(call, process.mask) if has_secrets(call) else process.mask
        call.version = process.version
        self.calls.append(call)
        self._unpermitted += 1

        if _needs_whole_head(call):
            process.send(Kind.CALL, call_head(call), call.input.body)
            return

        if call.route is not self._route or (call.input.content_type, call.named) != self._input:
            self._route = call.route
            self._input = (call.input.content_type, call.named)
            process.send(Kind.ROUTE, call_head(call))

        head = message.id, message.run_id, message.attempt, message.parent
        process.send(_SHORT_CALL, head, call.input.body)

    def flush(self) -> bool:
        """Give the permits of new calls, then write their frames."""
        if self._unpermitted:
            self.process.permits.give(self._unpermitted)
            self._unpermitted = 0
        return self.process.flush()

    def handle_frame(self, frame: Frame) -> EndedCall | None:
        """Apply a frame to the running call."""
        calls = self.calls
        interruption = self.interruption
        if calls and not interruption and ("is_last" in frame.head or frame.head.get("exits")):
            self._retire(frame.head)

        if frame.kind is _DONE and calls and not interruption:
            return self._finish(outcomes.from_done_frame(calls[0], frame, self._clock))
        if frame.kind is Kind.OUTPUT and not (frame.head.get("id") and calls):
            stream = str(frame.head.get("stream"))
            text = frame.body.decode(errors="replace")
            self.process.log_output(stream, text)
        elif interruption and frame.kind is Kind.INTERRUPTED:
            mask = calls[0].mask if calls else self.process.mask
            interruption.traceback = mask.hide(str(frame.head["traceback"]))
        elif calls:
            return self._apply_to_running(calls[0], frame)
        return None

    def _apply_to_running(self, call: ActiveCall, frame: Frame) -> EndedCall | None:
        if self.interruption and frame.kind in (Kind.DONE, Kind.FAILED):
            # Also a function that caught the exception of an interruption has failed.
            call.collected = with_discarded(call.collected, frame)
        elif outcome := outcomes.handle_frame(call, frame, self._clock):
            return self._finish(outcome)
        elif outcome := outcomes.too_many_outputs(call, self._clock):
            self._abort(outcome)
        return None

    def handle_output(self, stream: str, text: str) -> None:
        """Add text to the running call, or log it."""
        if self.calls:
            outcomes.take_output(self.calls[0], stream, text)
        else:
            self.process.log_output(stream, text)

    def supervise(self, now: float) -> float:
        """Recall the calls behind a long one, and enforce the memory limit."""
        due = inf
        memory = self.process.memory
        if len(self.calls) > 1:
            due = max(self.calls[0].started, self._recalled) + RECALL_AFTER
            if now >= due:
                self._recalled = now
                # Recalled calls may go to another executor at once.
                due = now if self._recall() else now + RECALL_AFTER
        if not memory.limit or not self.calls:
            return due
        if now >= memory.due and memory.is_over(now, self.calls[0]):
            self._abort(memory.outcome(self.calls[0], self._clock))
            return due
        return min(due, memory.due)

    def timeout_due(self, limit: float) -> float:
        """Return when the running call exceeds the time limit of its socket, or else `limit`."""
        if not self.calls or self.interruption:
            return inf
        return self.calls[0].time_out_at(limit)

    def end_late(self, now: float, limit: float) -> None:
        """Interrupt a late call; after its grace period, request its stack and kill the process."""
        interruption = self.interruption
        if interruption is None:
            if now >= self.timeout_due(limit):
                self._interrupt(
                    TIMEOUT,
                    lambda call, clock: outcomes.from_timeout(call, call.time_limit(limit), clock),
                )
        elif now < interruption.deadline:
            pass
        elif interruption.traceback or interruption.is_dump_requested:
            number = self.process.number
            log.warning("killing executor %d: its interrupted call did not end", number)
            self.process.kill()
        else:
            interruption.is_dump_requested = True
            interruption.deadline = now + DUMP_SECONDS
            self.process.send_signal(DUMP_STACK)

    def cancel(self, matches: Callable[[Message], bool], outcome: MakeOutcome) -> None:
        """Interrupt the running call if it matches; recall all queued ones if any call does."""
        if self.calls and matches(self.calls[0].message):
            self._interrupt(CANCEL, outcome)
        elif any(matches(call.message) for call in self.calls):
            self._recall()

    def handle_exit(self, status: int) -> None:
        """Fail the running call, and return those behind it."""
        if not self.calls:
            return
        call = self.calls[0]
        memory = self.process.memory
        if self.interruption:
            self._end_all(self.interruption.outcome())
            return
        log.warning("executor %d ended with %d in a call", self.process.number, status)
        if memory.was_enforced(call):
            self._end_all(memory.outcome(call, self._clock))
        else:
            self._end_all(outcomes.from_crash(call, status, self._clock))

    def abandon(self) -> None:
        """Report the running call if it was interrupted."""
        if self.calls and self.interruption:
            self._end_all(self.interruption.outcome())

    def _interrupt(self, number: int, outcome: MakeOutcome) -> None:
        """Raise an exception in the running call; `outcome` is reported when the process ends."""
        if self.interruption:
            return
        self._recall()
        if len(self.calls) > 1:  # the next call has started, so the outcome is on its way
            return
        make_outcome = partial(outcome, self.calls[0], self._clock)
        self.interruption = Interruption(make_outcome, self._clock.monotonic() + GRACE)
        self.process.phase = Phase.INTERRUPTED
        self.process.send_signal(number)
        # The exception may leave the code in any state, so the process runs no other call.
        self.process.send(Kind.STOP, {})

    def _retire(self, outcome: dict[str, Any]) -> None:
        """Take no further calls: the process exits after the running one, which has `outcome`."""
        if "is_last" not in outcome:
            number = self.process.number
            log.warning("replacing executor %d: tasks of a failed call did not end", number)
        self.process.phase = Phase.RETIRING
        self._recall()

    def _recall(self) -> bool:
        """Return the calls that have not started to the worker; False if there are none."""
        count = self.process.permits.take_back(len(self.calls) - 1)
        self._return_last(count)
        return count > 0

    def _return_last(self, count: int) -> None:
        if calls := [self.calls.pop() for _ in range(count)][::-1]:
            for call in calls:
                call.move(CallState.READY)
            self._callbacks.returned(calls)

    def _finish(self, outcome: CallEnd) -> EndedCall:
        call = self.calls.popleft()
        call.move(_ENDED)
        if self.calls:
            self.calls[0].start(self._clock.monotonic(), outcome.finished_at)
        return call, outcome

    def _abort(self, outcome: CallEnd) -> None:
        """End the running call by killing the process."""
        self.process.phase = Phase.BROKEN
        self.interruption = None
        self.process.kill()
        self._end_all(outcome)

    def _end_all(self, outcome: CallEnd) -> None:
        """Report the outcome of a dead process's running call; those behind it have not started."""
        self._return_last(len(self.calls) - 1)
        self._callbacks.ended([self._finish(outcome)])


def _needs_whole_head(call: ActiveCall) -> bool:
    """Return whether a call has more than ROUTE and SHORT_CALL can say."""
    message = call.message
    return bool(call.parts or call.members or call.stream or message.due or message.traceparent)
