"""Run-time schedules: those that programs create for a socket, each under a key.

They are no part of a recipe. Like sends, a program's changes need the right to call the socket,
ignore locks, and are not in the history. Commands add both (`schedules.py`).
"""

from typing import NamedTuple

from flowctl.errors import Denied, StateDenied
from flowctl.model.addresses import QueueName, name_in_prefix, network_of, queue_prefix, socket_of
from flowctl.model.calls.messages import ObjectPayload, Payload
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import ScheduleFilter, StoredSchedule
from flowctl.planning.schedule import next_due
from flowctl.recipe.load import run_time_schedules
from flowctl.services.control import Control


class NewSchedule(NamedTuple):
    """What a program gives for a schedule."""

    key: str
    schedule: Schedule
    tags: tuple[str, ...] = ()


def save(
    control: Control, socket: Socket, new: NewSchedule, *, keeps_pause: bool = False
) -> StoredSchedule:
    """Create or replace a schedule. With `keeps_pause`, an existing one stays paused or active.

    Raises:
        InvalidInput: the key or the times are invalid, or the schedule would never be due.
        Denied: the user may not call the socket.
    """
    run_time_schedules.check_key(new.key)
    schedule = run_time_schedules.checked(new.schedule)
    control.may_send(socket.network, socket.name)

    now = control.clock.now()
    due = next_due(schedule, now)
    if due is None:
        _refuse_ended(control, ScheduleFilter(socket=socket.queue, key=new.key), schedule)

    stored = StoredSchedule(
        socket=socket.queue,
        key=new.key,
        schedule=schedule,
        tags=new.tags,
        timed_at=now,
        handled_until=now,
        check_at=due,
    )
    return control.store.schedules.save(stored, keeps_pause=keeps_pause)


def find(
    control: Control, schedule_filter: ScheduleFilter, limit: int | None = None, offset: int = 0
) -> list[StoredSchedule]:
    """Return schedules by socket and key; `payload` is empty if the account may not read it."""
    try:
        return control.store.schedules.find(schedule_filter, limit, offset)
    except StateDenied:
        return control.store.schedules.find(schedule_filter, limit, offset, with_payload=False)


def count(control: Control, schedule_filter: ScheduleFilter) -> int:
    """Return the number of schedules."""
    return control.store.schedules.count(schedule_filter)


def pause(control: Control, schedule_filter: ScheduleFilter, *, paused: bool) -> int:
    """Pause or resume schedules of one network, and return how many match."""
    _may_change(control, schedule_filter)
    return control.store.schedules.pause(schedule_filter, paused=paused)


def delete(control: Control, schedule_filter: ScheduleFilter) -> int:
    """Delete schedules of one network, and return their number."""
    _may_change(control, schedule_filter)
    return control.store.schedules.delete(schedule_filter)


def present_network(control: Control, name: str) -> str:
    """Return the name that a network has now; raises `NotFound`."""
    prefix = control.store.renaming.history().present(queue_prefix(name))
    return control.store.flows.network(name_in_prefix(prefix)).name


def present_queues(control: Control, network: str) -> set[QueueName]:
    """Return the queues of the sockets of a network; the schedules of others are stranded."""
    return {socket.queue for socket in control.store.flows.sockets(network)}


def payload_text(payload: Payload) -> str:
    """Return arguments as a schedule stores them; raises as `checked_payload` does."""
    body = None if isinstance(payload, ObjectPayload) else payload.body
    return run_time_schedules.checked_payload(body)


def _may_change(control: Control, schedule_filter: ScheduleFilter) -> None:
    if schedule_filter.socket:
        queue = QueueName(schedule_filter.socket)
        control.may_send(network_of(queue), socket_of(queue))
        return
    try:
        control.may_write(Right.SEND, schedule_filter.network)
    except Denied:
        # The database shows a caller only the schedules of the sockets that it may call.
        control.refuse_readonly()
        account = control.store.accounts.current()
        if control.token or not (account and account.sockets):
            raise


def _refuse_ended(control: Control, schedule_filter: ScheduleFilter, schedule: Schedule) -> None:
    """Refuse a schedule without a future due time, unless it is only saved again."""
    present = control.store.schedules.find(schedule_filter, with_payload=False)
    if not (schedule.at and present and present[0].schedule.at == schedule.at):
        run_time_schedules.refuse_never_due(schedule)
