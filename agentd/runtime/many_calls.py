"""Runs many calls at once: coroutines in the main thread's event loop, plain functions in threads.

Another thread reads the frames, so a blocked loop delays neither plain functions nor interruptions.

To interrupt a call, its coroutine is cancelled, or an exception is raised in its thread. A
coroutine that blocks the loop cannot be cancelled, so `LoopWatch` has a signal raise the exception
in it. If it still blocks other calls after the grace period, the process exits. A thread of
`asyncio.to_thread` that still runs after its wait was cancelled is reported as abandoned.

The programs of an interrupted call are killed. Its threads cannot be, and a library may share them
with other calls; so a retry waits for their end, or for that of the process.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import partial
from types import FrameType
from typing import Any

from . import greenlets, origins
from .call_programs import kill_programs
from .call_threads import LoopThreads, Threads, frame_of, own_thread, raise_in
from .console import Console
from .event_loop import suspended_frames
from .failed_frames import release_locals
from .failures import failure_of, format_frames, stack_of
from .functions import Python
from .interrupts import GRACE, TIMEOUT, CallCancelled, timeout_error
from .loop_watch import LoopWatch, blocking_frame
from .monitoring import OPENTELEMETRY, SENTRY, monitored
from .outcome_frames import send_outcome
from .process import allow_open_files
from .running_call import OWN_THREAD, RunningCall, current, own_call
from .thread_usage import ThreadMeters
from .values import Outcome, encode
from .wire import COMMAND, CREDIT, INTERRUPT, INTERRUPTED, STOP, Wire

_CHECK_SECONDS = 0.02
"""Interval in which an interrupted call looks for the end of its threads."""


class ManyCalls:
    """The main loop of an executor with `calls_per_executor`.

    The worker limits the number of calls.
    """

    def __init__(self, wire: Wire, console: Console, source: Python, capacity: int) -> None:
        self._wire = wire
        self._console = console
        self._source = source

        self._events = source.event_loop()
        self._loop = self._events.loop
        # The default has a few threads only, for which calls of `asyncio.to_thread` would wait.
        # Each call may have one, and its predecessor may have left one.
        self._loop_threads = LoopThreads(max(32, 2 * capacity), self._abandon)
        self._loop.set_default_executor(self._loop_threads)

        self._meters: ThreadMeters | None = None
        self._calls: dict[str, RunningCall] = {}
        self._threads = Threads()
        self._commands = ThreadPoolExecutor(1)
        """Runs remote control commands in their order, while frames are still read."""
        self._lock = threading.Lock()
        """Keeps an exception from being raised in a thread that has left its call."""
        self._uncancelled: set[RunningCall] = set()
        """Interrupted coroutines that the loop has not cancelled yet."""

        self._watch = LoopWatch(wire, self._loop, self._calls, self._unblock)
        self._loaded = contextvars.copy_context()
        self._grace_ends = 0.0
        self._is_stopped = False
        self._needs_loop = threading.Event()

    def serve(self, reports_usage: bool) -> None:
        """Run calls until the executor is to exit."""
        if reports_usage and not self._threads.are_greenlets:
            self._measure_usage()
        allow_open_files()
        self._wire.has_reader = True
        self._console.separate_calls()
        signal.signal(TIMEOUT, self._raise_in_blocking_call)
        self._events.run_for_thread = self._run_for_thread
        if self._threads.are_greenlets:
            self._wire.wait_for_data = greenlets.wait_for_data
        for work in (self._read, self._watch.run):
            threading.Thread(target=work, name=OWN_THREAD, daemon=True).start()
        # All greenlets would see a running loop, which Django refuses.
        if self._threads.are_greenlets:
            self._needs_loop.wait()
        while not self._is_stopped:  # the code may stop the loop, or a task of it may exit
            with suppress(SystemExit, KeyboardInterrupt, CallCancelled):
                self._loop.run_forever()
        self._events.run_for_thread = None

    def _measure_usage(self) -> None:
        self._meters = ThreadMeters(self._wire)
        self._meters.follow_loop(self._loop)
        self._loop_threads.wrap = self._meters.measured
        self._watch.on_check = self._meters.read_running

    def _read(self) -> None:
        try:
            while (frame := self._wire.receive()) is not None and frame[0] != STOP:
                kind, head, body = frame
                if kind == INTERRUPT:
                    self._interrupt(head)
                elif kind == CREDIT:
                    self._wire.grant(head)
                elif kind == COMMAND:
                    self._commands.submit(self._source.run_command, self._wire, head)
                else:
                    self._start(head, body)
        except BaseException as error:  # without this thread, all calls would wait forever
            os.write(2, failure_of(error)["traceback"].encode(errors="replace"))
            os._exit(70)

        if frame is None:
            os._exit(0)

        while self._calls and time.monotonic() < self._grace_ends:  # they may still clean up
            time.sleep(0.02)  # noqa: TID251 - this is the shutdown

        self._is_stopped = True
        self._needs_loop.set()
        self._loop.call_soon_threadsafe(self._loop.stop)

    def _start(self, head: dict[str, Any], body: bytes) -> None:
        call = RunningCall(head, body, self._console.new_capture(head["id"]))
        self._calls[head["id"]] = call
        context = self._loaded.copy()
        context.run(current.set, call)
        context.run(origins.of_context.set, call)
        self._watch.wake()
        if self._source.is_async(head):
            self._use_loop()
            self._loop.call_soon_threadsafe(self._create_task, call, context=context)
            return
        try:
            self._threads.run(partial(context.run, self._run_in_thread, call))
        except RuntimeError as error:  # the host allows no further thread
            self._end(call, failure_of(error))

    def _use_loop(self) -> None:
        if not self._needs_loop.is_set():
            self._needs_loop.set()

    def _create_task(self, call: RunningCall) -> None:
        asyncio.Task(self._run_in_loop(call), loop=self._loop)

    async def _run_in_loop(self, call: RunningCall) -> None:
        outcome: Any
        try:
            _enter_task(call)
            with _monitored(call):
                outcome = self._source.start(self._wire, call.head, call.body)
                if not isinstance(outcome, Outcome):
                    outcome = await outcome
        except BaseException as error:
            outcome = failure_of(error)
            release_locals(error)
            self._events.cancel_leftovers(call.task)
        self._leave(call, outcome)

    def _leave(self, call: RunningCall, outcome: Outcome | dict[str, Any]) -> None:
        """End a call whose function has ended."""
        if self._meters:
            self._meters.end(call.started)
        if call.error and (call.programs or call.has_background_work()):
            _in_background(partial(self._end_with_leftovers, call, outcome))
        else:
            self._end(call, outcome)

    def _end_with_leftovers(self, call: RunningCall, outcome: Outcome | dict[str, Any]) -> None:
        """Kill the programs of an interrupted call, and end it; retire if its threads continue."""
        for job in call.jobs.copy():
            Future.cancel(job)  # one that has not started; `LoopThreads` replaces the method
        self._kill(call.programs)

        if call.waits_for_threads:
            _wait_for_background_work(call, float("inf"))
            self._kill(call.programs)
        self._end(call, outcome)

        if not _wait_for_background_work(call, GRACE):
            self._wire.send(INTERRUPTED, encode({"has_stuck_thread": True}))

    def _kill(self, programs: set[object]) -> None:
        # Later calls may expect one of them, such as a browser that the first call has started.
        # The worker must know before a call fails for that reason.
        head = encode({"has_killed_programs": True})
        kill_programs(programs, announce=partial(self._wire.send, INTERRUPTED, head))

    def _kill_unless_ended(self, call: RunningCall) -> None:
        """Kill the programs of a coroutine that has not ended within its grace period."""
        time.sleep(GRACE)  # noqa: TID251 - the event loop may be blocked
        if not call.has_ended:
            self._kill(call.programs)

    def _run_in_thread(self, call: RunningCall) -> None:
        outcome: Any
        if self._meters:
            self._meters.begin(call.socket)
        try:
            try:
                self._set_thread(call, own_thread())
                if call.error:
                    raise call.error
                with _monitored(call):
                    outcome = self._source.start(self._wire, call.head, call.body)
                    if not isinstance(outcome, Outcome):
                        outcome = self._run_for_thread(outcome)
            finally:
                self._set_thread(call, 0)
            own_call()  # an exception from `raise_in` arrives at the next call of a function
        except BaseException as error:
            outcome = failure_of(error)
            release_locals(error)
        self._leave(call, outcome)

    def _set_thread(self, call: RunningCall, thread: int) -> None:
        with self._lock:
            call.thread = thread

    def _run_for_thread(self, awaitable: Any) -> Any:
        """In the thread of a call: wait for a coroutine, such as that of an async hook."""
        call = own_call()
        self._use_loop()

        async def run() -> Any:
            if call is None or call.error:  # it cleans up
                return await awaitable
            try:
                _enter_task(call)
                return await awaitable
            finally:
                call.task = None

        return asyncio.run_coroutine_threadsafe(run(), self._loop).result()

    def _end(self, call: RunningCall, outcome: Outcome | dict[str, Any]) -> None:
        duration = time.perf_counter() - call.started
        call.has_ended = True
        call.capture.finish()
        if isinstance(outcome, Outcome):
            outcome.sends = call.head.get("sends")
        del self._calls[call.head["id"]]  # first: its retry has the same ID
        try:
            send_outcome(self._wire, call.head, outcome, duration)
        except Exception as error:
            send_outcome(self._wire, call.head, failure_of(error), duration)
        # Background tasks keep its context.
        call.task = None
        call.body = b""
        call.programs = set()

    def _interrupt(self, head: dict[str, Any]) -> None:
        """Report where a call is; cancel its coroutine, or raise an exception in its thread."""
        call = self._calls.get(head["id"])
        if call is None:
            return

        self._grace_ends = call.grace_ends = time.monotonic() + GRACE
        call.waits_for_threads = head.get("waits_for_threads", False)

        with self._lock:
            call.error = timeout_error() if head["is_timeout"] else CallCancelled()
            if task := call.task:
                self._report_interruption(
                    call, format_frames(suspended_frames(task)), is_thread=False
                )
                self._uncancelled.add(call)
                self._loop.call_soon_threadsafe(self._cancel, call, task)
                if call.programs:
                    _in_background(partial(self._kill_unless_ended, call))
            elif call.thread:
                place = stack_of(frame_of(call.thread))
                self._report_interruption(call, place, is_thread=True)
                programs = call.programs_so_far()
                raise_in(call.thread, type(call.error))
                if programs:  # a thread that waits for one gets the exception only afterwards
                    _in_background(partial(self._kill, programs))
                self._wire.grant(head)  # a stream that waits gets the exception when it wakes up

    def _cancel(self, call: RunningCall, task: Any) -> None:
        if call in self._uncancelled:
            self._uncancelled.discard(call)
            task.cancel()

    def _abandon(self, job: Future[Any]) -> None:
        """Request a new executor if an abandoned thread does not end: it fills the pool."""

        def check() -> None:
            if not job.done():
                self._wire.send(INTERRUPTED, encode({"has_stuck_thread": True}))

        self._loop.call_later(GRACE, check)

    def _unblock(self, seconds: float) -> None:
        if self._uncancelled:
            signal.pthread_kill(threading.main_thread().ident or 0, TIMEOUT)
        if seconds >= GRACE and self._is_loop_lost():
            os.write(2, b"an interrupted call still blocks the event loop; the others run again\n")
            os._exit(70)

    def _is_loop_lost(self) -> bool:
        """Return whether a call has the loop after its grace period, and others need it."""
        running = self._events.origin(asyncio.current_task(self._loop))
        now = time.monotonic()
        calls = list(self._calls.values())
        return (
            running is not None
            and any(call.task is running and now >= call.grace_ends for call in calls)
            and any(not call.error and (call.task or not call.thread) for call in calls)
        )

    def _raise_in_blocking_call(self, _number: int, frame: FrameType | None) -> None:
        """In a signal handler, which has the context of the code that blocks the loop."""
        call = own_call()
        if call and call.error and call in self._uncancelled and blocking_frame(frame):
            if asyncio.current_task(self._loop) is call.task:
                self._uncancelled.discard(call)
            self._report_interruption(call, stack_of(frame), is_thread=False)
            raise call.error

    def _report_interruption(self, call: RunningCall, traceback: str, *, is_thread: bool) -> None:
        head = {"id": call.head["id"], "traceback": traceback, "is_thread": is_thread}
        self._wire.send(INTERRUPTED, encode(head))


def _in_background(work: Callable[[], None]) -> None:
    try:
        threading.Thread(target=work, name=OWN_THREAD, daemon=True).start()
    except RuntimeError:  # the host allows no further thread
        os.write(2, b"cannot start a thread to end an interrupted call; the others run again\n")
        os._exit(70)


def _wait_for_background_work(call: RunningCall, seconds: float) -> bool:
    """Return whether the threads and jobs of a call have ended within these seconds."""
    deadline = time.monotonic() + seconds
    while call.has_background_work():
        if time.monotonic() >= deadline:
            return False
        time.sleep(_CHECK_SECONDS)  # noqa: TID251 - they may start further ones
    return True


def _enter_task(call: RunningCall) -> None:
    """Let interruptions find the present task; raise one that came earlier."""
    call.task = asyncio.current_task()
    if call.error:
        raise call.error


def _monitored(call: RunningCall) -> Any:
    is_monitored = SENTRY in sys.modules or OPENTELEMETRY in sys.modules
    return monitored(call.head) if is_monitored else nullcontext()
