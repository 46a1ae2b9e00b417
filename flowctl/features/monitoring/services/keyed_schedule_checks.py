"""The findings about run-time schedules. Their cost does not grow with the number of schedules."""

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from itertools import islice

from flowctl.base.text.formatting import duration, plural
from flowctl.model.addresses import (
    address_of,
    named_queue,
    network_of,
    socket_name,
    socket_of,
)
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cuts import Bounded, Cut
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.stored_schedules import ALL_KEYS, ScheduleFilter, StoredSchedule
from flowctl.services.control import Control
lazy from flowctl.planning import socket_state

_MOST_CHECKED = 10
"""The schedules for which a holding run is looked for."""
_OVERDUE_AFTER = timedelta(minutes=2)
"""A leader needs up to a minute for 10,000 schedules that are due at once."""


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


def not_fired(control: Control, processors: Sequence[Processor]) -> Iterator[Finding]:
    """Yield the sockets of these processors whose schedules the leader does not fire."""
    served = {
        named_queue(processor.network, name)
        for processor in processors
        for name in (socket_name(processor.name, socket.name) for socket in processor.spec.sockets)
        if socket_state.should_run(processor, name)
    }

    schedules = control.store.schedules
    for queue in sorted(served.intersection(schedules.held_sockets())):
        yield Finding(
            "schedules",
            Severity.WARNING,
            f"the scheduler cannot read some schedules of {socket_of(queue)}, which do not fire",
            "read the log of the leader; if a time zone is unknown, update tzdata on its host"
            " and restart it",
            network=network_of(queue),
        )

    now = control.clock.now()
    for stored in schedules.due_keyed(now - _OVERDUE_AFTER, 1, with_payload=False):
        if stored.check_at and stored.socket in served:
            late = duration((now - stored.check_at).total_seconds())
            yield Finding(
                "schedules",
                Severity.WARNING,
                f"run-time schedules are up to {late} late, such as {stored.name}",
                "flowctl ls schedulers; read the log of the leader",
                network=network_of(stored.socket),
            )


def missed(control: Control, events: Sequence[Event]) -> Iterator[Finding]:
    """Yield one finding for each socket whose run-time schedules have left out times."""
    by_socket = defaultdict[tuple[str, str], list[Event]](list)
    for event in events:
        by_socket[event.network, event.object.partition(":")[0]].append(event)

    with_schedules = control.store.schedules.sockets()
    for (network, socket), of_socket in by_socket.items():
        if named_queue(network, socket) not in with_schedules:
            continue
        if not (newest := list(islice(_with_schedules(control, _last_of_each(of_socket)), 2))):
            continue

        last, stored = newest[0]
        others = "; so have others" if len(newest) > 1 else ""
        backfill = f"flowctl schedule backfill {shlex.quote(stored.address)} --from TIME"
        yield Finding(
            "schedules",
            Severity.NOTICE,
            f"schedule {last.object} has {last.note}{others}",
            f"flowctl events schedule; to run them: {backfill}",
            kind="socket",
            name=socket,
            network=network,
        )


def skipping(control: Control, events: Sequence[Event]) -> Bounded[StoredSchedule]:
    """Return the run-time schedules of the newest of these events that report an overlap."""
    overlaps = _last_of_each([event for event in events if "overlap: " in event.note])
    schedules = [stored for _, stored in _with_schedules(control, overlaps[:_MOST_CHECKED])]
    if len(overlaps) <= _MOST_CHECKED:
        return Bounded(schedules)

    part = f"the newest {_MOST_CHECKED} of {len(overlaps):,} run-time schedules"
    note = f"only {part} that skipped a time were checked for a run that holds them"
    return Bounded(schedules, (Cut(note, part),))


def _last_of_each(events: Sequence[Event]) -> list[Event]:
    """Return the last event of each run-time schedule, newest first."""
    last: dict[tuple[str, str], Event] = {}
    for event in reversed(events):
        if ":" in event.object:
            last.setdefault((event.network, event.object), event)
    return list(last.values())


def _with_schedules(
    control: Control, events: Iterable[Event]
) -> Iterator[tuple[Event, StoredSchedule]]:
    """Yield each event with its run-time schedule, if that still exists."""
    for event in events:
        socket, _, key = event.object.partition(":")
        schedule_filter = ScheduleFilter(socket=named_queue(event.network, socket), key=key)
        for stored in control.store.schedules.find(schedule_filter, with_payload=False):
            yield event, stored
