"""Queues without a consumer.

Their socket, plug or network was removed while messages waited in them.

RabbitMQ cannot list queues over AMQP, so their names come from the events of the removals. Those
events expire; `remember` records a queue again that still holds messages then.

A message whose plug was removed on its way goes to the queue `parked` of its network.
"""

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime

from flowctl.model.addresses import (
    QueueName,
    dead_queue,
    is_trash,
    named_queue,
    parked_queue,
    replaced_queue,
    split_queue,
)
from flowctl.model.calls.calls import Event
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog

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
    by_name = {
        row.name: row
        for row in map(_parked_row, _networks(control))
        if network in ("", row.network)
    }
    for event in _events(control, network):
        by_name |= {row.name: row for row in _of(event)}
    for name in control.broker.queues():
        row = _row(name)
        if not is_trash(name) and network in ("", row.network):
            by_name.setdefault(name, row)
    unknown = (row for name, row in by_name.items() if name not in known)
    return [row for row in unknown if replaced_queue(row.name) not in known]


def may_exist(control: Control, network: str) -> bool:
    """Return whether a network, or any, may have such queues; the broker is not asked."""
    return any(
        control.store.events.list(kind=kind, action=action, network=network, limit=1)
        for kind, action in _REMOVAL_EVENTS
    )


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


def remember(control: Control, before: datetime, network: str = "") -> None:
    """Record again the queues that still contain messages and are only known from older events.

    Raises:
        BrokerUnavailable: it does not answer, so the events are still needed.
    """
    latest: dict[QueueName, datetime] = {}
    for event in _events(control, network):
        for row in _of(event):
            latest[row.name] = max(event.at, latest.get(row.name, event.at))
    old = [name for name, at in latest.items() if at < before]
    depths = backlog.depths(control, old) if old else {}
    record(control, [name for name, depth in depths.items() if depth.total])


def _networks(control: Control) -> list[str]:
    return [network.name for network in control.store.flows.networks()]


def _parked_row(network: str) -> QueueRow:
    return QueueRow(parked_queue(network), network, LEFT, "messages of removed plugs")


def _row(queue: QueueName) -> QueueRow:
    network, owner = split_queue(queue)
    return QueueRow(queue, network, LEFT, owner)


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


def _of(event: Event) -> Iterator[QueueRow]:
    """Yield the queues that an event names."""
    if event.kind == "network":
        yield _parked_row(event.object)
        return
    if event.kind == "queue":
        yield _row(QueueName(event.object))
    yield from map(_row, of_object(event.network, event.kind, event.object))


def of_object(network: str, kind: str, name: str) -> list[QueueName]:
    """Return the queues of a socket or plug; other kinds of objects have none."""
    queue = named_queue(network, name)
    return {"socket": [queue, dead_queue(queue)], "plug": [queue]}.get(kind, [])
