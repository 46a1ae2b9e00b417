"""Schedules of sockets."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from msgspec.structs import replace

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import address_of_queue
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import SendOptions
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Processor, Socket
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.model.summaries import ScheduleRow
from flowctl.planning import socket_state
from flowctl.planning.schedule import due_text, next_due
from flowctl.portable.celery.names import BEAT_PROCESSOR
from flowctl.services.calls import calls
from flowctl.services.cluster import fleet
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.object_names import scope


def list_schedules(control: Control, network: str = "") -> list[ScheduleRow]:
    """Return the schedules with their last and next calls."""
    flows = control.store.flows
    chosen = scope(control, network)
    processors = {
        (processor.network, processor.name): processor for processor in flows.processors(chosen)
    }
    return [
        _row(control, processor, socket, schedule)
        for socket in flows.sockets(chosen)
        if (schedule := socket.spec.schedule) is not None
        if (processor := processors.get((socket.network, socket.processor))) is not None
    ]


def _row(control: Control, processor: Processor, socket: Socket, schedule: Schedule) -> ScheduleRow:
    now = control.clock.now()
    last = control.store.scheduling.last_fire(socket.queue)
    anchor = max(last, socket.timed_at) if last else socket.timed_at
    suspension = _describe_suspension(processor, socket.name)
    fires = not (suspension or schedule.paused)
    due = next_due(schedule, anchor, since=max(anchor, now)) if fires else None
    if fires and due is None:
        due = next_due(schedule, anchor)  # its last time has passed, but was not processed
    missed = next_due(schedule, anchor) if fires else None
    if missed and missed <= now and not fleet.leader(control):
        due = missed
    is_overdue = due is not None and due <= now
    ran = control.store.scheduling.last_fire(socket.queue, called=True)
    return ScheduleRow(socket.name, socket.network, schedule, ran, due, suspension, is_overdue)


def _describe_suspension(processor: Processor, socket: str) -> str:
    """Return why no schedule calls a socket now; empty if one may."""
    obstacle = socket_state.main_obstacle(processor, socket, among=socket_state.SUSPENSIONS)
    if obstacle is None:
        return ""
    if obstacle.traits.is_in_status:
        return f"{socket} is not called: processor {processor.name} is not running"
    return f"{socket} is not called while it is {obstacle.label}; {obstacle.finding.remedy}"


def put(
    control: Control,
    address: str,
    times: Schedule | None,
    *,
    payload: str = "",
    timezone: str = "",
    catchup: Catchup | None = None,
    overlap: Overlap | None = None,
) -> ScheduleRow:
    """Set or change the schedule of a socket; omitted values are kept.

    Raises:
        InvalidInput: it has no schedule and no time is given, its only time has passed, or the
            payload is not valid JSON.
        RecipeError: the schedule cannot be read.
    """
    socket = sockets.find(control, address)
    old = socket.spec.schedule
    if old is None and times is None:
        raise InvalidInput(
            f"no times given for the schedule of {socket.name}",
            remedy="give a cron expression, --every or --at",
        )
    desired = old or Schedule()
    if times is not None:
        desired = replace(desired, cron=times.cron, every=times.every, at=_with_offset(times.at))
        _refuse_past(desired, control.clock.now())
    if payload:
        desired = replace(desired, payload=calls.json_payload(payload).body.decode())
    if timezone:
        desired = replace(desired, timezone=timezone)
    if catchup is not None:
        desired = replace(desired, catchup=catchup)
    if overlap is not None:
        desired = replace(desired, overlap=overlap)
    _write(control, socket, desired)
    return _present_row(control, socket)


def _present_row(control: Control, socket: Socket) -> ScheduleRow:
    return next(row for row in list_schedules(control, socket.network) if row.name == socket.name)


def _with_offset(text: str) -> str:
    """Add the local offset to a time without one.

    The scheduler may be in another time zone.
    """
    try:
        at = datetime.fromisoformat(text)
    except ValueError:
        return text
    return text if at.tzinfo else at.astimezone().isoformat()


def _refuse_past(schedule: Schedule, now: datetime) -> None:
    try:
        moment = datetime.fromisoformat(schedule.at)
    except ValueError:
        return
    if moment.tzinfo and moment <= now:
        raise InvalidInput(f"{schedule.at} has passed: it would never be called")


def pause(control: Control, address: str, *, paused: bool = True) -> ScheduleRow:
    """Pause or resume a schedule.

    Raises:
        InvalidInput: it has no schedule.
    """
    socket = scheduled_socket(control, address)
    assert socket.spec.schedule is not None
    _write(control, socket, replace(socket.spec.schedule, paused=paused))
    return _present_row(control, socket)


def fire(control: Control, address: str) -> CallId:
    """Call a socket now with the input of its schedule, and now as its due time.

    Returns the ID of the call.

    Raises:
        InvalidInput: it has no schedule.
    """
    socket = scheduled_socket(control, address)
    assert socket.spec.schedule is not None
    payload = calls.json_payload(socket.spec.schedule.payload)
    due = due_text(socket.spec.schedule, control.clock.now())
    return calls.send(control, socket, [payload], SendOptions(due=due))[0]


def due_of(control: Control, call: Call) -> str:
    """Return the due time that a recorded call had, as for `Message.due`.

    It is empty if no schedule started it.
    """
    with suppress(NotFound):
        while (fired := control.store.scheduling.fire_of(call.run_id)) is None:
            first = control.store.traffic.calls.get(call.run_id)
            if not first.replays:
                return ""
            call = control.store.traffic.calls.get(first.replays)
        socket = sockets.find(control, address_of_queue(fired.socket))
        return due_text(socket.spec.schedule or Schedule(), fired.due_at)
    return ""


def due_times(control: Control, calls: Sequence[Call]) -> dict[str, str]:
    """Return the `due_of` some calls by ID; calls that certainly have none are omitted.

    It needs few queries if most have none.
    """
    runs = sorted({call.run_id for call in calls})
    likely = set(control.store.scheduling.schedules_of(runs))
    likely |= {first.id for first in control.store.traffic.calls.ended_calls(runs) if first.replays}
    return {call.id: due_of(control, call) for call in calls if call.run_id in likely}


def scheduled_socket(control: Control, address: str) -> Socket:
    """Return a socket that has a schedule.

    Raises:
        InvalidInput: it has none, or the address names an entry of Celery's beat.
    """
    sender, _, entry = address.partition(":")
    if entry and BEAT_PROCESSOR in sender:
        raise InvalidInput(
            f'the entry "{entry}" belongs to the application',
            remedy=f"change it there; to pause all entries: flowctl schedule pause {sender}",
        )
    socket = sockets.find(control, address)
    if socket.spec.schedule is None:
        raise InvalidInput(f"{socket.name} has no schedule", remedy="flowctl ls schedules")
    return socket


def take(control: Control, address: str) -> str:
    """Delete the schedule of a socket, and return the name of the socket.

    Raises:
        InvalidInput: it has no schedule.
    """
    socket = scheduled_socket(control, address)
    _write(control, socket, None)
    return socket.name


def _write(control: Control, socket: Socket, schedule: Schedule | None) -> None:
    """Store the schedule of a socket in its recipe; None deletes it."""
    # Listings need this module, but not what changes networks.
    from flowctl.services.networks import network_edits

    desired = replace(socket.spec, schedule=schedule)
    change = network_edits.with_socket(socket.processor, desired, was=socket.spec)
    network_edits.carry_out(control, network_edits.edit(control, socket.network, change))
