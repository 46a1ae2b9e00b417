"""Prints the charts of an object or a page, as the cockpit draws them, or their values."""

import shutil
import sys
from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import harmless
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.output import emit, report_cuts, show_lines, show_object, show_rows
from flowctl.cli.frame.streams import is_utf8
from flowctl.cli.frame.watch import in_place, is_screen
from flowctl.errors import InvalidInput
from flowctl.features.monitoring.text import stats
from flowctl.model.addresses import split_name
from flowctl.model.cluster.charts import CHARTS
from flowctl.model.cuts import Bounded
from flowctl.output.render.basics.kinds import kind_of
from flowctl.output.render.basics.table import Document, builtin
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.services import chart_pages, metrics
lazy from flowctl.services.networks import pages

_FRAMES = str.maketrans("╭╮╰╯─│…µ", "++++-|~u")


def show_charts(control: Control, address: str, since: str, flags: Flags, *, follow: bool) -> None:
    """Show the charts of `KIND/NAME` or `page/NETWORK/NAME`.

    Raises:
        NotFound: there is no such object.
        InvalidInput: its kind has no charts.
    """
    now = control.clock.now()
    start = moment(since, now)
    minutes = (now - start).total_seconds() / 60 if start else metrics.RECENT
    if minutes <= 0:
        raise InvalidInput(f'--since "{since}" is not in the past', remedy="such as --since 1h")

    def text() -> str:
        width = shutil.get_terminal_size().columns
        is_plain = not is_utf8(sys.stdout)
        charts, cuts = _read(control, address, minutes)
        lines = stats.printed(charts, width, minutes, ascii_only=is_plain)
        output = (
            "".join(f"{harmless(line.text).rstrip()}\n" for line in lines) or "no metrics yet\n"
        )
        output += "".join(f"{cut.note}\n" for cut in cuts)
        return output.translate(_FRAMES) if is_plain else output

    if follow and not is_screen(flags):
        raise InvalidInput("charts can be watched only on a terminal", remedy="omit --watch")
    if follow:
        in_place(control, text)
    elif flags.output in (OutputFormat.TABLE, OutputFormat.WIDE):
        emit(text())
    else:
        titled_charts, cuts = _read(control, address, minutes)
        _show_values(titled_charts, flags)
        report_cuts(flags, cuts)


def _show_values(titled_charts: Sequence[stats.Titled], flags: Flags) -> None:
    if flags.output in (OutputFormat.JSONL, OutputFormat.CSV):
        show = show_lines if flags.output is OutputFormat.JSONL else show_rows
        show([*_points(titled_charts)], flags)
    else:
        items = [
            {"title": titled.text, **builtin(titled.chart)}
            for titled in titled_charts
            if titled.chart
        ]
        show_object("charts", {"items": items}, flags, [titled.text for titled in titled_charts])


def _read(control: Control, address: str, minutes: float) -> Bounded[stats.Titled]:
    prefix, _, name = address.partition("/")
    if prefix == "page":
        network, page = split_name(name)
        if not (network := network or control.settings.network):
            raise InvalidInput(
                f'page "{page}" needs its network', remedy=f"write page/NETWORK/{page}"
            )
        pins = pages.charts_on(pages.of(control, network), page)
    elif (kind := kind_of(prefix)) == "network":
        network = chart_pages.address_of(control, kind, name)
        pins = chart_pages.of_network(control, network)
    elif (kind := "socket" if kind == "task" else kind) in CHARTS:
        name = chart_pages.address_of(control, kind, name)
        charts, cuts = chart_pages.of_object(control, kind, name, minutes)
        return Bounded([*map(stats.titled, charts)], cuts)
    else:
        known = ", ".join(sorted({*CHARTS, "page", "task"} - {"cluster"}))
        raise InvalidInput(f'the kind "{prefix}" has no charts', remedy=f"use one of {known}")

    by_pin = chart_pages.read(control, network, pins, minutes)
    return Bounded([stats.pinned(pin, network, chart) for pin, chart in by_pin.items()])


def _points(charts: Sequence[stats.Titled]) -> Iterator[Document]:
    """Yield each known value with the end of its step."""
    for titled in charts:
        if chart := titled.chart:
            for series in chart.series:
                step = (chart.end - chart.begin) / len(series.values)
                for number, value in enumerate(series.values, 1):
                    if value is not None:
                        at = builtin(chart.begin + step * number)
                        yield {
                            "at": at,
                            "chart": titled.text,
                            "series": series.name,
                            "value": value,
                        }
