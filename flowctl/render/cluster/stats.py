"""Charts in frames that fill a screen. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.model.cluster.charts import Chart
from flowctl.render.basics import boxes
from flowctl.render.basics.charts import draw, title_of
from flowctl.render.basics.lines import Line, Span

SPANS = (15.0, 60.0, 360.0, 1440.0)
"""The selectable time ranges, in minutes."""


def charts(found: Sequence[Chart], width: int, *, ascii_only: bool = False) -> list[Line]:
    """Return charts in frames, side by side if `width` allows."""
    many = max(1, width // 56)
    size = width // many, 11
    drawn = [
        boxes.box(
            draw(chart, *boxes.inside(*size), ascii_only=ascii_only), *size, [Span(title_of(chart))]
        )
        for chart in found
    ]
    return [row for n in range(0, len(drawn), many) for row in boxes.beside(*drawn[n : n + many])]
