"""Validation of schedules."""

import re
from datetime import UTC, datetime
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from flowctl.model.networks.cron import NICKNAMES, standard_cron
from flowctl.model.networks.flow import ProcessorSpec, SocketSpec, Track
from flowctl.model.networks.schedule import Schedule
from flowctl.recipe.syntax.diagnostics import Notes

_RANGES = {
    "second": "within 0 to 59",
    "minute": "within 0 to 59",
    "hour": "within 0 to 23",
    "day-of-month": "a day that these months have (1 to 31, L, LW)",
    "month": "within 1 to 12 or JAN to DEC",
    "day-of-week": "within 0 to 7 or SUN to SAT",
}
_SOME_DAY = datetime(2000, 1, 1, tzinfo=UTC)


def check_schedule(path: str, schedule: Schedule, notes: Notes) -> None:
    """Report problems of a schedule; `path` is that of its socket."""
    given = [key for key in ("cron", "every", "at") if getattr(schedule, key)]
    if len(given) > 1:
        notes.add(path, f"{' and '.join(given)} cannot be combined", "keep one of them")
    if schedule.cron and (why := cron_problem(schedule.cron)):
        notes.add(f"{path}.cron", f'invalid cron expression "{schedule.cron}": {why}')
    check_timezone(path, schedule.timezone, notes)


def check_period(path: str, processor: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    """Report the keys that contradict the `period` of a socket."""
    schedule = socket.schedule
    if schedule is None or schedule.period is None:
        return

    for key in ("every", "at"):
        if getattr(schedule, key):
            remedy = "use cron, or no time at all to run when a period ends"
            notes.add(f"{path}.{key}", f"{key} and period cannot be combined", remedy)
    if schedule.payload != "null":
        message = "payload and period cannot be combined"
        notes.add(f"{path}.payload", message, "the input of each call is its period")

    grouping = {
        "batch": socket.batch,
        "debounce": socket.debounce,
        "join": socket.join.has_rule,
        "wait": socket.wait_all,
    }
    for key, is_set in grouping.items():
        if is_set:
            message = f"{key} and period cannot be combined"
            notes.add(f"{path}.{key}", message, "each period is one call")
    if processor.track is not Track.ALL:
        message = (
            f"period needs the records of calls, but the processor has track: {processor.track}"
        )
        notes.add(f"{path}.period", message, "set track: all")


def check_timezone(path: str, name: str, notes: Notes) -> None:
    """Report an unknown time zone; `path` is that of the mapping with the key `timezone`."""
    if not is_zone(name):
        message = f'there is no time zone "{name}"'
        notes.add(f"{path}.timezone", message, "such as UTC or Europe/Berlin")


def cron_problem(cron: str) -> str:
    """Return the reason why a cron expression is invalid, or an empty text.

    >>> cron_problem("61 * * * *")
    'its minute "61" is not within 0 to 59'
    """
    standard = standard_cron(cron)
    fields = standard.split()
    if standard.lstrip().startswith("@"):
        return f"the names are {', '.join(NICKNAMES)}; for an interval use every"
    if len(fields) not in {5, 6}:
        return f"it has {len(fields)} fields, not five (minute hour day month weekday)"
    try:
        CronSim(standard, _SOME_DAY)
    except CronSimError as error:
        return _bad_field(str(error), cron.split())
    except (ValueError, RecursionError) as error:
        return str(error)
    return ""


def _bad_field(reason: str, fields: list[str]) -> str:
    name = reason.removeprefix("Bad ")
    if name not in _RANGES:
        return reason[:1].lower() + reason[1:]
    index = list(_RANGES).index(name) - (len(fields) == 5)
    if "?" in fields[index]:
        return f'its {name} is "{fields[index]}", but ? can only replace a whole day or weekday'
    if re.search(r"/(?!0*[1-9]\d*(,|$))", fields[index]):
        return f'the step of its {name} "{fields[index]}" is not a number from 1'
    return f'its {name} "{fields[index]}" is not {_RANGES[name]}'


def is_zone(name: str) -> bool:
    """Look up a time zone in Python's database."""
    if name == "UTC":
        return True
    try:
        return bool(ZoneInfo(name).key)
    except ZoneInfoNotFoundError, ValueError, OSError:
        return False
