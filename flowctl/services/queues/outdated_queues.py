"""Queues that still have their former `max_length` or `ttl`.

The scheduler records them as events.
"""

from flowctl.model.addresses import QueueName, address_of
from flowctl.services.control import Control

OUTDATED, REPLACED = "outdated", "replaced"
"""The actions of the events."""
_MOST_EVENTS = 1000


def names(control: Control, network: str = "") -> set[QueueName]:
    """Return the queues of a network, or of all, that are on record as outdated."""
    events = control.store.events.list("queue", network=network, newest=True, limit=_MOST_EVENTS)
    last = {event.object: event.action for event in events if event.action in (OUTDATED, REPLACED)}
    return {QueueName(queue) for queue, action in last.items() if action == OUTDATED}


def remedy(network: str, processor: str) -> str:
    """Return how the queue of a processor gets its new limits."""
    return (
        f"stop its senders and its consumer (flowctl stop {address_of(network, processor)}),"
        " and start them when `flowctl status` no longer reports the former limits;"
        " a message that is sent while the queue is replaced can be lost"
    )
