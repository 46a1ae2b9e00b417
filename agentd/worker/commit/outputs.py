"""Publishes committed outputs; those that the broker refuses wait here, by queue.

A full queue is retried after a few hundredths of a second, so that its consumers do not run out of
work. Calls stay unacknowledged while their outputs wait, so the worker receives no others: back-
pressure.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial

from msgspec import Struct

from agentd.worker.call.active_call import ActiveCall
from flowctl.errors import PublishFailed
from flowctl.model.calls.messages import Outgoing
from flowctl.services.control import Control
from flowctl.system.backoff import Backoff

_PAUSES = Backoff(0.02, 0.15, factor=1.5)
"""Seconds between attempts at a full queue: short, so that messages continue soon after it has room."""
LATE = 1.0
"""Seconds after which outputs count as late; the scheduler resends old ones unless their call is leased."""
MAX_RETRY_BATCH = 256
"""Maximum messages in one attempt at a queue that was full."""
_ROUTED_BY = 4
"""Attempts after which a missing queue counts as deleted."""


class OutputBatch(Struct, eq=False):
    """Calls whose outputs are published together, and acknowledged when all are confirmed."""

    items: list[ActiveCall]
    outgoing: list[Outgoing]
    """Messages to delete from the outbox afterwards."""
    acks_later: bool = False
    """Whether the next call probably follows at once, and goes before the acknowledgement."""
    left: int = 0
    """Number of unconfirmed outputs."""
    since: float = 0.0
    is_leased: bool = False
    streams: Sequence[ActiveCall] = ()
    """The running calls whose values these are."""
    on_confirmed: Callable[[], None] | None = None
    followers: list[OutputBatch] = []
    """The batches with the outcomes of `streams`, which are not done before this one."""


_Waiting = tuple[OutputBatch, Outgoing]


@dataclass(slots=True)
class _QueueBacklog:
    """Messages that wait for one queue, in order."""

    queue: str
    waiting: deque[_Waiting] = field(default_factory=deque)
    offer: int = 1
    """Number of messages in the next attempt."""
    refusals: int = 0
    """Number of consecutive attempts at which the queue accepted nothing."""
    missing: int = 0
    """Number of consecutive attempts at which the queue did not exist."""

    @property
    def pause(self) -> float:
        """Seconds until the next attempt."""
        return _PAUSES.delay(self.refusals + 1)


class Outputs:
    """Publishes outputs; its callbacks run in any thread."""

    def __init__(
        self,
        control: Control,
        done: Callable[[OutputBatch], None],
        on_error: Callable[[str], None],
        full: Callable[[str], None],
    ) -> None:
        self._broker, self._clock = control.broker, control.clock
        self._done = done
        self._on_error = on_error
        self._full = full
        self._lock = threading.Lock()
        self._open: set[OutputBatch] = set()
        self._open_streams: set[OutputBatch] = set()
        self._lines: dict[str, _QueueBacklog] = {}

    def publish(self, batch: OutputBatch) -> None:
        """Publish the outputs of a batch, from any thread; it is done when all are confirmed."""
        if not (batch.outgoing or self._open_streams):
            self._done(batch)
            return
        batch.left, batch.since = len(batch.outgoing) + 1, self._clock.monotonic()
        with self._lock:
            self._follow_streams(batch)
            self._open.add(batch)
            now = [message for message in batch.outgoing if message.queue not in self._lines]
            self._wait(
                batch, [message for message in batch.outgoing if message.queue in self._lines]
            )
        if now:
            future = self._broker.publish_soon(now)
            future.add_done_callback(partial(self._handle_publish_result, batch, now))
        self._confirm(batch, 1)

    def _follow_streams(self, batch: OutputBatch) -> None:
        """Keep calls unacknowledged, and leased, while their values are unconfirmed; call it under the lock."""
        if batch.streams:
            self._open_streams.add(batch)
        elif ended := {id(item) for item in batch.items if item.stream}:
            for earlier in self._open_streams:
                if not ended.isdisjoint(map(id, earlier.streams)):
                    earlier.followers.append(batch)
                    batch.left += 1

    def late(self) -> list[OutputBatch]:
        """Return the unleased batches whose outputs have been waiting for a while."""
        before = self._clock.monotonic() - LATE
        with self._lock:
            return [b for b in self._open if b.since < before and not (b.is_leased or b.streams)]

    def _handle_publish_result(
        self, batch: OutputBatch, messages: Sequence[Outgoing], future: Future[None]
    ) -> None:
        error = future.exception()
        if error is None:
            self._confirm(batch, len(messages))
            return
        found = _PublishResult([(batch, message) for message in messages], error)
        if found.is_full:
            self._full(found.back[0][1].queue)
        elif found.back:
            self._on_error(str(error))
        with self._lock:
            self._wait(batch, [output for _, output in found.back])
        self._complete(found)

    def _wait(self, batch: OutputBatch, messages: Iterable[Outgoing]) -> None:
        """Append messages to the backlogs of their queues; call it under the lock."""
        for message in messages:
            backlog = self._lines.get(message.queue)
            if backlog is None:
                backlog = self._lines[message.queue] = _QueueBacklog(message.queue)
                _later(backlog.pause, partial(self._publish_next, backlog))
            backlog.waiting.append((batch, message))

    def _publish_next(self, backlog: _QueueBacklog) -> None:
        """Publish the first messages of a backlog."""
        with self._lock:
            some = [
                backlog.waiting.popleft() for _ in range(min(backlog.offer, len(backlog.waiting)))
            ]
        future = self._broker.publish_soon([output for _, output in some])
        future.add_done_callback(partial(self._on_published, backlog, some))

    def _on_published(
        self, backlog: _QueueBacklog, some: list[_Waiting], future: Future[None]
    ) -> None:
        found = _PublishResult(some, future.exception())
        with self._lock:
            backlog.waiting.extendleft(reversed(found.back))
            backlog.missing = backlog.missing + 1 if found.is_missing else 0
            # Its plug was deleted; the scheduler parks the messages
            if backlog.missing == _ROUTED_BY:
                found.lost += backlog.waiting
                backlog.waiting.clear()
            backlog.offer = (
                max(1, len(found.taken)) if found.back else min(MAX_RETRY_BATCH, 2 * backlog.offer)
            )
            backlog.refusals = 0 if found.taken else backlog.refusals + 1
            if not backlog.waiting:
                del self._lines[backlog.queue]
            is_over, is_well = not backlog.waiting, not self._lines
        if is_well:
            self._full("")
            self._on_error("")
        # First, so that batches are done in the order in which they came.
        self._complete(found)
        if not is_over:
            _later(backlog.pause if found.back else 0.0, partial(self._publish_next, backlog))

    def _complete(self, found: _PublishResult) -> None:
        lost = {output.message.id for _, output in found.lost}
        for batch in {batch for batch, _ in found.lost}:
            batch.outgoing = [
                message for message in batch.outgoing if message.message.id not in lost
            ]
        for batch, _ in (*found.taken, *found.lost):
            self._confirm(batch, 1)

    def _confirm(self, batch: OutputBatch, count: int) -> None:
        with self._lock:
            batch.left -= count
            is_done = not batch.left and batch in self._open
            if is_done:
                self._open.remove(batch)
                self._open_streams.discard(batch)
        if is_done:
            self._done(batch)
            for follower in batch.followers:
                self._confirm(follower, 1)


class _PublishResult:
    """The result of publishing some messages."""

    def __init__(self, some: Sequence[_Waiting], error: BaseException | None) -> None:
        self.taken: list[_Waiting] = []
        self.back: list[_Waiting] = []
        """To be retried; flagged as repeats if the broker did not answer."""
        self.lost: list[_Waiting] = []
        """Larger than the broker allows; these stay in the outbox."""
        reasons = error.reasons if isinstance(error, PublishFailed) else {}
        self.is_missing = "unroutable" in reasons.values()
        self.is_full = bool(reasons) and not self.is_missing
        if error is not None and not reasons:
            self.back = [(batch, output.as_repeat()) for batch, output in some]
            return
        for waiting in some:
            reason = reasons.get(waiting[1].message.id)
            kind = self.back if reason else self.taken
            (self.lost if reason == "too large" else kind).append(waiting)
        self.is_full &= bool(self.back)


def _later(delay: float, act: Callable[[], None]) -> None:
    timer = threading.Timer(delay, act)
    timer.daemon = True
    timer.start()
