"""A run as a timeline: the tree of its calls, each with a bar of its waiting and running time.

Pure. A light bar is time in queues and joins, a solid one is running time; a cross marks a failure,
an arrow a running call. All calls share one time axis, which is the title of their column.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from itertools import groupby
from math import ceil
from typing import Any

from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.render.basics.lines import Line, Span
from flowctl.render.basics.listing import elide
from flowctl.render.basics.rails import NARROW
from flowctl.render.basics.table import Field, Table, build
from flowctl.render.basics.tones import Tone
from flowctl.render.calls.call_tables import began, call_end, failure_text
from flowctl.render.calls.traces import branches, send_times, wait
from flowctl.text.formatting import NOTHING, duration

MOST = 2_000
"""The maximum number of calls that are shown."""
_FIXED = 9 + 7 + 6 + 4 * 2 + 1
"""Cells for status, waited and ran, and between the columns."""
_ATTEMPT = 3 + 2
"""Cells for the column of attempts, which appears only if a call was retried."""
WAITS = "░"
WORKS = "▇"
FAILED = "✗"
RUNS = "▶"
_TICK = "┊"
_TONES = {
    WAITS: Tone.WAITING,
    WORKS: Tone.OUT,
    FAILED: Tone.BAD,
    RUNS: Tone.NOTE,
    _TICK: Tone.FRAME,
    " ": Tone.PLAIN,
}
KEY = (
    Span(f"  {WAITS}", Tone.WAITING),
    Span(" waiting", Tone.DIM),
    Span(f"  {WORKS}", Tone.OUT),
    Span(" running", Tone.DIM),
)
"""What the bars mean."""
_STEPS = (
    *(digit * 10.0**power for power in range(-4, 1) for digit in (1, 2, 5)),
    10, 20, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21_600, 43_200, 86_400,
)  # fmt: skip
"""Seconds between the ticks of the axis."""
_PER_TICK = 9
"""The least cells between two ticks."""


@dataclass(frozen=True)
class WaterfallRow:
    """One call of a run, on its scale."""

    call: Call
    label: str
    """Its socket, indented below its parent."""
    bar: str
    waited: float | None
    failure: str


@dataclass(frozen=True)
class Scale:
    """The time range of a run."""

    begin: datetime
    end: datetime
    cells: int

    @property
    def seconds(self) -> float:
        """Its length."""
        return max(1e-6, (self.end - self.begin).total_seconds())

    def at(self, moment: datetime) -> int:
        """Return the cell of a moment."""
        part = (moment - self.begin).total_seconds() / self.seconds
        return max(0, min(self.cells - 1, int(part * self.cells)))

    @cached_property
    def ticks(self) -> dict[int, str]:
        """The labels of the axis by cell: round times since the beginning."""
        least = self.seconds * _PER_TICK / self.cells
        whole_days = ceil(least / _STEPS[-1]) * _STEPS[-1]
        step = next((step for step in _STEPS if step >= least), whole_days)
        times = (step * number for number in range(1, int(self.seconds / step) + 1))
        return {0: "0"} | {
            min(self.cells - 1, int(at / self.seconds * self.cells)): duration(at) for at in times
        }

    @property
    def axis(self) -> str:
        """The line above the bars; it leaves one cell for the sign of the sort order."""
        text = ""
        for cell, label in self.ticks.items():
            if cell + len(label) < self.cells:
                text = text.ljust(cell) + label
        return text

    def bar(self, call: Call, sent_at: datetime | None, *, has_steps: bool = False) -> str:
        """Return the bar of a call; one that `has_steps` fails only after these."""
        first = sent_at or began(call)
        if first is None:
            return ""
        cells = [_TICK if cell in self.ticks else " " for cell in range(self.cells)]
        start = call.started_at
        end = call.finished_at or (start if call.status in TERMINAL else self.end) or first
        if start is not None and call.finished_at and call.duration is not None:
            end = start + timedelta(seconds=call.duration)  # without the time to record it
        self._draw_period(cells, first, start or end, WAITS)
        if start is not None and call.status is not CallStatus.WAITING:
            self._draw_period(cells, start, end, WORKS)
        if call.status is CallStatus.FAILED:
            failed_at = call.finished_at if has_steps else None
            cells[self.at(failed_at or end)] = FAILED
        elif call.status not in TERMINAL and start is not None:
            cells[self.at(end)] = RUNS
        return "".join(cells).rstrip()

    def _draw_period(self, cells: list[str], begin: datetime, end: datetime, glyph: str) -> None:
        left = self.at(begin)
        right = self.at(end)
        cells[left : right + 1] = [glyph] * (right + 1 - left)


def waterfall(calls: Sequence[Call], width: int, now: datetime) -> Table:
    """Return the calls of a run as a table of at most `width` cells."""
    tree = branches(calls)[:MOST]
    labels = [f"{branch.rails(NARROW)}{_socket_label(branch.item)}" for branch in tree]
    longest = max((len(label) for label in labels), default=0)
    room = min(longest, max(16, width * 2 // 5))
    has_retries = any(call.attempt > 1 for call in calls)
    attempt_cells = _ATTEMPT if has_retries else 0
    scale = _scale_of(calls, max(8, width - _FIXED - room - attempt_cells), now)
    sent = send_times(calls)
    owners = {call.parent for call in calls if call.canvas or not has_socket(call.socket)}
    rows = [
        _row_of(branch.item, elide(label, room), scale, sent.get(branch.item.id), owners)
        for branch, label in zip(tree, labels, strict=True)
    ]
    return build(
        "calls",
        _table_fields(scale, has_retries=has_retries),
        rows,
        now,
        name=lambda row: str(row.call.id),
    )


def _socket_label(call: Call) -> str:
    return f"{call.socket} @{call.version}" if call.version else call.socket


def with_colored_bar(row: Line) -> Line:
    """Return a row of the table with a tone for each part of its bar; a call that failed is red."""
    spans: list[Span] = []
    for span in row.spans:
        # The bar is the span that consists only of the characters of bars.
        if not span.text.strip() or set(span.text) - _TONES.keys():
            spans.append(span)
            continue
        tones = _TONES | {WORKS: Tone.BAD} if FAILED in span.text else _TONES
        spans += [Span("".join(part), tone) for tone, part in groupby(span.text, tones.__getitem__)]
    return Line(tuple(spans), row.over)


def _table_fields(scale: Scale, *, has_retries: bool) -> tuple[Field, ...]:
    return (
        Field("label", title="CALL"),
        Field("status", lambda row: row.call.status),
        Field("waited", show=_duration_text, right=True),
        Field("ran", lambda row: row.call.duration, _duration_text, right=True),
        Field("attempt", lambda row: row.call.attempt, right=True, title="#", wide=not has_retries),
        Field("bar", title=scale.axis),
        Field("failure", wide=True),
        Field("id", lambda row: row.call.id, wide=True),
        Field("network", lambda row: row.call.network, wide=True),
        Field("version", lambda row: row.call.version, right=True, wide=True),
    )


def _duration_text(value: Any, _now: datetime) -> str:
    return NOTHING if value is None else duration(value)


def _scale_of(calls: Sequence[Call], cells: int, now: datetime) -> Scale:
    begins = [moment for call in calls if (moment := began(call))]
    ends = [moment for call in calls if (moment := call_end(call))]
    is_running = any(call.status not in TERMINAL for call in calls)
    begin = min(begins, default=now)
    end = max([*ends, now] if is_running else ends, default=now)
    return Scale(begin, max(begin, end), cells)


def _row_of(
    call: Call, label: str, scale: Scale, sent_at: datetime | None, owners: Set[str]
) -> WaterfallRow:
    """Return the row of a call; `owners` are the calls that have steps."""
    bar = scale.bar(call, sent_at, has_steps=call.id in owners)
    return WaterfallRow(call, label, bar, wait(call, sent_at), failure_text(call))
