"""The work that waits for the committer's thread, which takes it in rounds.

Work has one of three urgencies. A *job* is done at once. An *outcome* may wait for others to share
its commit. A *sent message* stays in the outbox until a commit can delete it without a separate
transaction.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from math import inf
from operator import attrgetter
from typing import Any, NamedTuple, TypeVar

from agentd.worker.commit.batches import Commit
from flowctl.clock import Clock
from flowctl.model.calls.messages import Outgoing

T = TypeVar("T")
Handler = Callable[[list[T]], object]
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
        self._outcomes: list[Commit] = []
        self._outcomes_due = 0.0
        self._sent: list[Outgoing] = []
        self._sent_due = 0.0
        self._is_closed = False
        self.tick_due = 0.0
        """Monotonic time at which `take` returns even without work."""

    def add(self, handler: Handler[T], items: Iterable[T]) -> None:
        """Add jobs."""
        assert handler in self._handlers
        if added := list(items):
            with self._changed:
                self._jobs.setdefault(handler, []).extend(added)
                self._changed.notify()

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
            jobs = [(h, waiting[h]) for h in self._handlers if h in waiting] if waiting else []
            most = MAX_HELD_BATCH if self._outcomes and self._outcomes[0].item.place else MAX_BATCH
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
        while (
            0 < len(self._outcomes) < MAX_BATCH
            and not (self._jobs or self._is_closed)
            and (left := self._outcomes_due - self._now()) > 0
        ):
            self._changed.wait(left)


def _input_bytes(outcomes: Sequence[Commit]) -> int:
    return sum(map(len, map(_recorded_input, outcomes))) if len(outcomes) > 1 else 0
