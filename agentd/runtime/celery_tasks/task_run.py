"""One attempt of a task: its expiry, its time limits, and its outcome by Celery's state.

`call` is the head of the CALL frame (`wire.py`). What is put into `call["report"]` reaches the
worker with the outcome. `wire.has_reader` is true if the executor runs many calls at once.

The soft limit raises an exception in the task. The hard limit reports the failure from another
thread. An executor with one call then exits; one with many requests its replacement.
"""

from __future__ import annotations

import faulthandler
import os
import sys
import threading
from collections.abc import Callable
from functools import partial
from time import monotonic, perf_counter
from typing import Any, NoReturn, Protocol

from celery import states
from celery.app.task import Context
from celery.exceptions import SoftTimeLimitExceeded, TimeLimitExceeded
from celery.worker import state as worker_state
from flowctl.portable.celery import beat
from flowctl.portable.celery.messages import CANVAS
from flowctl.portable.tasks import attempts

from .. import greenlets
from ..call_threads import frame_of, own_thread, raise_in
from ..console import flush
from ..failures import EXPIRED_WHILE_WAITING, TRACEBACK, excerpt, explain, failure_of, stack_of
from ..interrupts import GRACE, CallCancelled, interrupts
from ..outcome_frames import send_outcome
from ..running_call import own_call
from ..system import USER_SIGNAL, signal_thread
from ..values import Fault, Outcome, encode
from ..wire import INTERRUPTED
from .alarms import alarms, in_real_thread
from .backend import StoredByTask
from .outbox import Outbox
from .results import outcome_of, report_loss
from .task_requests import logging_errors

SOFT_LIMIT = USER_SIGNAL
"""As in Celery's pool; a signal also ends a system call."""
_MAIN_THREAD = threading.main_thread().ident or 0
"""Read before gevent can replace it with the identifier of a greenlet."""


class Owner(Protocol):
    """What a task uses of the application in its executor."""

    app: Any
    time_limit: float
    soft_time_limit: float
    """The limits of its worker, for tasks without their own; 0 if there is none."""
    prefix: str
    frame_cap: int
    has_backend: bool
    has_signal: bool
    may_exit: bool


class TaskRun:
    """A task from its request to its outcome."""

    has_ended = False

    def __init__(self, owner: Owner, call: dict[str, Any], request: Any) -> None:
        self._owner = owner
        self._call = call
        self._request = request
        self.outbox = call["outbox"] = Outbox(call, request.request_dict, owner.prefix)
        self.outbox.is_immediate = request.type == beat.TASK
        self.stored = StoredByTask(call, request.id, self.outbox.flush)
        self.error: BaseException | None = None
        """What the handler of `SOFT_LIMIT` raises."""
        self._thread = 0
        """The thread that runs the task, while time limits apply."""

    def run(self) -> Outcome:
        """Return the result of the task, or raise its exception."""
        try:
            result, info = self._trace()
        except Exception as error:  # of an errback or a handler; the failure is stored by now
            self._end(error, states.FAILURE)
            raise

        state, value = (info.state, info.retval) if info else (states.SUCCESS, result)
        if state == states.SUCCESS:
            self.outbox.detach_retry()
        outcome = self._end(value, state)

        if self.outbox.retry or state == states.RETRY:
            self._retry(value if state == states.RETRY else None, result)
        if state == states.REJECTED and value.requeue:
            self._call["report"]["requeue"] = True
        if state == states.FAILURE and isinstance(value, self._request.task.throws or ()):
            self._call["report"].update(is_expected=True, is_final=True)
        if state in (states.FAILURE, states.REJECTED):
            self._raise(value, getattr(result, "traceback", ""))
        return outcome

    def _trace(self) -> tuple[Any, Any]:
        """Run the tracer, and report its start and end to the request as Celery's pool does."""
        request = self._request
        task = request.task
        hard, soft = request.time_limits
        hard = hard or task.time_limit or self._owner.time_limit
        soft = soft or task.soft_time_limit or self._owner.soft_time_limit
        arguments = request.id, request.args, request.kwargs, request.request_dict

        with logging_errors(request):
            request.on_accepted(os.getpid(), monotonic())

        try:
            if hard or soft:
                result, info, seconds, text = self._within_limits(task, arguments, hard, soft)
            else:
                result, info, seconds, text = task.__trace__(*arguments)
        except BaseException:
            worker_state.task_ready(request)
            raise

        with logging_errors(request):
            request.on_success((1, result, seconds) if info else (0, text, seconds))
        return result, info

    def refuse(self, error: Exception) -> NoReturn:
        """Fail a task that cannot start; its errbacks are called, and its chord fails."""
        context = Context(self._request.request_dict)
        self._owner.app.backend.mark_as_failure(context.id, error, request=context)
        self._end(error, states.FAILURE)
        raise error

    def _end(self, value: Any, state: str) -> Outcome:
        """Add the sends to the report of the call, and return its result."""
        report = self._call.setdefault("report", {})
        report.update(self.outbox.close())
        limit = self._owner.frame_cap
        has_backend = self._owner.has_backend
        try:
            return outcome_of(self.stored, value, state, limit, has_backend=has_backend)
        except Fault:  # the call fails after all, and its retry continues the canvas
            report["sends"] = self.outbox.without_canvas(report.get("sends", []))
            raise

    def _raise(self, error: BaseException, traceback: str) -> NoReturn:
        if traceback:  # Celery has cleared the frames, or replaced the exception
            self._call["report"]["traceback"] = _from_task(traceback)
        raise error

    def _retry(self, retry: Any, info: Any) -> NoReturn:
        """End the attempt with the reason for the next.

        An exception of flowctl's is no error for Sentry.
        """
        reason = getattr(retry, "exc", None) or retry
        report = self._call["report"]
        report["classes"] = []
        if reason is not None:
            report.update(type=type(reason).__name__, message=explain(reason))
        self._raise(attempts.Retry(), getattr(info, "traceback", ""))

    def end_if_expired(self) -> None:
        """Cancel the call if Celery revokes its task, as it does after `expires`."""
        request = self._request
        if not (request.expires and request.revoked()):
            return
        worker_state.revoked.discard(request.id)  # a later call may have the same task ID
        self._end(None, states.REVOKED)
        self._call["report"].update(type="cancelled", message=EXPIRED_WHILE_WAITING, traceback="")
        raise CallCancelled

    def _within_limits(self, task: Any, arguments: Any, hard: float, soft: float) -> Any:
        self._lock = threading.Lock()
        self._started = perf_counter()
        self._thread = own_thread()

        cancellations: list[Callable[[], None]] = []
        # Code in C that keeps the interpreter lock also stops the alarms.
        has_backstop = hard and self._owner.may_exit and not self._call["wire"].has_reader
        reported = own_call() or interrupts

        try:
            reported.time_limit = hard or soft
            if soft:
                cancellations.append(self._set_soft_limit(soft))
            if hard:
                key = alarms.set(hard, lambda: self._end_by_force(hard))
                cancellations.append(partial(alarms.cancel, key))
            if has_backstop:
                faulthandler.dump_traceback_later(hard + GRACE, exit=True, file=2)
            return task.__trace__(*arguments)
        finally:
            try:
                with self._lock:
                    self._thread = 0
                    self.error = None
            finally:  # the soft limit can still be raised above
                reported.time_limit = 0.0
                for cancel in cancellations:
                    cancel()
                if has_backstop:
                    faulthandler.cancel_dump_traceback_later()

    def _set_soft_limit(self, seconds: float) -> Callable[[], None]:
        """Return the function that cancels the limit."""
        if greenlets.library() and self._owner.may_exit and not self._call["wire"].has_reader:
            return in_real_thread(seconds, partial(self._signal, SoftTimeLimitExceeded))
        key = alarms.set(seconds, partial(self._reach_soft_limit, seconds))
        return partial(alarms.cancel, key)

    def _reach_soft_limit(self, seconds: float) -> None:
        if self._thread:
            with logging_errors(self._request):
                self._request.on_timeout(True, seconds)
        self._interrupt(SoftTimeLimitExceeded)

    def _signal(self, kind: type[BaseException]) -> None:
        if self._thread:
            self.error = kind()
            signal_thread(_MAIN_THREAD)

    def _interrupt(self, kind: type[BaseException]) -> None:
        """In the thread of an alarm: raise an exception in the task."""
        with self._lock:
            if self._thread == _MAIN_THREAD and self._owner.has_signal:
                self._signal(kind)
            elif self._thread:
                raise_in(self._thread, kind)

    def _end_by_force(self, limit: float) -> None:
        """In an alarm's thread: fail the call, and give up the process that still runs the task."""
        if not self._owner.may_exit:
            self._interrupt(TimeLimitExceeded)
            return

        with self._lock:
            if not self._thread or self.has_ended:
                return
            call = self._call
            wire = self._call["wire"]
            error = TimeLimitExceeded(limit)
            failure = {**failure_of(error), "traceback": stack_of(frame_of(self._thread))}
            failure.update(message=f"it ran longer than {limit:g} s", exits=not wire.has_reader)

            try:
                self._report_hard_limit(error, limit)
            finally:
                self._end(error, states.FAILURE)
                flush(sys.stdout, sys.stderr)
                send_outcome(wire, call, failure, perf_counter() - self._started)
                if not wire.has_reader:
                    os._exit(0)
                call["is_reported"] = True
                wire.send(INTERRUPTED, encode({"has_stuck_thread": True}))
                _cancel_with_programs(self._thread)

    def _report_hard_limit(self, error: Exception, limit: float) -> None:
        """Call the two methods that Celery's pool calls, in its order.

        Each stores the failure; only the first may call the errbacks and count a part of a chord.
        """
        request = self._request
        with logging_errors(request):
            report_loss(request, error)
        request._context.update(dict.fromkeys(CANVAS))  # noqa: SLF001
        request.on_timeout(False, limit)


def _from_task(traceback: str) -> str:
    """Return a traceback without the frames of Celery's tracer."""
    parts = traceback.split('\n  File "')
    of_task = [
        part for part in parts[1:-1] if "/celery/app/trace.py" not in part.partition("\n")[0]
    ]
    return excerpt('\n  File "'.join([parts[0], *of_task, *parts[1:][-1:]]), TRACEBACK)


def _cancel_with_programs(thread: int) -> None:
    """End the thread of the present call in a shared executor, and the programs of that call."""
    from ..call_programs import kill_programs  # only shared executors load it

    running = own_call()
    programs = running.programs_so_far() if running else set()

    raise_in(thread, CallCancelled)
    kill_programs(programs)
