"""Charts for a terminal: lines of braille, sparklines and gauges, and the same in plain ASCII.

Pure. None is a missing measurement. Each release of a chart is marked on its time axis: `↑shop@7`.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import product
from math import floor, isclose, log, log10
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.base.text.braille import line_masks
from flowctl.base.text.formatting import NOTHING, clock_time, count, duration, printable, size
from flowctl.model.cluster.charts import Chart, Series, Unit
from flowctl.output.render.basics import text_width
from flowctl.output.render.basics.boxes import beside, centered, fit
from flowctl.output.render.basics.lines import EMPTY, Line, Span, join_cells, line
from flowctl.output.render.basics.release_marks import (
    Cells,
    release_columns,
    time_axis,
    with_arrows,
    with_releases,
)
from flowctl.output.render.basics.tones import Tone

Values = Sequence[float | None]

_BARS = " ▁▂▃▄▅▆▇█"
_PLAIN_BARS = " .:-=+*#@"
_EIGHTHS = " ▏▎▍▌▋▊▉█"
LEAST_HEIGHT = 5
"""The lines that a chart with a legend and axes needs."""
_GOOD_HEIGHT = 8
NO_DATA = "no data yet"
_LEAST_WIDTH = 22
_TWO_COLUMNS = 70
_FEW = 5
_PLAIN_MARKS = "#*ox"
_ROUND = (1, 1.5, 2, 3, 4, 5, 6, 8, 10)
_LEAST_TOPS = {Unit.PERCENT: 100.0, Unit.SECONDS: 0.001}
"""The upper end of an axis is at least this."""
_BYTES = (Unit.BYTES, Unit.BYTES_PER_SECOND)
_SUFFIXES = {Unit.PER_SECOND: "/s", Unit.BYTES_PER_SECOND: "/s", Unit.PERCENT: "%"}
_TITLES = {"load": "load average", "cpu": "CPU, % of one core"}
_TONES = {
    **dict.fromkeys(("out", "calls", "results", "running"), Tone.OUT),
    **dict.fromkeys(("in", "inputs", "desired"), Tone.IN),
    **dict.fromkeys(("failed", "dead letters"), Tone.ERROR_LINE),
    "waiting": Tone.WAITING,
    "p50": Tone.TIME,
    "p95": Tone.VALUE,
    "p99": Tone.PLAIN,
}
"""The tones of flowctl's own series, by name; others get `_OTHER_TONES` in turn."""
_OTHER_TONES = (Tone.VALUE, Tone.TIME, Tone.IN, Tone.PLAIN)


def fit_values(values: Values, number: int) -> list[float | None]:
    """Return values resampled to `number` columns: the maximum of each part, or repeated values.

    >>> fit_values([1, 5, 2, 3], 2), fit_values([1, 2], 4)
    ([5, 3], [1, 1, 2, 2])
    """
    if not values or number <= 0:
        return [None] * max(0, number)
    columns: list[float | None] = []
    for column in range(number):
        begin = column * len(values) // number
        end = max(begin + 1, (column + 1) * len(values) // number)
        measured = [value for value in values[begin:end] if value is not None]
        columns.append(max(measured) if measured else None)
    return columns


def sparkline(values: Values, width: int = 0, *, top: float = 0.0, ascii_only: bool = False) -> str:
    """Return values as a row of bars; nothing measured is a blank, zero is the lowest bar.

    >>> sparkline([0, 1, 2, 4, None, 8])
    '▁▂▃▅ █'
    >>> sparkline([0, 4, 8], ascii_only=True)
    '.+@'
    """
    bars = _PLAIN_BARS if ascii_only else _BARS
    shown = fit_values(values, width) if width else list(values)
    top = top or max((value for value in shown if value is not None), default=0.0) or 1.0
    return "".join(" " if value is None else bars[_level(value, top, 7) + 1] for value in shown)


def gauge(part: float, whole: float, width: int, *, ascii_only: bool = False) -> str:
    """Return a bar of `width` cells that is full as far as `part` goes into `whole`.

    >>> gauge(1, 2, 8), gauge(3, 2, 4), gauge(1, 0, 4)
    ('████    ', '████', '    ')
    >>> gauge(1, 2, 8, ascii_only=True)
    '####----'
    """
    share = min(1.0, max(0.0, part / whole)) if whole > 0 else 0.0
    if ascii_only:
        full = round(share * width)
        return "#" * full + "-" * (width - full)
    eighths = round(share * width * 8)
    full, rest = divmod(eighths, 8)
    return ("█" * full + (_EIGHTHS[rest] if rest else "")).ljust(width)


def format_value(value: float | None, unit: Unit) -> str:
    """Return a value with its unit; one call per minute must not look like none.

    >>> format_value(1 / 60, Unit.PER_SECOND), format_value(2048, Unit.BYTES_PER_SECOND)
    ('0.017/s', '2 KiB/s')
    """
    if value is None:
        return NOTHING
    if unit is Unit.SECONDS:
        return duration(value)
    if unit in _BYTES:
        return size(value) + _SUFFIXES.get(unit, "")
    if unit is Unit.NUMBER and 1 <= abs(value) < 99_999:
        return f"{value:,.5g}"
    is_extreme = 0 < abs(value) < 1 or abs(value) >= 1e15
    return (f"{value:.2g}" if is_extreme else count(value)) + _SUFFIXES.get(unit, "")


def title_of(name: str) -> str:
    """Return the title of a chart of metrics."""
    return _TITLES.get(name, name)


def draw(chart: Chart, width: int, height: int, *, ascii_only: bool = False) -> list[Line]:
    """Return a chart in exactly `height` lines of `width` cells.

    Each series is a line. The legend has the latest values. In fewer
    than `LEAST_HEIGHT` lines, each series is a labelled sparkline.

    >>> noon = datetime(2026, 1, 1, 12).astimezone()
    >>> rates = Series("out", (1, 2, 2, 2)), Series("in", (1, 2, 3, 4))
    >>> chart = Chart(name="messages", unit=Unit.PER_SECOND, series=rates,
    ...               begin=noon, end=noon + timedelta(seconds=20))
    >>> for row in draw(chart, 26, 6, ascii_only=True): print(row.text.rstrip())
    # out 2/s  * in 4/s
    4/s+                 *****
       |       ###############
       |#######
      0+
        12:00:00      12:00:20
    """
    if not chart.series:
        rows = centered(NO_DATA, width, height, Tone.DIM)
    elif height < LEAST_HEIGHT or width < _LEAST_WIDTH:
        rows = _sparklines(chart, _rows_of(chart)[:height], (width, height), ascii_only)
    else:
        legend = _legend(chart, width, ascii_only)[: height - LEAST_HEIGHT + 1]
        rows = [*legend, *_plot(chart, width, height - len(legend), ascii_only)]
    return [fit(row, width) for row in [*rows, *[EMPTY] * height][:height]]


def stack(
    charts: Sequence[Chart], width: int, height: int, *, ascii_only: bool = False
) -> list[Line]:
    """Return the first charts one below the other, in exactly `height` lines of `width` cells.

    If there is no room for two, the lines are labelled sparklines of the series that matter most.
    """
    charts = [chart for chart in charts if chart.series] or charts[:1]
    number = min(len(charts), height // (LEAST_HEIGHT + 1))
    if number < 2 and len(charts) != 1:
        all_rows = [row for chart in charts for row in _rows_of(chart)]
        # Series that are zero all the time give way first.
        chosen = sorted(range(len(all_rows)), key=lambda n: not any(all_rows[n].series.values))[
            :height
        ]
        shown = [all_rows[n] for n in sorted(chosen)]
        rows = _sparklines(charts[0], shown, (width, height), ascii_only) if shown else []
        return [fit(row, width) for row in [*rows, *[EMPTY] * height][:height]]

    # A chart of zeros leaves its room to the others.
    charts = [c for c in charts if any(any(series.values) for series in c.series)] or charts
    number = max(1, min(number, len(charts), max(2, height // _GOOD_HEIGHT)))

    # The charts share the height; the first ones get the remainder.
    return [
        row
        for n, chart in enumerate(charts[:number])
        for row in draw(chart, width, (height + number - 1 - n) // number, ascii_only=ascii_only)
    ]


def tiled(
    charts: Sequence[Chart], width: int, height: int, *, ascii_only: bool = False
) -> list[Line]:
    """Return as many charts as possible: in two columns, or each as a sparkline."""
    steady = map(without_blips, charts)
    charts = [c for c in steady if any(any(series.values) for series in c.series)] or charts[:1]

    if len(charts) > 1 and height < 2 * (LEAST_HEIGHT + 1):
        charts = [*map(essential, charts)]
        if sum(len(chart.series) for chart in charts) >= height:
            charts = [replace(chart, series=chart.series[:1]) for chart in charts]
    elif len(charts) > max(2, height // _GOOD_HEIGHT) and width >= _TWO_COLUMNS:
        left, right = (
            stack([*map(essential, charts[n::2])], width // 2 - 1, height, ascii_only=ascii_only)
            for n in (0, 1)
        )
        return beside([fit(row, width // 2 + 1) for row in left], right)
    return stack(charts, width, height, ascii_only=ascii_only)


def without_blips(chart: Chart) -> Chart:
    """Return a chart without the waiting messages if they were never more than a few."""
    shown = (
        series
        for series in chart.series
        if series.name != "waiting" or any((v or 0) > _FEW for v in series.values)
    )
    return replace(chart, series=tuple(shown))


def essential(chart: Chart) -> Chart:
    """Return a chart without series that are zero, lie between others, or cover the first."""
    totals = {series.name: sum(filter(None, series.values)) for series in chart.series}
    keeps_up = isclose(totals.get("in", 0), totals.get("out", 0), rel_tol=0.05)
    hidden = ("p95", "in") if keeps_up else ("p95",)
    shown = tuple(
        series for series in chart.series if totals[series.name] and series.name not in hidden
    )
    return replace(chart, series=shown or chart.series[:1])


class _Row(NamedTuple):
    """A series with what it takes to draw it alone."""

    series: Series
    unit: Unit
    tone: Tone
    low: float
    top: float


def _rows_of(chart: Chart) -> list[_Row]:
    """Return the series of a chart with their tones and their common scale."""
    measured = [value for series in chart.series for value in series.values if value is not None]
    low = min([0.0, *measured])
    high = max([0.0, *measured])

    base = 10
    if chart.unit in _BYTES:
        base = 1024
    elif chart.unit is Unit.SECONDS and high > 60:
        base = 60

    least = _LEAST_TOPS.get(chart.unit, 0.0 if low or high else 1.0)
    low = -_round_up(-low, base)
    top = max(least, _round_up(high, base))

    tones = {} if chart.is_value else _TONES
    return [
        _Row(series, chart.unit, tones.get(series.name, _OTHER_TONES[n % 4]), low, top)
        for n, series in enumerate(chart.series)
    ]


def _round_up(value: float, base: int) -> float:
    """Return the next round number, so that an axis seldom changes.

    >>> _round_up(13.2, 10), _round_up(0.21, 10), _round_up(1500, 1024), _round_up(0, 10)
    (15.0, 0.3, 1536.0, 0.0)
    """
    if value < 1e-300:
        return 0.0
    unit = float(base ** floor(log(value, base))) if value >= base else 1.0
    unit *= 10.0 ** floor(log10(value / unit))
    return float(f"{next(n for n in _ROUND if n * unit >= value * (1 - 1e-9)) * unit:.12g}")


def _sparklines(
    chart: Chart, rows: Sequence[_Row], extent: tuple[int, int], ascii_only: bool
) -> list[Line]:
    """Return a line for each series; releases are marked below them, or by arrows in the last."""
    width, height = extent
    names = [printable(row.series.name) for row in rows]
    values = [format_value(row.series.last, row.unit) for row in rows]
    left, right = (max(map(text_width.size, texts), default=0) for texts in (names, values))
    room = width - left - right - 2
    lines: list[Line] = []
    for row, name, value in zip(rows, names, values, strict=True):
        above = [None if sample is None else sample - row.low for sample in row.series.values]
        bars = sparkline(above, room, top=row.top - row.low, ascii_only=ascii_only)
        cells = [(bar, row.tone) for bar in bars] if room > 0 else []
        if len(lines) == height - 1:
            cells = with_arrows(cells, chart, ascii_only)
        label = text_width.pad(name, left + 1)
        gap = " " if cells else ""
        lines.append(line((label, Tone.DIM), *join_cells(cells).spans, gap + value.rjust(right)))

    marks = with_releases([(" ", Tone.DIM)] * room, chart, ascii_only)
    return [*lines, line(" " * (left + 1), *join_cells(marks).spans)][:height]


def _legend(chart: Chart, width: int, ascii_only: bool) -> list[Line]:
    """Return the mark, name and latest value of each series, in as many lines as they need."""
    entries = [
        [
            Span(f"{_PLAIN_MARKS[n % 4] if ascii_only else '━'} ", row.tone),
            Span(f"{printable(row.series.name)} ", Tone.DIM),
            Span(format_value(row.series.last, row.unit), Tone.STRONG),
        ]
        for n, row in enumerate(_rows_of(chart))
    ]

    needed = sum(text_width.size(span.text) for entry in entries for span in entry)
    gap = Span("  " if needed + 2 * (len(entries) - 1) <= width else " ")

    lines: list[list[Span]] = [[]]
    for entry in entries:
        if lines[-1] and sum(text_width.size(span.text) for span in lines[-1] + entry) > width:
            lines.append([])
        lines[-1] += [*entry, gap]
    return [Line(tuple(spans)) for spans in lines]


def _plot(chart: Chart, width: int, height: int, ascii_only: bool) -> list[Line]:
    """Return the series between both axes."""
    rows = _rows_of(chart)
    lines = height - 1
    low = rows[0].low
    top = rows[0].top

    marks = {0: top, lines - 1: low}
    if lines >= 7:  # with an even number of lines, the middle is the upper edge of this one
        marks[lines // 2] = (top + low) / 2
    labels = {y: format_value(value, chart.unit) if value else "0" for y, value in marks.items()}
    margin = max(map(len, labels.values()))
    cells = width - margin - 1

    grid = [[(" ", Tone.PLAIN)] * cells for _ in range(lines)]
    for number, row in reversed([*enumerate(rows)]):  # the main series is in front
        _paint(grid, row, _PLAIN_MARKS[number % 4] if ascii_only else "", is_first=not number)

    tick, rail, dotted = "+|:" if ascii_only else "┤│┊"
    for x, cells_of_row in product(release_columns(chart, cells), grid):
        if cells_of_row[x][0] == " ":
            cells_of_row[x] = dotted, Tone.NOTE

    drawn = [
        Line((
            Span(labels.get(y, "").rjust(margin), Tone.DIM),
            Span(tick if y in labels else rail, Tone.FRAME),
            *join_cells(grid[y]).spans,
        ))
        for y in range(lines)
    ]  # fmt: skip
    axis = time_axis(chart, _times(chart.begin, chart.end, cells), cells, ascii_only)
    return [*drawn, line(" " * (margin + 1), *axis.spans)]


def _paint(grid: list[Cells], row: _Row, mark: str, *, is_first: bool) -> None:
    """Draw a series over the others, in braille or with an ASCII mark."""
    across, up = (1, 1) if mark else (2, 4)  # dots in a cell; braille is 0x2800 plus their bits
    dots = len(grid) * up
    levels = [
        # A line of zeros would be mistaken for the first series.
        None
        if value is None or not (is_first or value)
        else _level(value - row.low, row.top - row.low, dots - 1)
        for value in _stretch(row.series.values, len(grid[0]) * across)
    ]
    for (y, x), mask in line_masks(levels, across, up).items():
        # A cell has one tone, but keeps the dots of the lines that cross it.
        crossing = max(0, ord(grid[-1 - y][x][0]) - 0x2800)
        grid[-1 - y][x] = mark or chr(0x2800 + (mask | crossing)), row.tone


def _stretch(values: Values, number: int) -> list[float | None]:
    """Return `number` values; between fewer ones, they are interpolated.

    >>> _stretch([0, 4, None], 9)
    [0.0, 1.0, 2.0, 3.0, 4, 4, 4, None, None]
    """
    if not 1 < len(values) < number:
        return fit_values(values, number)
    stretched: list[float | None] = []
    for column in range(number):
        index, share = divmod(column * (len(values) - 1) / (number - 1), 1)
        left = values[int(index)]
        right = values[min(int(index) + 1, len(values) - 1)]
        if left is None or right is None:
            stretched.append(left if share <= 0.5 else right)
        else:
            stretched.append(left + (right - left) * share)
    return stretched


def _times(begin: datetime, end: datetime, cells: int) -> str:
    """Return the times at both ends of an axis, and between them if there is room."""
    length = 8 if end - begin < timedelta(minutes=30) else 5
    number = min(6, max(2, cells // (length + 12))) if cells > 2 * length else 1
    text = ""
    for n in range(number):
        share = n / (number - 1) if number > 1 else 1.0
        label = clock_time(begin + (end - begin) * share, "seconds")[11 : 11 + length]
        text = text.ljust(min(cells - length, max(0, round(cells * share - length / 2)))) + label
    return text


def _level(value: float, top: float, most: int) -> int:
    """Return the level from 0 to `most` that a value has on a scale up to `top`."""
    return min(most, max(0, round(value / top * most)))
