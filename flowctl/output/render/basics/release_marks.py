"""The mark of each release on a time axis: `↑shop@7`. Pure."""

import re
from collections.abc import Sequence
from datetime import datetime
from typing import Protocol

from flowctl.base.text.formatting import printable
from flowctl.model.networks.releases import ReleaseMark
from flowctl.output.render.basics.lines import Line, join_cells, line
from flowctl.output.render.basics.tones import Tone

Cells = list[tuple[str, Tone]]

RELEASE_SIGN = ("↑shop@7  ↑@7", "on a time axis: the release of version 7")
"""The mark of a release with its meaning, for the help."""
_CELLS_FOR_NAMES = 30
"""The length of an axis from which the marks of one network have its name."""


class TimeRange(Protocol):
    """What an axis spans, such as a chart or a run."""

    @property
    def begin(self) -> datetime:
        """The left end."""

    @property
    def end(self) -> datetime:
        """The right end; later releases are marked there."""

    @property
    def releases(self) -> Sequence[ReleaseMark]:
        """Oldest first."""


def time_axis(period: TimeRange, times: str, length: int, ascii_only: bool = False) -> Line:
    """Return the marks of releases, and the times that these leave room for."""
    cells = with_releases([(" ", Tone.DIM)] * length, period, ascii_only)
    for time in re.finditer(r"\S+", times):
        if _is_unmarked(cells, time.start() - 1, time.end() + 1):
            cells[time.start() : time.end()] = [(char, Tone.DIM) for char in time[0]]
    return join_cells(cells)


def release_columns(period: TimeRange, length: int) -> dict[int, ReleaseMark]:
    """Return the newest release in each column of an axis, from left to right."""
    step = (period.end - period.begin) / max(1, length)
    return {
        min(length - 1, (release.at - period.begin) // step): release
        for release in period.releases
        if length > 0 and step and release.at >= period.begin
    }


def with_arrows(axis: Cells, period: TimeRange, ascii_only: bool) -> Cells:
    """Return cells with an arrow for each release."""
    cells = list(axis)
    for x in release_columns(period, len(cells)):
        cells[x] = "^" if ascii_only else "↑", Tone.NOTE
    return cells


def with_releases(axis: Cells, period: TimeRange, ascii_only: bool) -> Cells:
    """Return cells with an arrow for each release, and its version at the side that has room.

    Of releases that are close together, the newest get their labels first.
    """
    cells = with_arrows(axis, period, ascii_only)
    by_column = release_columns(period, len(cells))

    needs_names = len({release.network for release in period.releases}) > 1
    has_names = needs_names or len(cells) >= _CELLS_FOR_NAMES
    for x, release in reversed(by_column.items()):
        number = f"@{release.version}"
        if not (has_names and _label_arrow(cells, x, printable(release.network) + number)):
            _label_arrow(cells, x, number)
    return cells


def _label_arrow(cells: Cells, x: int, text: str) -> bool:
    """Write a text after the arrow at `x`, or else before it; return whether there was room."""
    label = line((text, Tone.NOTE)).cells()
    start, end = x - len(label), x + 1 + len(label)
    if end <= len(cells) and _is_unmarked(cells, x + 1, end + 1):
        cells[x + 1 : end] = label
    elif start >= 0 and _is_unmarked(cells, start - 1, x):
        cells[start:x] = label
    else:
        return False
    return True


def _is_unmarked(cells: Cells, start: int, end: int) -> bool:
    return all(tone is not Tone.NOTE for _, tone in cells[max(0, start) : end])
