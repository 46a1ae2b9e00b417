"""The backlog of single calls and runs, as far as the database has it.

The database has the timers, the held calls and the outbox.

These reads use indexes and need no broker, so they suit callers that poll.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from datetime import datetime

from flowctl.errors import StateDenied
from flowctl.model.addresses import QueueName, is_trash
from flowctl.model.calls.held_calls import HeldCall, HeldCount, HeldQuery, HoldReason
from flowctl.model.calls.messages import Outgoing, Timer
from flowctl.model.cuts import ALL
from flowctl.services.control import Control


def timer_of(control: Control, call_id: str, *, with_payload: bool = False) -> Timer | None:
    """Return the timer of a delayed call, also one in the trash, unless that is a mere copy."""
    timer = control.store.timers.find(call_id, with_payload=with_payload)
    return None if timer and is_purged_copy(control, timer.queue, call_id) else timer


def is_purged_copy(control: Control, queue: QueueName, call_id: str) -> bool:
    """Return whether a message is in the trash although a worker has its call."""
    with suppress(StateDenied):  # an account that may only call
        return is_trash(queue) and control.store.traffic.owners.is_attended(call_id)
    return False


def find_delayed(control: Control, queue: QueueName, ids: Iterable[str]) -> set[str]:
    """Return the calls among `ids` that have a timer for a queue."""
    return control.store.timers.find_delayed(queue, ids)


def due_times(control: Control, ids: Iterable[str]) -> dict[str, datetime]:
    """Return when the delayed ones of these calls are due; nothing to a mere caller."""
    with suppress(StateDenied):
        return control.store.timers.due_times(ids)
    return {}


def count_delayed(control: Control, queues: Iterable[QueueName]) -> dict[QueueName, int]:
    """Return the number of timers of each of these queues that has any."""
    return control.store.timers.counts(queues)


def held_calls(
    control: Control, query: HeldQuery, *, limit: int, offset: int = 0
) -> list[HeldCall]:
    """Return held calls, oldest first; without their payloads and partitions if these are hidden.

    Raises:
        StateDenied: the account may only call.
    """
    read = control.store.traffic.held.calls
    with suppress(StateDenied):
        return read(query, limit=limit, offset=offset)
    return read(query, limit=limit, offset=offset, with_payload=False)


def count_held(control: Control, query: HeldQuery) -> list[HeldCount]:
    """Return how many calls are held at each socket, and why."""
    return control.store.traffic.held.counts(query, limit=ALL)


def count_approvals(control: Control, *, network: str) -> dict[QueueName, int]:
    """Return how many calls of a network, or of all, wait for a decision where."""
    query = HeldQuery(network=network, reason=HoldReason.APPROVAL)
    return {row.socket: row.count for row in count_held(control, query)}


def held_queue(control: Control, call_id: str) -> QueueName:
    """Return the queue of a call that is held, or that a worker has taken from the held calls.

    For any other call it is empty.
    """
    return control.store.traffic.waits.queue_of(call_id)


def unsent_message(control: Control, call_id: str) -> Outgoing | None:
    """Return the message of a call if the broker has not confirmed it.

    Returns None if the account may not read payloads.
    """
    with suppress(StateDenied):
        return control.store.traffic.outbox.unsent_message(call_id)
    return None


def busy_queues(control: Control, queues: Collection[QueueName]) -> set[QueueName]:
    """Return the queues for which a message is unconfirmed, or is claimed by a long call."""
    return control.store.traffic.outbox.busy_queues(queues)
