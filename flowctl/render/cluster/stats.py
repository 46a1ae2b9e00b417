"""Time series as charts, in two columns on wide screens. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import zip_longest
from typing import Protocol

from flowctl.render.basics.charts import chart
from flowctl.render.basics.lines import EMPTY, Line, Span, line
from flowctl.render.basics.tones import Tone
from flowctl.text.formatting import count, duration, size

SPANS = (15.0, 60.0, 360.0, 1440.0)
"""The selectable time ranges, in minutes."""
_HEIGHT = 7
_WIDE = 120
"""The minimum width for two columns of charts."""


class Measured(Protocol):
    """A metric of one object over time."""

    @property
    def kind(self) -> str:
        """The kind of the object."""

    @property
    def metric(self) -> str:
        """The name of the metric."""

    @property
    def values(self) -> Sequence[float | None]:
        """None where a value is missing."""


def _rate(number: float) -> str:
    """Return a number per second; one call per minute must not look like none.

    >>> _rate(1 / 60), _rate(0.5), _rate(0.0), _rate(1200.0)
    ('0.017', '0.5', '0', '1.2k')
    """
    return f"{number:.2g}" if 0 < number < 0.1 else count(number)


_TITLES = {
    ("agent", "cpu"): ("CPU usage, % of all cores", 100.0, count),
    ("agent", "load"): ("load average, 1 minute", 0.0, count),
    ("agent", "memory"): ("memory usage, %", 100.0, count),
    ("agent", "disk"): ("disk usage, %", 100.0, count),
    ("worker", "cpu"): ("CPU usage, % of one core", 0.0, count),
    ("worker", "memory"): ("memory", 0.0, size),
    ("worker", "busy"): ("busy executors", 0.0, count),
    ("processor", "wanted"): ("desired concurrency", 0.0, count),
    ("processor", "deployed"): ("deployed concurrency", 0.0, count),
    ("processor", "running"): ("running concurrency", 0.0, count),
    ("processor", "calls"): ("calls per second", 0.0, _rate),
    ("processor", "failed"): ("failed calls per second", 0.0, _rate),
    ("processor", "duration"): ("mean duration of calls", 0.0, duration),
    ("processor", "waiting"): ("messages waiting", 0.0, count),
    ("queue", "in"): ("messages received per second", 0.0, _rate),
    ("queue", "out"): ("messages processed per second", 0.0, _rate),
    ("queue", "ready"): ("messages waiting", 0.0, count),
    ("queue", "unacked"): ("messages in progress", 0.0, count),
}


def charts(
    found: Iterable[Measured], width: int, minutes: float, *, ascii_only: bool = False
) -> list[Line]:
    """Return the charts in `width` cells."""
    begin = f"{minutes / 60:.0f}h ago" if minutes >= 60 else f"{minutes:.0f}m ago"
    many = 2 if width >= _WIDE else 1
    column = (width - 3 * (many - 1)) // many
    drawn = [_chart(one, column, begin, ascii_only) for one in found]
    lines: list[Line] = []
    for row in range(0, len(drawn), many):
        lines += [EMPTY] if lines else []
        lines += [
            _beside(pair, column) for pair in zip_longest(*drawn[row : row + many], fillvalue=EMPTY)
        ]
    return lines


def _chart(one: Measured, width: int, begin: str, ascii_only: bool) -> list[Line]:
    plain: tuple[str, float, Callable[[float], str]] = (one.metric, 0.0, count)
    title, top, label = _TITLES.get((one.kind, one.metric), plain)
    known = [value for value in one.values if value is not None]
    summary = f"  now {label(known[-1])}, max {label(max(known))}" if known else "  no data"
    lowest = min([0.0, *known])
    if lowest < 0:  # the axis begins there
        top = max([0.0, *known]) - lowest
    shown = chart(
        [None if value is None else value - lowest for value in one.values], width, _HEIGHT,
        top=top, begin=begin, label=lambda value: label(value + lowest), ascii_only=ascii_only,
    )  # fmt: skip
    return [
        line((title, Tone.HEAD), (summary, Tone.DIM)),
        *(line((row, Tone.NOTE)) for row in shown),
    ]


def _beside(pair: Sequence[Line], width: int) -> Line:
    spans: list[Span] = []
    for number, part in enumerate(pair):
        spans += part.spans
        if number < len(pair) - 1:
            spans.append(Span(" " * (width + 3 - len(part.text))))
    return Line(tuple(spans))
