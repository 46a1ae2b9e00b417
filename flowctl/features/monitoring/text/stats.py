"""Several charts on one screen: their grid, titles and frames. Pure."""

from collections.abc import Sequence
from math import ceil, log
from typing import NamedTuple

from flowctl.base.text.formatting import duration, printable
from flowctl.model.cluster.charts import Chart
from flowctl.model.networks.pages import Pin
from flowctl.output.render.basics import boxes
from flowctl.output.render.basics.charts import NO_DATA, draw, title_of
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone

SPANS = (15.0, 60.0, 360.0, 1440.0)
"""The selectable time ranges, in minutes."""
_LEAST = (38, 9)
"""The smallest frame of a chart."""
_SHAPE = 4.5
"""The best ratio of columns to lines of a chart."""
_PRINTED_HEIGHT = 11


class Titled(NamedTuple):
    """A chart with its title."""

    title: tuple[Span, ...]
    chart: Chart | None
    """None without data."""

    @property
    def text(self) -> str:
        """The title as text."""
        return Line(self.title).text


def titled(chart: Chart) -> Titled:
    """Return a chart of the object that the screen is about."""
    return Titled((Span(printable(chart.name) if chart.is_value else title_of(chart.name)),), chart)


def pinned(pin: Pin, network: str, chart: Chart | None) -> Titled:
    """Return a chart whose title names its object."""
    name = printable(pin.value) or title_of(pin.chart)
    return Titled((Span(pin.name or network, Tone.NAME), Span(f" {name}")), chart)


def content(chart: Chart | None, width: int, height: int, *, ascii_only: bool) -> list[Line]:
    """Return the inside of the frame of a chart."""
    if chart is None:
        return boxes.centered(NO_DATA, width, height, Tone.DIM)
    return draw(chart, width, height, ascii_only=ascii_only)


def span_text(chart: Chart | None, minutes: float) -> str:
    """Return the time range, with the part of it that a chart has data for."""
    seconds = (chart.end - chart.begin).total_seconds() if chart else minutes * 60
    whole = f"{minutes / 60:g}h" if minutes >= 60 and not minutes % 60 else duration(minutes * 60)
    if seconds >= minutes * 57:  # 95 % of the range
        return f"last {whole}"
    return f"{duration(seconds // 60 * 60 or round(seconds))} of {whole}"


def grid(number: int, width: int, height: int) -> tuple[int, int]:
    """Return the columns and rows for as many of `number` charts as fit, in a good shape.

    >>> grid(5, 120, 37), grid(1, 200, 48), grid(200, 80, 18)
    ((2, 3), (1, 1), (2, 2))
    """
    columns = max(1, width // _LEAST[0])
    rows = max(1, height // _LEAST[1])
    fitting = [(n, ceil(number / n)) for n in range(1, min(columns, number) + 1)]
    return min(
        (shape for shape in fitting if shape[1] <= rows),
        key=lambda shape: abs(log(max(1, width) / shape[0] / (max(1, height) / shape[1]) / _SHAPE)),
        default=(columns, rows),
    )


def printed(
    charts: Sequence[Titled], width: int, minutes: float, *, ascii_only: bool = False
) -> list[Line]:
    """Return charts in frames, side by side if `width` allows."""
    columns = max(1, min(len(charts), width // 56))
    size = width // columns, _PRINTED_HEIGHT
    drawn = [
        boxes.box(
            content(chart, *boxes.inside(*size), ascii_only=ascii_only),
            *size,
            title,
            [Span(span_text(chart, minutes), Tone.DIM)],
        )
        for title, chart in charts
    ]
    rows = (drawn[n : n + columns] for n in range(0, len(drawn), columns))
    return [line for row in rows for line in boxes.beside(*row)]
