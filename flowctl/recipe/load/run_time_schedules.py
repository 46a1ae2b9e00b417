"""Checks what a program or a task gives for a run-time schedule. Pure."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, NoReturn
from zoneinfo import ZoneInfo

from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.model.networks.stored_schedules import ALL_KEYS, ScheduleFilter
from flowctl.portable.formats.references import MARK
from flowctl.portable.tasks.durations import LONGEST_DELAY, to_seconds
from flowctl.portable.tasks.tags import to_tags
from flowctl.recipe.load.schedules import cron_problem, is_zone

MAX_TEXT = 200
"""Characters of a key, a cron expression, a time or a time zone."""
MAX_PAYLOAD = 65_536
"""Bytes of the arguments as JSON."""
SHORTEST_INTERVAL = 1.0


def schedule_of(options: Mapping[str, Any], payload: str) -> Schedule:
    """Return the schedule for the options of `Task.schedule`, whose types are checked here."""
    if sum(options[name] is not None for name in ("cron", "every", "at")) != 1:
        raise InvalidInput("a schedule needs exactly one of `cron`, `every` and `at`")

    at = options["at"].isoformat() if isinstance(options["at"], datetime) else options["at"]
    texts = {"cron": options["cron"], "at": at, "timezone": options["timezone"]}
    for name, text in texts.items():
        if text is not None and not (isinstance(text, str) and text):
            raise InvalidInput(f"invalid `{name}`: expected a text, got {text!r:.40}")
    if not isinstance(options["paused"], bool | None):
        raise InvalidInput(f"invalid `paused`: expected a bool, got {options['paused']!r:.40}")

    return Schedule(
        **{name: text for name, text in texts.items() if text},
        every=0.0 if options["every"] is None else _interval(options["every"]),
        catchup=_choice(Catchup, options["catchup"]),
        overlap=_choice(Overlap, options["overlap"]),
        paused=bool(options["paused"]),
        payload=payload,
    )


def _interval(value: object) -> float:
    if isinstance(value, datetime | bool):
        raise InvalidInput(f"invalid `every`: expected a duration, got {value}")
    try:
        return to_seconds(value, "`every`")
    except ValueError as error:
        raise InvalidInput(str(error)) from None


def _choice[Choice: (Catchup, Overlap)](choices: type[Choice], value: Any) -> Choice:
    try:
        return choices(value)
    except ValueError:
        name = choices.__name__.lower()
        raise InvalidInput(f"invalid `{name}` {value!r:.40}: use {', '.join(choices)}") from None


def tags_of(given: Any) -> tuple[str, ...]:
    """Return the tags of a schedule or of a selection; raises `InvalidInput`."""
    try:
        return to_tags(list(given) if isinstance(given, set | frozenset) else given)
    except ValueError as error:
        raise InvalidInput(str(error)) from None


def filter_of(network: str, queue: str, key: str | None, tags: object) -> ScheduleFilter:
    """Return the selection of a program; `queue` is empty for all sockets."""
    if key is not None:
        check_key(key)
    return ScheduleFilter(network=network, socket=queue, key=key or "", tags=tags_of(tags))


def check_selects_some(schedule_filter: ScheduleFilter) -> None:
    """Refuse a change of all schedules."""
    if not (schedule_filter.key or schedule_filter.tags):
        raise InvalidInput("no schedule is selected: give a key or tags")


def check_key(key: object) -> None:
    """Raise `InvalidInput` unless a value is the key of a run-time schedule."""
    if not (isinstance(key, str) and 0 < len(key) <= MAX_TEXT and key.isprintable()):
        raise InvalidInput(
            f"invalid key {key!r:.40}: expected 1 to {MAX_TEXT} printable characters"
        )
    if key == ALL_KEYS:
        raise InvalidInput(f'invalid key "{key}": commands use it for all schedules of a task')


def checked(schedule: Schedule) -> Schedule:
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
        at = at if at.tzinfo else at.replace(tzinfo=ZoneInfo(schedule.timezone))
        return at.astimezone(ZoneInfo(schedule.timezone)).isoformat()
    except ValueError, OverflowError:
        raise InvalidInput(
            f'invalid time "{schedule.at}"', remedy="write it as 2030-01-31T06:00"
        ) from None


def checked_payload(body: bytes | None) -> str:
    """Return arguments as a schedule stores them; None stands for those that are no plain JSON.

    Raises:
        InvalidInput: they are too large, or not plain JSON.
    """
    remedy = "give an ID, and read the value in the task"
    if body is None or MARK in body:
        raise InvalidInput("a schedule cannot store files, bytes or arrays", remedy=remedy)
    if len(body) > MAX_PAYLOAD:
        raise InvalidInput(
            f"the arguments have {len(body):,} bytes; a schedule stores {MAX_PAYLOAD:,}",
            remedy=remedy,
        )
    return body.decode()


def refuse_never_due(schedule: Schedule) -> NoReturn:
    """Raise `InvalidInput` for a schedule without a future due time."""
    times = f"{schedule.at} has passed" if schedule.at else f'"{schedule.cron}" is never due'
    raise InvalidInput(f"{times}: the task would never be called")
