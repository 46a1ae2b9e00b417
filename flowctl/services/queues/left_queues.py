"""The names of the queues whose socket, plug or network was removed.

The scheduler parks their messages, so the database has most names. But RabbitMQ cannot list queues
over AMQP. Until their messages are parked, the names come from the events of the removals.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from datetime import datetime

from flowctl.errors import StateDenied
from flowctl.model.addresses import (
    QueueName,
    dead_queue,
    is_dead,
    is_trash,
    named_queue,
    network_of,
    replaced_queue,
    split_queue,
    unroutable_queue,
)
from flowctl.model.calls.calls import Event
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control

LEFT = "left"
"""The role of such a queue, and the action of the event that records it."""
_REMOVAL_EVENTS = (
    ("network", "removed"),
    ("socket", "removed"),
    ("plug", "removed"),
    ("queue", LEFT),
)
"""Kinds and actions of the events that name such queues."""
_PAGE = 1000


def rows(control: Control, network: str, known: Collection[QueueName]) -> list[QueueRow]:
    """Return the queues that are not `known` and may hold messages, in a network or in all."""
    traffic = control.store.traffic
    names = {name for event in _events(control, network) for name in _of(event)}
    names.update(unroutable_queue(present.name) for present in control.store.flows.networks())
    names.update(control.broker.queues())
    for table in (traffic.parked, control.store.timers, traffic.left_values):
        with suppress(StateDenied):
            names.update(table.queues())

    unknown = (name for name in names if name not in known and replaced_queue(name) not in known)
    left = [_row(name) for name in sorted(unknown) if not is_trash(name)]
    return [row for row in left if network in ("", row.network)]


def may_exist(control: Control, network: str) -> bool:
    """Return whether a network, or any, may have such queues; the broker is not asked."""
    parked = control.store.traffic.parked.queues()
    left = (name for name in parked if not (is_dead(name) or is_trash(name)))
    return any(network in ("", network_of(name)) for name in left) or any(
        control.store.events.list(kind=kind, action=action, network=network, limit=1)
        for kind, action in _REMOVAL_EVENTS
    )


def record_unparked(control: Control, before: datetime, network: str = "") -> None:
    """Record again the queues whose messages are still at the broker, if their events expire.

    Raises:
        BrokerUnavailable: it does not answer, so the events are still needed.
    """
    events = list(_events(control, network))
    names = {name for event in events for name in _of(event)}
    names -= {name for event in events if event.at >= before for name in _of(event)}
    if not names:
        return

    flows = control.store.flows
    names -= {socket.queue for socket in flows.sockets(network)}
    names -= {plug.queue for plug in flows.plugs(network)}
    depths = control.broker.depth(sorted(names))
    record(control, [name for name, depth in depths.items() if depth.total])


def record(control: Control, queues: Iterable[QueueName]) -> None:
    """Record that these queues have no consumer."""
    now = control.clock.now()
    note = "it has no consumer, and messages wait in it"
    rows_ = [_row(name) for name in queues]

    control.store.events.add(
        [
            Event(
                id=0,
                at=now,
                kind="queue",
                object=row.name,
                action=LEFT,
                note=note,
                network=row.network,
            )
            for row in rows_
        ]
    )


def _row(queue: QueueName) -> QueueRow:
    network, owner = split_queue(queue)
    is_unroutable = queue == unroutable_queue(network)
    return QueueRow(queue, network, LEFT, "messages of removed plugs" if is_unroutable else owner)


def _events(control: Control, network: str) -> Iterator[Event]:
    for kind, action in _REMOVAL_EVENTS:
        last = 0
        is_more = True
        while is_more:
            page = control.store.events.list(
                kind=kind, action=action, network=network, since_id=last, limit=_PAGE
            )
            yield from page
            is_more = len(page) == _PAGE
            last = page[-1].id if page else 0


def _of(event: Event) -> list[QueueName]:
    """Return the queues that an event names."""
    if event.kind == "network":
        return [unroutable_queue(event.object)]
    if event.kind == "queue":
        return [QueueName(event.object)]
    return of_object(event.network, event.kind, event.object)


def of_object(network: str, kind: str, name: str) -> list[QueueName]:
    """Return the queues of a socket or plug; other kinds of objects have none."""
    queue = named_queue(network, name)
    return {"socket": [queue, dead_queue(queue)], "plug": [queue]}.get(kind, [])
