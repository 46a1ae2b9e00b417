"""The panels below the lists of tasks, queues and hosts."""

from collections.abc import Callable, Sequence
from functools import partial

from msgspec.structs import replace

from flowctl.features.monitoring.text.stats import span_text
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.cluster.charts import Chart
from flowctl.model.summaries import Activity, LatestFailure
from flowctl.output.presenters.kinds import polled_sheet
from flowctl.output.render.basics import charts
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.lines import Line, line, wrap_words
from flowctl.output.render.basics.listing import Row, in_order, table_lines
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.activity import call_lines, failure_lines
from flowctl.output.render.cluster.executors import executors
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.detailed_list import RowPanel
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target
from flowctl.tui.views.details import sheet_lines
lazy from flowctl.features.monitoring.services import metrics, usage_watch
lazy from flowctl.services.cluster import fleet
lazy from flowctl.services.runs import activity

_SHOWN = ("messages", "waiting", "duration", "cpu", "memory", "usage", "load")


def charts_panel(
    view: ListView, about: Callable[[Row], Target], only: Sequence[str] = _SHOWN
) -> RowPanel:
    """Return the panel with the charts of the object that a row is about."""

    def reader(row: Row) -> Read:
        target = about(row)
        read = partial(metrics.charts, kind=target.kind, name=target.address, only=only)
        return lambda control: [*read(control).values()]

    def lines(recorded: Sequence[Chart], width: int, height: int) -> list[Line]:
        if not recorded:
            return centered("no data yet; the scheduler records it", width, height)
        return charts.tiled(recorded, width, height, ascii_only=view.main_screen.cockpit.ascii)

    def note(recorded: Sequence[Chart]) -> str:
        return span_text(recorded[0], metrics.RECENT) if recorded else ""

    return RowPanel("charts", reader, lines, note, every=3)


def _sheet_reader(kind: str) -> Callable[[Row], Read]:
    return lambda row: lambda control: polled_sheet(control, kind, row.name)


def _detail_lines(shown: Sheet, width: int, _height: int) -> list[Line]:
    """Return what `flowctl show` prints, without the tags: they have their own panel."""
    tables = tuple(titled for titled in shown.tables if titled[1].kind != "tags")
    lines = sheet_lines(replace(shown, tables=tables), width, width)
    return [piece for row in lines for piece in wrap_words(row, width) or [row]]


def _tags(queue: Sheet) -> Table | None:
    return next((table for _, table in queue.tables if table.kind == "tags"), None)


def _tag_lines(queue: Sheet, width: int, height: int) -> list[Line]:
    if tags := _tags(queue):
        notes = [row for cut in tags.cuts for row in wrap_words(line((cut.note, Tone.DIM)), width)]
        return [*table_lines(tags, width), *notes]

    if queue.document["role"] == "dead":
        return centered("dead letters; the tab Errors shows what they share", width, height)
    return centered("no tags on record" if queue.document["waiting"] else "empty", width, height)


def _tags_note(queue: Sheet) -> str:
    tags = _tags(queue)
    return tags.cuts[0].note if tags and tags.cuts else ""


def _executors(control: Control, agent: str) -> Table:
    usage_watch.renew(control)
    table = executors(fleet.workers(control, agent=agent), control.clock.now(), with_apps=True)
    return in_order(table, ("pid", "task", "call_id", "started_at", "memory"))


def _executor_lines(table: Table, width: int, height: int) -> list[Line]:
    return table_lines(table, width) if table.rows else centered("no executors", width, height)


def _subject(row: Row) -> activity.Subject:
    return activity.Subject(row.network, (processor_of(SocketName(row.name)),), row.name)


def _call_lines(latest: Activity, width: int, height: int) -> list[Line]:
    return call_lines(latest, width) or centered("no calls on record", width, height)


def _failure_lines(groups: Sequence[LatestFailure], width: int, height: int) -> list[Line]:
    lines = failure_lines([(group, None) for group in groups], width, height)
    return lines or centered("no failures to repair", width, height)


OF_TASK = (
    RowPanel(
        "latest calls", lambda row: partial(activity.latest, subject=_subject(row)), _call_lines
    ),
    RowPanel(
        "latest failures",
        lambda row: partial(activity.failures, subject=_subject(row)),
        _failure_lines,
        every=3,
    ),
)
_read_queue = _sheet_reader("queue")
OF_QUEUE = (
    RowPanel("backlog by tag", _read_queue, _tag_lines, _tags_note, every=3),
    RowPanel("details", _read_queue, _detail_lines, every=3),
)
OF_HOST = (
    RowPanel(
        "executors",
        lambda row: partial(_executors, agent=row.name),
        _executor_lines,
        lambda table: table.footer or "the oldest call first",
        every=1,
    ),
    RowPanel("details", _sheet_reader("agent"), _detail_lines, every=3),
)
