"""Publishes messages left in the outbox by crashed senders.

Each message is marked as a repeat, so that the receiver checks for duplicates. This module also
returns claimed calls to their queues when their leases have expired.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

import msgspec

from flowctl.base.daemons.time_scale import scaled
from flowctl.errors import PublishFailed
from flowctl.model.addresses import is_parked, network_of, unroutable_queue
from flowctl.model.calls.call_events import ORPHANED
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Outgoing
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.networks import renamed_queues
from flowctl.services.queues import parking

log = logging.getLogger(__name__)

BATCH = 500
PUBLISH_TIMEOUT = 10.0
"""Seconds to wait for the broker's confirmations."""
SLOW_WORKER_AGE = 60.0
"""Seconds after which the messages of a living worker are published, too."""
RESEND_AFTER = 20.0
"""Seconds in which a living worker would have renewed its claims, and recorded its steps."""


def publish(control: Control, messages: Sequence[Outgoing]) -> dict[str, str]:
    """Publish messages from the outbox and delete them there; return ids and reasons of refusals.

    Refused messages stay for the next sweep.
    """
    refused: dict[str, str] = {}
    try:
        control.broker.publish(messages, timeout=PUBLISH_TIMEOUT)
    except PublishFailed as error:
        refused = error.reasons
    _forget(control, [message for message in messages if message.message.id not in refused])
    return refused


class Sweeps:
    """The sweeps of one term.

    Messages also age during an outage of the database, which keeps a worker from recording the
    steps that it has run. So living workers first get time to do that.
    """

    def __init__(self, control: Control, flow_cache: FlowCache) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._began = control.clock.monotonic()

    def run(self, now: datetime, age: float) -> int:
        """Do what `sweep` does."""
        control = self._control
        connected_since = max(self._began, control.store.last_lost_at)
        is_early = control.clock.monotonic() - connected_since < scaled(RESEND_AFTER)
        return sweep(control, self._flow_cache, now, age, spares_workers=is_early)


def sweep(
    control: Control,
    flow_cache: FlowCache,
    now: datetime,
    age: float,
    *,
    spares_workers: bool = False,
) -> int:
    """Publish what has been in the outbox for more than `age` seconds; return the number.

    The messages of a living worker wait longer. It is probably only slow, and its own copy is not
    flagged as a repeat, so the call could run twice. With `spares_workers`, they stay at any age.

    Raises:
        PublishFailed: the broker refused some messages, which stay in the outbox.
    """
    _tidy_held_calls(control)
    sweeper = _Sweeper(control, flow_cache)
    sweeper.publish(now - timedelta(seconds=age), waits_for_workers=True)
    if sweeper.has_waited and not spares_workers:
        longest = max(age, scaled(SLOW_WORKER_AGE))
        sweeper.publish(now - timedelta(seconds=longest), waits_for_workers=False)
    if sweeper.refused:
        raise PublishFailed(sweeper.refused)
    return sweeper.published


def _tidy_held_calls(control: Control) -> None:
    """Return the held calls to the outbox that cannot stay at their removed or renamed socket."""
    held = control.store.traffic.held
    if sockets := held.missing_sockets():
        renamed = renamed_queues.present_names(control, sockets)
        for socket in sockets:
            held.tidy_missing(socket, is_renamed=socket in renamed)


class _Sweeper:
    """One sweep of the outbox; messages that have to stay do not block those for other queues."""

    def __init__(self, control: Control, flow_cache: FlowCache) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self.published = 0
        self.refused: dict[str, str] = {}
        """The broker's reason for each message that stays."""
        self.has_waited = False
        """Whether any message was left to its worker."""

    def publish(self, before: datetime, *, waits_for_workers: bool) -> None:
        """Publish the messages that were written before a moment."""
        store = self._control.store
        blocked: set[str] = set()
        while page := store.traffic.outbox.list_unsent(before, BATCH, without=blocked):
            if delayed := [message.as_repeat() for message in page if message.delay]:
                store.timers.adopt(delayed)
                continue

            if letters := [message for message in page if is_parked(message.queue)]:
                parking.park_unsent(self._control, letters)
                continue

            waiting = self._left_to_workers(page) if waits_for_workers else []
            self.has_waited |= bool(waiting)
            waiting_ids = {message.message.id for message in waiting}
            due = (message for message in page if message.message.id not in waiting_ids)
            stuck = [message for part in _with_distinct_ids(due) for message in self._send(part)]

            if len(page) < BATCH:
                break
            blocked |= {message.queue for message in (*waiting, *stuck)}

    def _left_to_workers(self, messages: Sequence[Outgoing]) -> list[Outgoing]:
        """Return the messages whose workers live and can publish them, as their queues exist."""
        if not any(message.publisher for message in messages):
            return []
        living = self._control.store.worker_reports.processes()
        queues = self._flow_cache.fresh().consumers
        return [
            message
            for message in messages
            if message.publisher in living and message.queue in queues
        ]

    def _send(self, messages: Sequence[Outgoing]) -> list[Outgoing]:
        """Publish messages as repeats; return those that stay in the outbox."""
        refused = publish(self._control, [message.as_resent() for message in messages])
        left = [message for message in messages if message.message.id in refused]
        self.published += len(messages) - len(left)
        parked = _park(self._control, self._flow_cache, left, refused) if left else set()
        self.refused |= {name: why for name, why in refused.items() if name not in parked}
        return [message for message in left if message.message.id not in parked]


def _with_distinct_ids(messages: Iterable[Outgoing]) -> Iterator[list[Outgoing]]:
    """Yield the messages in their order, in parts that have each ID only once.

    The broker names refusals by ID. If a queue had room for only one of two attempts of a call,
    both would count as refused, and the first would take that room again in each sweep.
    """
    part: dict[str, Outgoing] = {}
    for message in messages:
        if message.message.id in part:
            yield list(part.values())
            part = {}
        part[message.message.id] = message

    if part:
        yield list(part.values())


class LeasedCalls:
    """Long calls that are held by a claim instead of a delivery, in one term.

    Their expiry was written by the clock of another host. So a claim counts as expired only if it
    also stays unchanged for a while; one without a worker is free at once.
    """

    def __init__(self, control: Control) -> None:
        self._control = control
        self._seen: dict[tuple[str, datetime], float] = {}

    def reissue(self, now: datetime) -> int:
        """Put calls of silent workers back into the outbox; return their number."""
        moment = self._control.clock.monotonic()
        claims = self._control.store.traffic.owners.expired_claims(now, BATCH)
        self._seen = {
            key: self._seen.get(key, moment)
            for key in ((claim.call_id, claim.expires_at) for claim in claims)
        }

        silent = [
            claim
            for claim in claims
            if not claim.worker
            or moment - self._seen[claim.call_id, claim.expires_at] >= RESEND_AFTER
        ]

        if silent:
            back = self._control.store.traffic.outbox.reissue(silent)
            self._control.store.events.add([_lost_start_event(message, now) for message in back])
            log.info("reassigned %d long calls of silent workers", len(silent))
        return len(silent)


def _lost_start_event(back: Outgoing, now: datetime) -> Event:
    """Return the event that counts a lost start: a call that kills every worker finally fails."""
    message = back.message
    return Event(
        id=0,
        at=now,
        kind="call",
        object=message.id,
        action=ORPHANED,
        note="its worker died during the call; its message returns to the queue",
        network=network_of(back.queue),
        run_id=message.run_id,
    )


def _park(
    control: Control,
    flow_cache: FlowCache,
    messages: Sequence[Outgoing],
    refused: Mapping[str, str],
) -> set[str]:
    """Move messages of deleted queues to `<network>.unroutable`, or to that of a new name.

    Returns their IDs.
    """
    known = flow_cache.fresh().consumers
    lost = [
        message
        for message in messages
        if refused[message.message.id] == "unroutable" and message.queue not in known
    ]
    if not lost:
        return set()

    names = renamed_queues.present_names(control, sorted({message.queue for message in lost}))
    moved = [
        msgspec.structs.replace(message, queue=names[message.queue])
        if names.get(message.queue) in known
        else _to_unroutable(message)
        for message in lost
    ]

    control.broker.publish([sent for sent in moved if sent.is_for_broker], timeout=PUBLISH_TIMEOUT)
    parking.park_unsent(control, [sent for sent in moved if not sent.is_for_broker])
    _forget(control, lost)

    log.warning(
        "the queues of %d messages were deleted; moved them to %s", len(lost), moved[0].queue
    )
    return {message.message.id for message in lost}


def _to_unroutable(outgoing: Outgoing) -> Outgoing:
    message = msgspec.structs.replace(
        outgoing.message, reason="unroutable", origin=outgoing.queue, again=True
    )
    return Outgoing(queue=unroutable_queue(network_of(outgoing.queue)), message=message)


def _forget(control: Control, messages: Sequence[Outgoing]) -> None:
    if messages:
        control.store.traffic.outbox.mark_sent(messages)
