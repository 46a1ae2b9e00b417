"""The commands for schedules.

An address such as `report` names the schedule that a task declares, and `report:KEY` one of its
run-time schedules.
"""

import shlex
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime

from msgspec.structs import replace

from flowctl.base.text.formatting import plural
from flowctl.errors import Denied, InvalidInput, NotFound
from flowctl.model.addresses import (
    QueueName,
    address_of,
    address_of_queue,
    network_of,
    processor_of,
    socket_of,
    split_name,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import NOT_DUE, Due, Payload, SendOptions
from flowctl.model.cluster.journal import Entry
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.model.networks.stored_schedules import (
    ALL_KEYS,
    ScheduleFilter,
    StoredSchedule,
)
from flowctl.model.summaries import ScheduleRow
from flowctl.planning.periods import last_complete
from flowctl.planning.schedule import due_in_zone, zone_of
from flowctl.portable.celery.names import BEAT_PROCESSOR
from flowctl.recipe.load import run_time_schedules
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.services import change_log
lazy from flowctl.services.calls import calls, due_labels, keyed_schedules, schedule_list
lazy from flowctl.services.calls.argument_checks import check as check_arguments
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.networks.network_edits import carry_out as carry_out_edit
lazy from flowctl.services.networks.network_edits import edit as edit_network
lazy from flowctl.services.networks.network_edits import with_socket

PAGE_SIZE = 100
_ALL = ScheduleFilter()


def list_schedules(
    control: Control, schedule_filter: ScheduleFilter = _ALL, page: int = 1, size: int = PAGE_SIZE
) -> list[ScheduleRow]:
    """Return a page of run-time schedules; the first page begins with the declared schedules."""
    has_declared = page == 1 and not schedule_filter.tags
    declared = schedule_list.declared(control, schedule_filter.network) if has_declared else []
    chosen = [stored for stored in declared if schedule_filter.socket in ("", stored.socket)]
    keyed = keyed_schedules.find(control, schedule_filter, size, (page - 1) * size)
    return schedule_list.rows_of(control, [*chosen, *keyed])


def has_key(address: str) -> bool:
    """Return whether an address names run-time schedules; `report:*` names all of a task."""
    task, colon, _ = address.partition(":")
    return bool(colon) and BEAT_PROCESSOR not in task


def filter_of(control: Control, network: str, socket: str, tags: Sequence[str]) -> ScheduleFilter:
    """Return the filter of a listing; `socket` is empty, or a name such as `tasks.report`."""
    chosen = scope(control, network)
    queue = _queue_of(control, address_of(chosen, socket) if chosen else socket) if socket else ""
    return ScheduleFilter(network=chosen, socket=queue, tags=tuple(tags))


def select_keyed(control: Control, address: str) -> ScheduleFilter:
    """Return the filter for `TASK:KEY` or `TASK:*`; the task may have been removed.

    Raises:
        NotFound: no schedule matches.
    """
    task, _, key = address.partition(":")
    if key != ALL_KEYS:
        run_time_schedules.check_key(key)
    queue = _queue_of(control, task)
    schedule_filter = ScheduleFilter(socket=queue, key="" if key == ALL_KEYS else key)
    if not control.store.schedules.find(schedule_filter, 1, with_payload=False):
        raise NotFound("schedule", address, remedy="flowctl ls schedules")
    return schedule_filter


def _queue_of(control: Control, task: str) -> QueueName:
    """Return the queue of a socket, or of a removed socket that has run-time schedules."""
    try:
        return sockets.find(control, task).queue
    except NotFound:
        network, name = split_name(task)
        stranded = [
            queue
            for queue in control.store.schedules.sockets(scope(control, network))
            if name in (socket_of(queue), socket_of(queue).partition(".")[2])
        ]
        if len(stranded) != 1:
            raise
        return stranded[0]


def find_keyed(control: Control, address: str) -> StoredSchedule:
    """Return the run-time schedule `TASK:KEY`.

    Raises:
        NotFound: there is none.
        InvalidInput: the key is `*`.
    """
    schedule_filter = select_keyed(control, address)
    if not schedule_filter.key:
        raise InvalidInput(f"this needs one schedule, not {address}", remedy="give its key")
    for stored in keyed_schedules.find(control, schedule_filter):
        return stored
    raise NotFound("schedule", address)


def find(control: Control, address: str) -> tuple[Socket, StoredSchedule]:
    """Return a schedule with its socket; raises `NotFound` or `InvalidInput`."""
    if not has_key(address):
        socket = scheduled_socket(control, address)
        return socket, schedule_list.declared_by(control, socket)
    stored = find_keyed(control, address)
    return sockets.find(control, address_of_queue(stored.socket)), stored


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
    socket, keyed = (
        find(control, address) if has_key(address) else (_socket(control, address), None)
    )
    old = keyed.schedule if keyed else socket.spec.schedule
    if old is None and times is None:
        raise InvalidInput(
            f"no times given for the schedule of {socket.name}",
            remedy="give a cron expression, --every or --at",
        )

    desired = old or Schedule()
    if timezone:
        desired = replace(desired, timezone=timezone)
    if times is not None:
        desired = replace(desired, cron=times.cron, every=times.every, at=times.at)
        is_local = not timezone and desired.timezone == "UTC"
        desired = replace(desired, at=_with_offset(desired, is_local=is_local))
        _refuse_past(desired, control.clock.now())
    if payload:
        desired = replace(desired, payload=calls.json_payload(payload).body.decode())
    if catchup is not None:
        desired = replace(desired, catchup=catchup)
    if overlap is not None:
        desired = replace(desired, overlap=overlap)

    if keyed:
        _replace_keyed(control, socket, keyed, desired)
    else:
        _write(control, socket, desired)
    return _present_row(control, address)


def _replace_keyed(control: Control, socket: Socket, old: StoredSchedule, new: Schedule) -> None:
    payload = _arguments(new)
    if new.payload != old.schedule.payload:
        check_arguments(control, socket, [payload])
    new = replace(new, payload=keyed_schedules.payload_text(payload))
    keyed = keyed_schedules.NewSchedule(old.key, new, old.tags)

    def save() -> int:
        keyed_schedules.save(control, socket, keyed, keeps_pause=True)
        return 1

    _record(control, "set", old.schedule_filter, save)


def _record(
    control: Control, verb: str, schedule_filter: ScheduleFilter, change: Callable[[], int]
) -> int:
    """Change run-time schedules with an entry in the history, and return their number.

    The change cannot be undone. Without its entry, `undo` would revert the change before it.
    """
    queue = QueueName(schedule_filter.socket)
    socket = socket_of(queue)
    name = f"{socket}:{schedule_filter.key or ALL_KEYS}"
    command = f"flowctl schedule {verb} {shlex.quote(name)}"

    def work() -> tuple[int, Entry]:
        count = change()
        entry = change_log.entry_of(control, f"schedule {verb}", command, network_of(queue))
        objects = f"socket/{socket}", f"processor/{processor_of(socket)}"
        result = f"{name}: {plural(count, 'run-time schedule')}"
        return count, replace(entry, objects=objects, result=result)

    return control.store.journal.keep(work)


def _arguments(schedule: Schedule) -> Payload:
    """Return the input of the calls of a run-time schedule."""
    if not schedule.payload:
        raise Denied(
            "this account may not read the arguments of the schedule",
            remedy="use an account whose payloads are not hidden",
        )
    if not schedule.payload.startswith("{"):
        raise InvalidInput(
            "the payload of a run-time schedule is an object with the arguments by name",
            remedy="""write it as '{"tenant": "acme"}'""",
        )
    return Payload(body=schedule.payload.encode(), content_type=ARGUMENTS)


def _present_row(control: Control, address: str) -> ScheduleRow:
    stored = find_keyed(control, address) if has_key(address) else find(control, address)[1]
    return schedule_list.rows_of(control, [stored])[0]


def _with_offset(schedule: Schedule, *, is_local: bool) -> str:
    """Return `at` with a UTC offset, by default that of the schedule's zone or of local time."""
    try:
        at = datetime.fromisoformat(schedule.at)
    except ValueError:
        return schedule.at
    if at.tzinfo:
        return schedule.at
    return (at.astimezone() if is_local else at.replace(tzinfo=zone_of(schedule))).isoformat()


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
    if has_key(address):
        find_keyed(control, address)  # refuses `TASK:*`
        pause_keyed(control, address, paused=paused)
    else:
        socket, declared = find(control, address)
        _write(control, socket, replace(declared.schedule, paused=paused))
    return _present_row(control, address)


def pause_keyed(control: Control, address: str, *, paused: bool) -> int:
    """Pause or resume the run-time schedules `TASK:KEY` or `TASK:*`, and return their number."""
    schedule_filter = select_keyed(control, address)
    verb = "pause" if paused else "resume"
    return _record(
        control,
        verb,
        schedule_filter,
        lambda: keyed_schedules.pause(control, schedule_filter, paused=paused),
    )


def delete_keyed(control: Control, address: str) -> int:
    """Delete the run-time schedules `TASK:KEY` or `TASK:*`, and return their number."""
    schedule_filter = select_keyed(control, address)
    return _record(
        control, "rm", schedule_filter, lambda: keyed_schedules.delete(control, schedule_filter)
    )


def fire(control: Control, address: str) -> CallId:
    """Call a socket now with the input of its schedule, and now as its due time.

    With `period`, that is a send of the last complete period.

    Returns the ID of the call.

    Raises:
        InvalidInput: it has no schedule.
    """
    socket, stored = find(control, address)
    schedule = stored.schedule
    if schedule.after:
        label = last_complete(schedule, control.clock.now()).label
        raise InvalidInput(
            f"{socket.name} needs the results of the tasks in `after`",
            remedy=f"flowctl schedule backfill {socket.address} --from {label}",
        )
    payload = _arguments(schedule) if stored.key else calls.json_payload(schedule.payload)
    options = SendOptions(tags=stored.tags).with_due(due_in_zone(schedule, control.clock.now()))
    return calls.send(control, socket, [payload], options)[0]


def due_of(control: Control, call: Call) -> Due:
    """Return the due time that a recorded call had; `NOT_DUE` if no schedule started it."""
    with suppress(NotFound):
        while not (found := due_labels.of_runs(control, [call.run_id])):
            first = control.store.traffic.calls.get(call.run_id)
            if not first.replays:
                return NOT_DUE
            call = control.store.traffic.calls.get(first.replays)
        return found[call.run_id].due
    return NOT_DUE


def due_times(control: Control, calls: Sequence[Call]) -> dict[str, Due]:
    """Return the `due_of` some calls by ID; calls that certainly have none are omitted.

    It needs few queries if most have none.
    """
    runs = sorted({call.run_id for call in calls})
    likely = set(due_labels.of_runs(control, runs))
    likely |= {first.id for first in control.store.traffic.calls.ended_calls(runs) if first.replays}
    return {call.id: due_of(control, call) for call in calls if call.run_id in likely}


def scheduled_socket(control: Control, address: str) -> Socket:
    """Return a socket that has a schedule.

    Raises:
        InvalidInput: it has none, or the address names an entry of Celery's beat.
    """
    socket = _socket(control, address)
    if socket.spec.schedule is None:
        keyed = control.store.schedules.find(
            ScheduleFilter(socket=socket.queue), 1, with_payload=False
        )
        remedy = f"name a run-time schedule as {address}:KEY; " if keyed else ""
        raise InvalidInput(f"{socket.name} has no schedule", remedy=f"{remedy}flowctl ls schedules")
    return socket


def _socket(control: Control, address: str) -> Socket:
    sender, _, entry = address.partition(":")
    if entry and BEAT_PROCESSOR in sender:
        raise InvalidInput(
            f'the entry "{entry}" belongs to the application',
            remedy=f"change it there; to pause all entries: flowctl schedule pause {sender}",
        )
    return sockets.find(control, address)


def take(control: Control, address: str) -> str:
    """Delete a schedule, and return its name.

    Raises:
        InvalidInput: it has no schedule.
    """
    if has_key(address):
        keyed = find_keyed(control, address)
        delete_keyed(control, address)
        return keyed.name
    socket = scheduled_socket(control, address)
    _write(control, socket, None)
    return socket.name


def _write(control: Control, socket: Socket, schedule: Schedule | None) -> None:
    """Store the schedule of a socket in its recipe; None deletes it."""
    desired = replace(socket.spec, schedule=schedule)
    change = with_socket(socket.processor, desired, was=socket.spec)
    carry_out_edit(control, edit_network(control, socket.network, change))
