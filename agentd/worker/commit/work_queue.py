"""The work that waits for the committer's thread, and how long it waits.

The thread takes work in rounds. Most jobs are done at once. An outcome or an event may wait
(`linger`), to share its commit and its acknowledgement with others. A message that was sent stays
in the outbox until a commit can delete the message without a separate transaction.
"""

import threading
from collections.abc import Callable, Iterable, Sequence, Sized
from contextlib import AbstractContextManager
from math import inf
from operator import attrgetter
from typing import Any, NamedTuple

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.commits import Commit
from agentd.worker.intake.admission import Admission
from agentd.worker.intake.consumer import Consumer
from agentd.worker.intake.partition_demand import MAX_LINGER
from flowctl.base.clock import Clock
from flowctl.base.system.backoff import Backoff
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.messages import Outgoing

type Handler[T] = Callable[[list[T]], object]
"""Does all waiting jobs of one kind together."""

MAX_BATCH = 256
"""Maximum outcomes in one commit."""
_MAX_INPUT_BYTES = 32 << 20
"""Of the recorded inputs in one commit; Postgres refuses statements above 1 GiB."""
_recorded_input = attrgetter("finished.given.text")
MAX_HELD_BATCH = 512
"""The same for held calls: their commit and the taking of further ones have more statements."""
MARK_SENT_INTERVAL = 1.0
"""Seconds for which published messages may stay in the outbox.

After a crash, the scheduler resends them.
"""
STEADY_LINGER = 0.08
"""Seconds for which the first outcome of a group waits under steady load."""
MAX_GAP = STEADY_LINGER / 2
"""Seconds without an outcome after which the load is not steady."""
PAUSES = Backoff(0.1, 10.0, factor=4.0)
"""Seconds without a group after groups that have waited in vain."""


class Round(NamedTuple):
    """What the thread does next, in this order."""

    jobs: list[tuple[Handler[Any], list[Any]]]
    outcomes: list[Commit]
    sent: list[Outgoing]


class WorkQueue:
    """Any thread may add work; one thread takes it."""

    def __init__(self, clock: Clock, handlers: Sequence[Handler[Any]]) -> None:
        """Accept jobs for these handlers, which run in this order within a round."""
        self._now = clock.monotonic
        self._handlers = handlers
        self._changed = threading.Condition()
        self._jobs: dict[Handler[Any], list[Any]] = {}
        self._jobs_due = inf
        self._outcomes: list[Commit] = []
        self._outcomes_due = 0.0
        self._sent: list[Outgoing] = []
        self._sent_due = 0.0
        self._is_closed = False
        self.tick_due = 0.0
        """Monotonic time at which `take` returns even without work."""

    def add[T](self, handler: Handler[T], items: Iterable[T], linger: float = 0.0) -> None:
        """Add jobs, which may wait `linger` seconds for others."""
        assert handler in self._handlers
        if not (added := list(items)):
            return

        due = self._now() + linger if linger else 0.0
        with self._changed:
            self._jobs.setdefault(handler, []).extend(added)
            if due < self._jobs_due:
                self._jobs_due = due
                self._changed.notify()

    def in_one_round(self) -> AbstractContextManager[object]:
        """Return a context in which the thread takes no work."""
        return self._changed

    def add_outcomes(self, outcomes: Sequence[Commit], linger: float) -> None:
        """Add outcomes, which may wait `linger` seconds for others."""
        due = self._now() + linger if linger else 0.0
        with self._changed:
            is_sooner = not self._outcomes or due < self._outcomes_due
            if is_sooner:
                self._outcomes_due = due
            self._outcomes += outcomes
            if is_sooner or len(self._outcomes) >= MAX_BATCH:  # else the thread wakes up in time
                self._changed.notify()

    def add_sent(self, messages: Sequence[Outgoing]) -> None:
        """Add messages that the broker has confirmed."""
        with self._changed:
            self._sent += messages

    def take_sent(self) -> list[Outgoing]:
        """Remove and return the confirmed messages, for a job whose transaction can delete them."""
        with self._changed:
            sent = self._sent
            self._sent = []
        return sent

    def has_jobs(self, handler: Handler[Any]) -> bool:
        """Return whether jobs wait for this handler."""
        return handler in self._jobs

    def wake(self) -> None:
        """Make the tick due now."""
        with self._changed:
            self.tick_due = 0.0
            self._changed.notify()

    def close(self) -> None:
        """Let `take` return the remaining work without waiting."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()

    def take(self, until: float = inf) -> Round | None:
        """Wait for work, the tick or `until` a time; return None if it is closed and empty."""
        with self._changed:
            self._wait(until)
            if self._is_closed and not (self._jobs or self._outcomes or self._sent):
                return None

            waiting = self._jobs
            self._jobs = {}
            self._jobs_due = inf
            jobs = [(h, waiting[h]) for h in self._handlers if h in waiting] if waiting else []

            most = MAX_HELD_BATCH if self._outcomes and self._outcomes[0].call.place else MAX_BATCH
            while most > 1 and _input_bytes(self._outcomes[:most]) > _MAX_INPUT_BYTES:
                most //= 2
            outcomes = self._outcomes[:most]
            self._outcomes = self._outcomes[most:]

            now = self._now()
            if jobs and not outcomes and now < self._sent_due:  # a commit follows soon
                return Round(jobs, outcomes, [])

            sent = self._sent
            self._sent = []
            self._sent_due = now + MARK_SENT_INTERVAL
            return Round(jobs, outcomes, sent)

    def _wait(self, until: float) -> None:
        if not (self._jobs or self._outcomes or self._is_closed):
            self._changed.wait(max(0.0, min(self.tick_due, until) - self._now()))

        while (self._jobs or self._outcomes) and not self._is_closed:
            due = min(self._jobs_due, self._outcomes_due if self._outcomes else inf)
            if len(self._outcomes) >= MAX_BATCH or (left := due - self._now()) <= 0:
                return
            self._changed.wait(left)


def _input_bytes(outcomes: Sequence[Commit]) -> int:
    return sum(map(len, map(_recorded_input, outcomes))) if len(outcomes) > 1 else 0


class Lingering:
    """Decides how long outcomes wait for others; used under the worker's `LoopLock`.

    A commit and an acknowledgement cost more cpu time than the rest of a short call. While all
    executors are busy, their manager knows when the next outcomes come. Under steady load, calls
    arrive one at a time, so the recent past decides.
    """

    def __init__(
        self, admission: Admission, consumer: Consumer, in_flight: Sized, clock: Clock
    ) -> None:
        self._admission = admission
        self._consumer = consumer
        self._in_flight = in_flight
        self._clock = clock
        self._steady_load = SteadyLoad()

    def seconds(self, commits: Sequence[Commit], while_busy: float) -> float:
        """Return how long outcomes may wait; `while_busy` is the executor manager's answer."""
        if self._admission.has_partitions:
            return min(while_busy, MAX_LINGER)
        if while_busy or not all(map(_is_final, commits)):
            return while_busy
        return self._under_steady_load()

    def seconds_of_holds(self, holds: Sequence[tuple[ActiveCall, HeldCall]]) -> float:
        """Return how long calls may wait before they are stored; only events do."""
        are_events = all(held.reason is HoldReason.KEPT for _, held in holds)
        return self._under_steady_load() if are_events else 0.0

    def _under_steady_load(self) -> float:
        seconds = self._steady_load.linger(self._clock.monotonic())
        return seconds if len(self._in_flight) <= self._consumer.room_for_ended() else 0.0


class SteadyLoad:
    """Groups outcomes that follow each other closely. Pure.

    A sender may poll the record of its call before it sends the next one. The worker sees only that
    no further outcomes come while one waits, and then forms no group for a while.
    """

    def __init__(self) -> None:
        self._last_end = -inf
        self._group_due: float | None = None
        self._failures = 0
        self._paused_until = -inf

    def linger(self, now: float) -> float:
        """Return how long an outcome of this moment may wait for others."""
        previous = self._last_end
        self._last_end = now
        if self._group_due is not None:
            if now < self._group_due:
                return STEADY_LINGER  # the commit is due earlier, with the first outcome
            self._end_group(now, was_in_vain=self._group_due - previous > MAX_GAP)
        if now - previous > MAX_GAP or now < self._paused_until:
            return 0.0
        self._group_due = now + STEADY_LINGER
        return STEADY_LINGER

    def _end_group(self, now: float, *, was_in_vain: bool) -> None:
        self._group_due = None
        if was_in_vain:
            self._failures += 1
            self._paused_until = now + PAUSES.delay(self._failures)
        else:
            self._failures = 0


def _is_final(commit: Commit) -> bool:
    """Return whether nothing is known to wait for a commit: no sender, call or place in a lane."""
    call = commit.call
    finished = commit.finished
    if call.is_awaited or call.stream or call.route.has_lane:
        return False
    return not (finished.outgoing or finished.launch or finished.chord_call)
