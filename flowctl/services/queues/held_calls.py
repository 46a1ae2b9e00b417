"""Held calls as the first messages of the queues that they came from: listed, moved, deleted and cancelled."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from msgspec import structs

from flowctl.errors import PublishFailed
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.waits import held_text
from flowctl.services.control import Control
from flowctl.services.queues import unrun_calls

BATCH = 500
"""Calls that are read, or taken out, at once."""


def listed(control: Control, call: HeldCall) -> Message:
    """Return the message of a held call for listings, with the reason and its due time."""
    is_timed = call.reason in (HoldReason.DEBOUNCE, HoldReason.RETRY)
    return structs.replace(
        call.message, reason=held_text(call, control.clock.now()),
        delayed_until=call.due_at if is_timed else None,
    )  # fmt: skip


def peek(control: Control, queue: str, limit: int, offset: int) -> list[Message]:
    """Return held messages, oldest first."""
    query = HeldQuery(ids=control.store.traffic.waits.held_ids(queue, limit, offset))
    calls = control.store.traffic.held.calls(query, limit=limit) if query.ids else []
    return [listed(control, call) for call in calls]


def pages(control: Control, queue: str) -> Iterator[list[Message]]:
    """Yield all held messages in batches."""
    for ids in _batches(control.store.traffic.waits.held_ids(queue)):
        if calls := control.store.traffic.held.calls(HeldQuery(ids=ids), limit=2 * BATCH):
            yield [listed(control, call) for call in calls]


def move(control: Control, source: str, target: str, ids: Sequence[str] | None, limit: int) -> int:
    """Publish held calls (all, the first `limit`, or those named) to another queue; return their number.

    Raises:
        PublishFailed: the target is full or missing; the scheduler sends the last batch later.
    """
    return sum(
        _publish(control, control.store.traffic.waits.take_out(some, target))
        for some in _batches(_chosen(control, source, ids, limit))
    )


def delete(control: Control, queue: str, ids: Sequence[str] | None = None) -> int:
    """Delete the held calls of a queue, or those named, and record their end; return their number."""
    count = 0
    for some in _batches(_chosen(control, queue, ids, 0)):
        messages = [gone.message for gone in control.store.traffic.waits.take_out(some, None)]
        unrun_calls.end_purged(control, queue, [messages])
        count += len(messages)
    return count


def release(control: Control, ids: Sequence[str]) -> int:
    """Return held calls to their queues, and return their number; the scheduler sends those that do not fit."""
    count = 0
    for some in _batches(ids):
        messages = control.store.traffic.waits.take_out(some)
        count += len(messages)
        with suppress(PublishFailed):
            _publish(control, messages)
    return count


def _chosen(control: Control, queue: str, ids: Sequence[str] | None, limit: int) -> list[str]:
    named = None if ids is None else set(ids)
    found = control.store.traffic.waits.held_ids(queue, limit if named is None else 0)
    return [id_ for id_ in found if named is None or id_ in named][: limit or None]


def _batches(ids: Sequence[str]) -> Iterator[Sequence[str]]:
    return (ids[start : start + BATCH] for start in range(0, len(ids), BATCH))


def _publish(control: Control, messages: Sequence[Outgoing]) -> int:
    if messages:
        control.broker.publish(messages)
        control.store.traffic.outbox.mark_sent(messages)
    return len(messages)
