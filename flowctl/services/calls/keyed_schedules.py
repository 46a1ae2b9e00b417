"""Run-time schedules: those that programs create for a socket, each under a key.

They are no part of a recipe. Like sends, a program's changes need the right to call the socket,
ignore locks, and are not in the history. Commands add both (`schedules.py`).
"""

from __future__ import annotations

from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.errors import Denied, InvalidInput, StateDenied
from flowctl.model.addresses import QueueName, name_in_prefix, network_of, queue_prefix, socket_of
from flowctl.model.calls.messages import ObjectPayload, Payload
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import ALL_KEYS, ScheduleFilter, StoredSchedule
from flowctl.planning.schedule import next_due, zone_of
from flowctl.portable.formats.references import MARK
from flowctl.portable.tasks.durations import LONGEST_DELAY
from flowctl.recipe.load.schedules import cron_problem, is_zone
from flowctl.services.control import Control

MAX_TEXT = 200
"""Characters of a key, a cron expression, a time or a time zone."""
MAX_PAYLOAD = 65_536
"""Bytes of the arguments as JSON."""
SHORTEST_INTERVAL = 1.0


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
    check_key(new.key)
    schedule = _checked(new.schedule)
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


def check_key(key: object) -> None:
    """Raise `InvalidInput` unless a value is the key of a run-time schedule."""
    if not (isinstance(key, str) and 0 < len(key) <= MAX_TEXT and key.isprintable()):
        raise InvalidInput(
            f"invalid key {key!r:.40}: expected 1 to {MAX_TEXT} printable characters"
        )
    if key == ALL_KEYS:
        raise InvalidInput(f'invalid key "{key}": commands use it for all schedules of a task')


def payload_text(payload: Payload) -> str:
    """Return arguments as a schedule stores them.

    Raises:
        InvalidInput: they are too large, or not plain JSON.
    """
    remedy = "give an ID, and read the value in the task"
    if isinstance(payload, ObjectPayload) or MARK in payload.body:
        raise InvalidInput("a schedule cannot store files, bytes or arrays", remedy=remedy)
    if len(payload.body) > MAX_PAYLOAD:
        raise InvalidInput(
            f"the arguments have {len(payload.body):,} bytes; a schedule stores {MAX_PAYLOAD:,}",
            remedy=remedy,
        )
    return payload.body.decode()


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


def _checked(schedule: Schedule) -> Schedule:
    """Return a valid schedule, whose `at` has a UTC offset."""
    for name in ("cron", "at", "timezone"):
        text = getattr(schedule, name)
        if len(text) > MAX_TEXT or not text.isprintable():
            raise InvalidInput(
                f"invalid `{name}` {text!r:.40}: expected up to {MAX_TEXT} printable characters"
            )
    if not is_zone(schedule.timezone):
        raise InvalidInput(
            f'unknown time zone "{schedule.timezone}"', remedy="use a name such as Europe/Berlin"
        )
    if schedule.at:
        return replace(schedule, at=_with_offset(schedule))
    if schedule.cron and (why := cron_problem(schedule.cron)):
        raise InvalidInput(f'invalid cron expression "{schedule.cron}": {why}')
    if not (schedule.cron or SHORTEST_INTERVAL <= schedule.every <= LONGEST_DELAY):
        raise InvalidInput(f"`every` must be from 1 second to 100 years, got {schedule.every:g} s")
    return schedule


def _with_offset(schedule: Schedule) -> str:
    """Return the only time of a schedule; a time without an offset is in its time zone."""
    try:
        at = datetime.fromisoformat(schedule.at)
        at = at if at.tzinfo else at.replace(tzinfo=zone_of(schedule))
        return at.astimezone(zone_of(schedule)).isoformat()
    except (ValueError, OverflowError):
        raise InvalidInput(
            f'invalid time "{schedule.at}"', remedy="write it as 2030-01-31T06:00"
        ) from None


def _refuse_ended(control: Control, schedule_filter: ScheduleFilter, schedule: Schedule) -> None:
    """Refuse a schedule without a future due time, unless it is only saved again."""
    present = control.store.schedules.find(schedule_filter, with_payload=False)
    if not (schedule.at and present and present[0].schedule.at == schedule.at):
        times = f"{schedule.at} has passed" if schedule.at else f'"{schedule.cron}" is never due'
        raise InvalidInput(f"{times}: the task would never be called")
