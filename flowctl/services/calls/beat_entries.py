"""Lists the entries that the code of a Celery application sends, beside flowctl's schedules."""

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.errors import InvalidInput, StateDenied
from flowctl.model.addresses import processor_of
from flowctl.model.networks.schedule import Schedule
from flowctl.model.summaries import ScheduleRow
from flowctl.planning.schedule import next_due
from flowctl.portable.celery.beat_listing import LISTING
from flowctl.portable.celery.names import BEAT_PROCESSOR
from flowctl.services.control import Control


class _Entry(Struct, frozen=True, kw_only=True):
    """An object of the `LISTING`."""

    name: str
    task: str
    since: datetime
    has_run: bool
    every: float = 0.0
    cron: str = ""
    timezone: str = "UTC"
    kind: str = ""


def with_entries(control: Control, rows: Sequence[ScheduleRow]) -> Iterator[ScheduleRow]:
    """Yield the rows, and after the check of beat the entries that it has last seen."""
    for row in rows:
        yield row
        if processor_of(row.name) == BEAT_PROCESSOR and not row.key:
            yield from (_row(row, entry) for entry in _entries(control, row.network))


def _entries(control: Control, network: str) -> list[_Entry]:
    with suppress(StateDenied):  # an account with hidden payloads
        for record in control.store.traffic.entries.records(network, [LISTING], is_confined=True):
            return decoding.decode(record.body.encode(), list[_Entry])
    return []


def _row(check: ScheduleRow, entry: _Entry) -> ScheduleRow:
    schedule = Schedule(
        every=entry.every,
        cron=entry.cron,
        timezone=entry.timezone,
        payload=json.dumps({"task": entry.task}),
        paused=check.schedule.paused,
    )
    since = entry.since if entry.since.tzinfo else entry.since.replace(tzinfo=UTC)
    due = None
    if check.next and not entry.kind:
        with suppress(InvalidInput):  # a time zone that only the application knows
            due = next_due(schedule, since)
    last = since if entry.has_run else None
    return replace(check, schedule=schedule, last=last, next=due, entry=entry.name, kind=entry.kind)
