"""Lists schedules with their last and next calls: all declared ones, and a page of the others."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.model.addresses import network_of, socket_of
from flowctl.model.networks.flow import Processor, Socket
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.model.summaries import ScheduleRow
from flowctl.planning.periods import due_time
from flowctl.planning.schedule import next_due
from flowctl.services.control import Control
lazy from flowctl.planning import socket_state
lazy from flowctl.services.cluster import fleet


def declared_by(control: Control, socket: Socket) -> StoredSchedule:
    """Return the schedule that a socket declares, also if no scheduler has copied it yet."""
    assert socket.spec.schedule is not None
    last = control.store.scheduling.last_fire(socket.queue, size=socket.spec.schedule.period)
    last = last and due_time(socket.spec.schedule, last)
    return StoredSchedule(
        socket=socket.queue,
        schedule=socket.spec.schedule,
        timed_at=socket.timed_at,
        handled_until=max(last, socket.timed_at) if last else socket.timed_at,
    )


def declared(control: Control, network: str) -> list[StoredSchedule]:
    """Return the declared schedules of a network; of all if it is empty."""
    sockets = control.store.flows.sockets(network)
    return [declared_by(control, socket) for socket in sockets if socket.spec.schedule]


def rows_of(control: Control, schedules: Sequence[StoredSchedule]) -> list[ScheduleRow]:
    """Return the row of each schedule."""
    if not schedules:
        return []

    networks = {network_of(stored.socket) for stored in schedules}
    chosen = networks.pop() if len(networks) == 1 else ""
    flows = control.store.flows
    processors = {(one.network, one.name): one for one in flows.processors(chosen)}
    scheduled = {stored.socket for stored in schedules}
    sockets = [socket for socket in flows.sockets(chosen) if socket.queue in scheduled]

    hidden = {socket.queue for socket in sockets if socket.spec.hide_input}
    suspensions = {
        socket.queue: _describe_suspension(processor, socket.name)
        for socket in sockets
        if (processor := processors.get((socket.network, socket.processor)))
    }

    last_runs = control.store.scheduling.last_runs([stored.fire_name for stored in schedules])
    has_leader = bool(fleet.leader(control))
    now = control.clock.now()

    rows = []
    for stored in schedules:
        suspension = suspensions.get(stored.socket)
        due = None
        if suspension == "" and not stored.schedule.paused:
            with suppress(InvalidInput):  # a time zone that this host does not know
                due = _next_call(stored, now, has_leader=has_leader)

        is_hidden = stored.key and stored.socket in hidden
        last_run = last_runs.get(stored.fire_name)
        if last_run and (size := stored.schedule.period):
            last_run = control.store.scheduling.last_fire(stored.socket, called=True, size=size)
        row = ScheduleRow(
            socket_of(stored.socket),
            network_of(stored.socket),
            replace(stored.schedule, payload="") if is_hidden else stored.schedule,
            last_run and due_time(stored.schedule, last_run),
            due,
            suspension or "",
            is_overdue=due is not None and due <= now,
            key=stored.key,
            tags=stored.tags,
            is_stranded=suspension is None,
        )
        rows.append(row)

    return rows


def _next_call(stored: StoredSchedule, now: datetime, *, has_leader: bool) -> datetime | None:
    """Return the next due time, or a past one that no scheduler handles."""
    anchor = stored.handled_until
    first = next_due(stored.schedule, anchor)
    if first is None or first > now or not has_leader:
        return first
    return next_due(stored.schedule, anchor, since=now) or first


def _describe_suspension(processor: Processor, socket: str) -> str:
    """Return why no schedule calls a socket now; empty if one may."""
    obstacle = socket_state.main_obstacle(processor, socket, among=socket_state.SUSPENSIONS)
    if obstacle is None:
        return ""
    if obstacle.traits.is_in_status:
        return f"{socket} is not called: processor {processor.name} is not running"
    return f"{socket} is not called while it is {obstacle.label}; {obstacle.finding.remedy}"
