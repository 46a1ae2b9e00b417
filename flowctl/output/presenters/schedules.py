"""The listing of schedules, and the details of one."""

from collections.abc import Iterator, Sequence
from itertools import count

from msgspec.structs import replace

from flowctl.model.cuts import at_limit
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.model.summaries import ScheduleRow
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.searches import RowFilter, search
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.output.render.networks import schedules as schedule_views
from flowctl.services.control import Control
lazy from flowctl.services.calls import beat_entries, keyed_schedules, schedule_list, schedules

_WHOLE_PAGE_SIZE = 5_000


def _filter(control: Control, selection: Selection) -> ScheduleFilter:
    calls = selection.calls
    return schedules.filter_of(
        control, calls.network or selection.network, calls.socket, calls.tags
    )


def _table(control: Control, rows: Sequence[ScheduleRow]) -> Table:
    return schedule_views.schedules(beat_entries.with_entries(control, rows), control.clock.now())


def _list_schedules(control: Control, selection: Selection) -> Table:
    schedule_filter = _filter(control, selection)
    rows = schedules.list_schedules(control, schedule_filter, selection.page)
    table = _table(control, rows)
    shown = sum(bool(row.key) for row in rows)
    if selection.page == 1 and shown < schedules.PAGE_SIZE:
        return table

    total = keyed_schedules.count(control, schedule_filter)
    if shown == total:
        return table

    cut = at_limit(len(rows), "first", total + len(rows) - shown)
    return replace(table, cuts=(cut._replace(note=f"{shown} of {total:,} run-time schedules"),))


def _search_schedules(control: Control, selection: Selection, matching: RowFilter) -> Table:
    rows = schedules.PAGE_SIZE
    pages = _all_schedules(control, selection)
    return search(pages, matching, rows, "first", (selection.page - 1) * rows)


def _all_schedules(control: Control, selection: Selection) -> Iterator[Table]:
    schedule_filter = _filter(control, selection)
    for page in count(1):
        rows = schedules.list_schedules(control, schedule_filter, page, _WHOLE_PAGE_SIZE)
        if page > 1 and not rows:
            return
        yield _table(control, rows)


def _describe_schedule(control: Control, name: str) -> Sheet:
    """Return the details of a run-time schedule, or else those of the socket."""
    if not schedules.has_key(name):
        return kinds.sheet(control, "socket", name.partition(":")[0])
    (row,) = schedule_list.rows_of(control, [schedules.find_keyed(control, name)])
    return schedule_views.schedule_sheet(row, control.clock.now())


PAGES = {"schedule": Page(_list_schedules, _describe_schedule, _all_schedules, _search_schedules)}
"""Read by `kinds.py`, which imports this module by its name."""
