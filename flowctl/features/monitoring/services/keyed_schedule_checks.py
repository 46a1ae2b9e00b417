"""The findings about run-time schedules. Their cost does not grow with the number of schedules."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import plural
from flowctl.model.addresses import address_of, named_queue, network_of, socket_of
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.networks.stored_schedules import ALL_KEYS, ScheduleFilter, StoredSchedule
from flowctl.services.control import Control

_MOST_CHECKED = 10
"""The schedules whose runs are searched for one that holds them."""


def stranded(control: Control, network: str) -> Iterator[Finding]:
    """Yield the removed sockets that still have run-time schedules."""
    queues = control.store.schedules.sockets(network)
    sockets = control.store.flows.sockets(network) if queues else []
    present = {socket.queue for socket in sockets}
    networks = {socket.network for socket in sockets}
    for queue in queues:
        if queue not in present and network_of(queue) in networks:
            count = control.store.schedules.count(ScheduleFilter(socket=queue))
            address = address_of(network_of(queue), socket_of(queue))
            yield Finding(
                "schedules",
                Severity.WARNING,
                f"{socket_of(queue)} was removed, but has {plural(count, 'run-time schedule')}",
                f"apply the task again, or: flowctl schedule rm '{address}:{ALL_KEYS}'",
                network=network_of(queue),
            )


def missed(events: Sequence[Event]) -> Iterator[Finding]:
    """Yield one finding for each socket whose run-time schedules have left out times."""
    by_socket = defaultdict[tuple[str, str], list[Event]](list)
    for event in events:
        socket, _, key = event.object.partition(":")
        if key:
            by_socket[event.network, socket].append(event)
    for (network, socket), of_socket in by_socket.items():
        last = of_socket[-1]
        others = "; so have others" if any(one.object != last.object for one in of_socket) else ""
        yield Finding(
            "schedules",
            Severity.NOTICE,
            f"schedule {last.object} has {last.note}{others}",
            "flowctl events schedule; to run them: flowctl schedule backfill TASK:KEY --from TIME",
            kind="socket",
            name=socket,
            network=network,
        )


def skipping(control: Control, events: Sequence[Event]) -> Iterator[StoredSchedule]:
    """Yield the run-time schedules of the newest of these events that report an overlap."""
    names = dict.fromkeys(
        (event.network, event.object)
        for event in reversed(events)
        if ":" in event.object and "overlap: " in event.note
    )
    for network, name in list(names)[:_MOST_CHECKED]:
        socket, _, key = name.partition(":")
        only = ScheduleFilter(socket=named_queue(network, socket), key=key)
        yield from control.store.schedules.find(only, with_payload=False)
