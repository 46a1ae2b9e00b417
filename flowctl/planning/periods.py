"""The periods of a schedule: their due times, their names, and the inputs of their calls."""

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta

from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.model.calls.bound_inputs import named_arguments
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.values import ARGUMENTS, JSON, Value
from flowctl.model.cluster.due_records import DueRecord
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import PeriodSize, Schedule
from flowctl.planning.schedule import next_due, times_between, zone_of
from flowctl.portable.converters.time_zones import zone_mark
from flowctl.portable.formats.references import inline_reference
from flowctl.portable.formats.type_marks import marked
from flowctl.portable.formats.unset_marks import without_marks

RAN_WITHOUT_PERIOD = "the task ran at its due time, but had no `period` then"
_INSTANT = timedelta(microseconds=1)
_YEARS = range(1900, 9000)
_MONTH = re.compile(r"\d{4}-\d\d")
_CALENDAR_NAMES = {
    PeriodSize.DAY: re.compile(r"\d{8}"),
    PeriodSize.WEEK: re.compile(r"\d{4}-?W\d\d"),
    PeriodSize.MONTH: _MONTH,
}
_EXAMPLES = {
    PeriodSize.HOUR: "2026-12-29T14:00",
    PeriodSize.DAY: "2026-12-29",
    PeriodSize.WEEK: "2026-12-28",
    PeriodSize.MONTH: "2026-12",
}


def period_of(schedule: Schedule, key: datetime) -> Period | None:
    """Return the period of a record's `due_at`; None if it is none of the present periods."""
    if not (schedule.period and Period.is_key(key)):
        return None
    period = Period.of_key(key, zone_of(schedule))
    return period if period.size is schedule.period else None


def last_complete(schedule: Schedule, moment: datetime) -> Period:
    """Return the period that a schedule with `period` runs at a moment."""
    assert schedule.period
    return Period.last_complete(schedule.period, moment, zone_of(schedule))


def covered_by(schedule: Schedule, records: Iterable[DueRecord]) -> set[Period]:
    """Return the last complete period of each run without a period that may have succeeded."""
    ran = (one for one in records if one.run_id and not (one.period or one.outcome.needs_run))
    return {last_complete(schedule, record.due_at) for record in ran}


def due_of(schedule: Schedule, period: Period) -> datetime:
    """Return the due time of a period: the first time of `cron` since its end, or else its end."""
    if not schedule.cron:
        return period.end
    return next_due(replace(schedule, period=period.size), period.end - _INSTANT) or period.end


def due_time(schedule: Schedule, key: datetime) -> datetime:
    """Return the due time of a record's `due_at`, which may be the key of a period."""
    with suppress(InvalidInput):  # a time zone that this host does not know
        if period := period_of(schedule, key):
            return due_of(schedule, period)
    return key


def periods_between(schedule: Schedule, first: datetime, last: datetime) -> Iterator[Period]:
    """Yield the periods that a schedule runs, from that of one moment to that of another.

    These are all periods, unless `cron` leaves some without a due time.
    """
    assert schedule.period
    start, end = (Period.containing(schedule.period, at, zone_of(schedule)) for at in (first, last))
    for due in times_between(schedule, start.end, start.end, end.following.end - _INSTANT):
        yield last_complete(schedule, due)


def named_by_calendar(schedule: Schedule, text: str) -> Period | None:
    """Return the day `20261229`, the week `2026-W53` or the month `2026-12`; None for other forms.

    Raises:
        InvalidInput: the calendar has no such period.
    """
    for size, form in _CALENDAR_NAMES.items():
        if form.fullmatch(text):
            return parse_period(replace(schedule, period=size), text)
    return None


def parse_period(schedule: Schedule, text: str) -> Period:
    """Return the period in which a date or time lies; one without an offset is in its zone.

    Raises:
        InvalidInput: the text names no period.
    """
    return _parse(schedule, text)[0]


def _parse(schedule: Schedule, text: str) -> tuple[Period, bool]:
    """Return the same, and whether the text names the start of that period."""
    size = schedule.period
    assert size
    zone = zone_of(schedule)
    is_month = size is PeriodSize.MONTH and _MONTH.fullmatch(text)

    with suppress(ValueError, OverflowError):
        if size is PeriodSize.HOUR:
            moment = datetime.fromisoformat(text)
            moment = (moment if moment.tzinfo else moment.replace(tzinfo=zone)).astimezone(UTC)
            if moment.year in _YEARS:
                period = Period.containing(size, moment, zone)
                return period, period.start == moment
        elif (day := date.fromisoformat(f"{text}-01" if is_month else text)).year in _YEARS:
            period = Period.of_date(size, day, zone)
            return period, period.first_day == day

    raise InvalidInput(f'invalid {size} "{text[:60]}"', remedy=f"write it as {_EXAMPLES[size]}")


def refuse_incomplete(period: Period, now: datetime) -> None:
    """Raise `InvalidInput` for a period that has not ended."""
    if period.end > now:
        latest = Period.last_complete(period.size, now, period.zone)
        raise InvalidInput(
            f"the {period.size} {period.label} has not ended",
            remedy=f"the last complete {period.size} is {latest.label}",
        )


def value_of(period: Period) -> Value:
    """Return the input of the call of a period."""
    argument = period.argument
    body = json.dumps(argument.isoformat()).encode()
    if isinstance(argument, datetime) and (mark := zone_mark(argument)):
        # The text has only the offset, and only an object can carry the name of the zone.
        body = json.dumps(marked(inline_reference(body), mark), separators=(",", ":")).encode()
    return Value(body, JSON)


def period_in(socket: Socket, value: Value, now: datetime) -> Period:
    """Return the period that is the first argument in the input of a socket with `period`.

    Raises:
        InvalidInput: that is not the start of a period, or the period has not ended.
    """
    schedule = socket.spec.schedule
    assert schedule
    given = _first_argument(socket, value)
    period, is_start = _parse(schedule, given if isinstance(given, str) else json.dumps(given))
    if not is_start:
        raise InvalidInput(
            f"no {period.size} begins at {given}", remedy=f"its {period.size} is {period.label}"
        )
    refuse_incomplete(period, now)
    return period


def further_arguments(socket: Socket, value: Value) -> dict[str, object]:
    """Return the arguments that follow the period in a valid input, by their names."""
    parameters = socket.task.arguments if socket.task else ()
    if value.content_type == BOUND:
        value = named_arguments(value, parameters)

    given = json.loads(without_marks(value.body))
    if not isinstance(given, dict):
        return {}

    first = parameters[0].name if parameters else next(iter(given), "")
    return {name: given[name] for name in given if name != first}


def _first_argument(socket: Socket, value: Value) -> object:
    try:
        given = json.loads(without_marks(value.body))
    except ValueError, RecursionError:
        return value.body[:60].decode(errors="replace")

    if not (isinstance(given, dict) and given):
        return given
    if value.content_type == BOUND and given.get("args"):
        return given["args"][0]
    if not socket.parameters and "period" in given:
        return given["period"]  # a program with `after`
    if socket.task and socket.task.arguments:
        return given.get(socket.task.arguments[0].name)
    return next(iter(given.values())) if value.content_type == ARGUMENTS else given
