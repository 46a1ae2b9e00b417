"""The panels below the lists of tasks, queues and hosts."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from flowctl.features.monitoring.services import metrics
from flowctl.features.monitoring.text.stats import span_text
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.cluster.charts import Chart
from flowctl.model.summaries import Activity, LatestFailure
from flowctl.output.presenters.kinds import sheet
from flowctl.output.render.basics import charts
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.lines import Line
from flowctl.output.render.basics.listing import Row
from flowctl.output.render.calls.activity import call_lines, failure_lines
from flowctl.services.calls import activity
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.detailed_list import RowPanel
from flowctl.tui.core.listview import ListView
from flowctl.tui.views.details import sheet_lines


def charts_panel(view: ListView) -> RowPanel:
    """Return the panel with the charts of the selected object."""

    def reader(row: Row) -> Read:
        target = view.row_target(row)
        return lambda control: [*metrics.charts(control, target.kind, target.address).values()]

    def lines(recorded: Sequence[Chart], width: int, height: int) -> list[Line]:
        if not recorded:
            return centered("no data yet; the scheduler records it", width, height)
        return charts.stack(recorded, width, height, ascii_only=view.main_screen.cockpit.ascii)

    def note(recorded: Sequence[Chart]) -> str:
        return span_text(recorded[0], metrics.RECENT) if recorded else ""

    return RowPanel("charts", reader, lines, note, every=3)


def details_panel(view: ListView) -> RowPanel:
    """Return the panel with what `flowctl show` prints about the selected object."""

    def reader(row: Row) -> Read:
        target = view.row_target(row)
        return lambda control: sheet(control, target.kind, target.address)

    return RowPanel("details", reader, lambda shown, width, _: sheet_lines(shown, width), every=3)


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
