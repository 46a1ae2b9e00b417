"""Publishes committed outputs; those that the broker refuses wait here, by queue.

A full queue is retried after a few hundredths of a second, so that its consumers do not run out of
work. A call stays unacknowledged while its outputs wait, so the socket receives no further calls
(back-pressure). That wait would never end if the full queue depends on the sender
(`cyclic_waits.py`). In that case, the outputs are diverted to the timers, and the call is
acknowledged. The outputs of an approval are always diverted, because a rejection must end its
composition without delay.

The scheduler publishes old messages of the outbox again, unless the sending call has a lease. So
the committer leases the calls that `late` returns. An outage can end that lease, or give the call's
message to another worker, which then publishes the outbox. Its copies can overtake the outputs that
wait here, so these leave as repeats after an outage.
"""

import threading
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

from msgspec import Struct

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.cyclic_waits import SenderWait
from flowctl.base.system.backoff import Backoff
from flowctl.errors import PublishFailed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Outgoing, rank_of
from flowctl.model.cluster.fleet import QueueWait
from flowctl.model.networks.nodes import HOLDING
from flowctl.services.control import Control

_PAUSES = Backoff(0.02, 0.15, factor=1.5)
"""Seconds between attempts at a full queue: short, so that messages follow once it has room."""
LATE = 1.0
"""Seconds after which outputs are late; the scheduler resends old ones of calls without a lease."""
MAX_RETRY_BATCH = 256
"""Maximum messages in one attempt at a queue that was full."""
MAX_WAITING = 1024
"""Waiting messages of a socket from which its held calls are not taken; no prefetch limits them."""
_ROUTED_BY = 4
"""Attempts after which a missing queue counts as deleted."""


class OutputBatch(Struct, eq=False):
    """One call's outputs, whose confirmation acknowledges it; or calls without any outputs."""

    calls: list[ActiveCall]
    outgoing: list[Outgoing]
    """Messages to delete from the outbox afterwards."""
    acks_later: bool = False
    """Whether the next call probably follows at once, and goes before the acknowledgement."""
    left: int = 0
    """Number of unconfirmed outputs."""
    accepted: list[Outgoing] = []
    """Confirmed messages of `outgoing`, which `take_accepted` has not returned."""
    since: float = 0.0
    is_leased: bool = False
    """Whether the committer has leased its calls because their outputs are late."""
    stream: ActiveCall | None = None
    """The running call whose values these are."""
    on_confirmed: Callable[[], None] | None = None
    followers: list[OutputBatch] = []
    """The batch with the outcome of `stream`, which is not done before this one."""

    @property
    def socket(self) -> str:
        """The socket that sends the outputs; empty if no call waits for them."""
        sender = self.calls[0] if self.calls else self.stream
        return sender.route.socket.name if sender else ""


Output = tuple[OutputBatch, Outgoing]
"""A message with its batch."""
_Part = tuple[QueueName, int]
"""A queue and the rank of a priority: `max_length` applies to each separately."""


@dataclass(slots=True)
class _QueueBacklog:
    """Messages that wait for one part of a queue, in order."""

    part: _Part
    moved_at: datetime
    """When it began, or the queue last accepted a message."""
    waiting: deque[Output] = field(default_factory=deque)
    sockets: Counter[str] = field(default_factory=Counter)
    """The number of unconfirmed messages of each sender."""
    is_full: bool = False
    """Whether the messages wait for room, and not for the broker."""
    error: str = ""
    """Why the broker has not taken the last attempt, unless the queue is full."""
    offer: int = 1
    """Number of messages in the next attempt."""
    refusals: int = 0
    """Number of consecutive attempts at which the queue accepted nothing."""
    missing: int = 0
    """Number of consecutive attempts at which the queue did not exist."""
    has_new_cycle: bool = False
    """Whether some of its messages may have to be diverted."""

    @property
    def pause(self) -> float:
        """Seconds until the next attempt."""
        return _PAUSES.delay(self.refusals + 1)


class Outputs:
    """Publishes outputs; its callbacks run in any thread."""

    def __init__(
        self,
        control: Control,
        done: Callable[[list[OutputBatch]], None],
        on_error: Callable[[str], None],
        on_waits: Callable[[list[QueueWait]], None],
        on_diverted: Callable[[list[Output]], None],
    ) -> None:
        """`on_waits` gets `waits` when their queues or sockets change.

        `on_error` gets why messages wait for the broker, and an empty text when none does any more.

        `on_diverted` gets the outputs to store as timers; call `confirm_diverted` afterwards.
        Neither may block.
        """
        self._broker = control.broker
        self._clock = control.clock
        self._done = done
        self._on_error = on_error
        self._on_waits = on_waits
        self._on_diverted = on_diverted
        self._cyclic: set[SenderWait] = set()
        self._lock = threading.Lock()
        self._open: set[OutputBatch] = set()
        self._open_streams: set[OutputBatch] = set()
        self._lines: dict[_Part, _QueueBacklog] = {}
        self._reported_error = ""
        self._reported: list[tuple[QueueName, tuple[str, ...]]] = []

    def publish(self, batches: list[OutputBatch]) -> None:
        """Publish the outputs of batches, from any thread; each is done when its own are confirmed.

        Batches that need no further attempt are done together, and so share an acknowledgement.
        """
        outputs = [(batch, message) for batch in batches for message in batch.outgoing]
        if not (outputs or self._open_streams):
            self._done(batches)
            return

        now = self._clock.monotonic()
        with self._lock:
            for batch in batches:
                batch.left = len(batch.outgoing) + 1  # the first attempt counts, too
                batch.since = now
                if batch.stream:
                    self._open_streams.add(batch)
                elif self._open_streams:
                    self._follow_streams(batch)
            self._open.update(batches)

            if self._lines:
                self._wait([output for output in outputs if _part(output) in self._lines])
                outputs = [output for output in outputs if _part(output) not in self._lines]
                self._report_waits()

        if outputs:
            future = self._broker.publish_soon(list(map(_to_publish, outputs)))
            future.add_done_callback(partial(self._on_first_attempt, batches, outputs))
        else:
            self._confirm(batches)

    def _follow_streams(self, batch: OutputBatch) -> None:
        """Keep a call unacknowledged, and leased, while its values are unconfirmed.

        Call this under the lock.
        """
        if ended := {id(call) for call in batch.calls if call.stream}:
            for earlier in self._open_streams:
                if id(earlier.stream) in ended:
                    earlier.followers.append(batch)
                    batch.left += 1

    def divert(self, cyclic: set[SenderWait]) -> None:
        """Divert the outputs of these senders that these queues refuse, from now on."""
        with self._lock:
            queues = {queue for _, queue in cyclic - self._cyclic}
            self._cyclic |= cyclic
            for (queue, _), backlog in self._lines.items():
                backlog.has_new_cycle |= queue in queues

    def confirm_diverted(self, outputs: Sequence[Output]) -> None:
        """Stop waiting for messages that are timers now."""
        with self._lock:
            _disown(outputs)
        self._confirm([batch for batch, _ in outputs])

    def late(self) -> list[OutputBatch]:
        """Return the unleased batches whose outputs have been waiting for a while."""
        before = self._clock.monotonic() - LATE
        with self._lock:
            return [b for b in self._open if b.since < before and not (b.is_leased or b.stream)]

    def leased_calls(self) -> list[ActiveCall]:
        """Return the committed calls whose outputs wait in the outbox, under their lease."""
        with self._lock:
            return [call for batch in self._open if batch.is_leased for call in batch.calls]

    def take_accepted(self) -> list[Outgoing]:
        """Return the confirmed messages of late batches, to be deleted from the outbox now.

        While its row is there, a message cannot return to its queue, as after a decision.
        """
        before = self._clock.monotonic() - LATE
        with self._lock:
            late = [batch for batch in self._open if batch.accepted and batch.since < before]
            outputs = [(batch, message) for batch in late for message in batch.accepted]
            for batch in late:
                batch.accepted = []
            _disown(outputs)
        return [message for _, message in outputs]

    def waits(self) -> list[QueueWait]:
        """Return the full queues that outputs wait for."""
        with self._lock:
            return self._list_waits()

    def saturated_sockets(self) -> set[str]:
        """Return the sockets of which `MAX_WAITING` messages wait for one queue."""
        with self._lock:
            senders = (
                sender for backlog in self._lines.values() for sender in backlog.sockets.items()
            )
            return {socket for socket, count in senders if count >= MAX_WAITING}

    def _list_waits(self) -> list[QueueWait]:
        return [
            QueueWait(
                queue=queue,
                sockets=tuple(sorted(filter(None, +backlog.sockets))),
                since=backlog.moved_at,
            )
            for (queue, _), backlog in self._lines.items()
            if backlog.is_full
        ]

    def _report_waits(self) -> None:
        """Call it under the lock, so that the reports keep their order."""
        waits = self._list_waits()
        names = [(wait.queue, wait.sockets) for wait in waits]
        if names != self._reported:
            self._reported = names
            self._on_waits(waits)

        # Derived from what waits, so that it cannot outlast a message that has left another way.
        error = next((backlog.error for backlog in self._lines.values() if backlog.error), "")
        if bool(error) != bool(self._reported_error):
            self._reported_error = error
            self._on_error(error)

    def _on_first_attempt(
        self, batches: list[OutputBatch], outputs: list[Output], future: Future[None]
    ) -> None:
        error = future.exception()
        if error is None:
            self._confirm(batches + self._record_published(outputs))
            return

        result = _PublishResult(outputs, error)
        with self._lock:
            self._wait(result.back)
            for part in set(map(_part, result.back)) & self._lines.keys():
                self._lines[part].is_full = result.is_full
                self._lines[part].error = result.outage
            self._report_waits()

        self._confirm(batches + self._record_published(result.taken, result.lost))

    def _without_diverted(self, outputs: Iterable[Output]) -> list[Output]:
        """Divert the outputs that must not wait here, and return the others."""
        kept = []
        diverted = []
        for output in outputs:
            if _must_not_wait(output, self._cyclic):
                diverted.append(output)
            else:
                kept.append(output)
        if diverted:
            self._on_diverted(diverted)
        return kept

    def _wait(self, outputs: Iterable[Output]) -> None:
        """Append messages to the backlogs of their queues; call it under the lock."""
        for batch, message in self._without_diverted(outputs):
            # Without a call whose lease protects it, the scheduler may publish it as well.
            output = batch, message if batch.socket else message.as_repeat()
            part = _part(output)
            backlog = self._lines.get(part)
            if backlog is None:
                backlog = self._lines[part] = _QueueBacklog(part, self._clock.now())
                _later(backlog.pause, partial(self._publish_next, backlog))
            backlog.waiting.append(output)
            backlog.sockets[batch.socket] += 1

    def _publish_next(self, backlog: _QueueBacklog) -> None:
        """Publish the first messages of a backlog."""
        with self._lock:
            outputs = [
                backlog.waiting.popleft() for _ in range(min(backlog.offer, len(backlog.waiting)))
            ]
        future = self._broker.publish_soon(list(map(_to_publish, outputs)))
        future.add_done_callback(partial(self._on_published, backlog, outputs))

    def _on_published(
        self, backlog: _QueueBacklog, outputs: list[Output], future: Future[None]
    ) -> None:
        result = _PublishResult(outputs, future.exception())
        with self._lock:
            self._advance(backlog, result)
            is_over = not backlog.waiting
            if is_over:
                del self._lines[backlog.part]
            self._report_waits()
        # First, so that batches are done in the order in which they came.
        self._confirm(self._record_published(result.taken, result.lost))
        if not is_over:
            _later(backlog.pause if result.back else 0.0, partial(self._publish_next, backlog))

    def _advance(self, backlog: _QueueBacklog, result: _PublishResult) -> None:
        """Update a backlog after an attempt; call it under the lock."""
        backlog.waiting.extendleft(reversed(result.back))
        backlog.missing = backlog.missing + 1 if result.is_missing else 0
        # Its plug was deleted; the scheduler parks the messages
        if backlog.missing == _ROUTED_BY:
            result.lost += backlog.waiting
            backlog.waiting.clear()

        backlog.sockets.subtract(batch.socket for batch, _ in (*result.taken, *result.lost))
        if backlog.has_new_cycle:  # only now, because no attempt is under way
            backlog.has_new_cycle = False
            backlog.waiting = deque(self._without_diverted(backlog.waiting))
            backlog.sockets = Counter(batch.socket for batch, _ in backlog.waiting)

        backlog.error = result.outage
        backlog.refusals = 0 if result.taken else backlog.refusals + 1
        if result.taken:
            backlog.moved_at = self._clock.now()
        if result.back:
            backlog.is_full = result.is_full
            backlog.offer = max(1, len(result.taken))
        else:
            backlog.offer = min(MAX_RETRY_BATCH, 2 * backlog.offer)

    def _record_published(
        self, taken: Sequence[Output], lost: Sequence[Output] = ()
    ) -> list[OutputBatch]:
        """Return the batch of each message that no longer waits; lost ones stay in the outbox."""
        with self._lock:
            for batch, message in taken:
                batch.accepted.append(message)
            _disown(lost)
        return [batch for batch, _ in (*taken, *lost)]

    def _confirm(self, batches: list[OutputBatch]) -> None:
        """Count one confirmation for each time that a batch is listed."""
        done = []
        pending = batches.copy()
        with self._lock:
            for batch in pending:  # grows during the iteration
                batch.left -= 1
                if not batch.left:
                    done.append(batch)
                    pending += batch.followers
            self._open.difference_update(done)
            if self._open_streams:
                self._open_streams.difference_update(done)
        if done:
            self._done(done)


def _part(output: Output) -> _Part:
    outgoing = output[1]
    return outgoing.queue, rank_of(outgoing.message.priority)


def _to_publish(output: Output) -> Outgoing:
    batch, outgoing = output
    sender = batch.calls[0] if batch.calls else batch.stream
    return outgoing.as_repeat() if sender and sender.has_met_outage else outgoing


def _must_not_wait(output: Output, cyclic: set[SenderWait]) -> bool:
    """Return whether a message follows a decision, is for its sender's queue, or in a cycle."""
    batch, outgoing = output
    if not batch.calls:
        return False
    sender = batch.calls[0]
    if sender.route.processor.spec.type in HOLDING:
        return True
    if outgoing.queue == sender.route.socket.queue:  # a join sends its combinations there, too
        return True
    return (batch.socket, outgoing.queue) in cyclic


def _disown(outputs: Sequence[Output]) -> None:
    """Keep the batches of these messages from deleting them in the outbox; needs the lock."""
    ids = {outgoing.message.id for _, outgoing in outputs}
    for batch in {batch for batch, _ in outputs}:
        batch.outgoing = [sent for sent in batch.outgoing if sent.message.id not in ids]


class _PublishResult:
    """The result of publishing some messages."""

    def __init__(self, some: Sequence[Output], error: BaseException | None) -> None:
        self.taken: list[Output] = []
        self.back: list[Output] = []
        """To be retried; flagged as repeats if the broker did not answer."""
        self.lost: list[Output] = []
        """Larger than the broker allows; these stay in the outbox."""

        self._error = error
        reasons = error.reasons if isinstance(error, PublishFailed) else {}
        self.is_missing = "unroutable" in reasons.values()
        self.is_full = bool(reasons) and not self.is_missing

        if error is not None and not reasons:
            self.back = [(batch, output.as_resent()) for batch, output in some]
            return

        for waiting in some:
            reason = reasons.get(waiting[1].message.id)
            kind = self.back if reason else self.taken
            (self.lost if reason == "too large" else kind).append(waiting)
        self.is_full &= bool(self.back)

    @property
    def outage(self) -> str:
        """Why messages must be retried although their queues are not full; else empty."""
        return str(self._error) if self.back and not self.is_full else ""


def _later(delay: float, act: Callable[[], None]) -> None:
    timer = threading.Timer(delay, act)
    timer.daemon = True
    timer.start()
