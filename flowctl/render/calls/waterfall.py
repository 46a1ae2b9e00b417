"""A run as a waterfall: the tree of its calls, each with a bar of its waiting and running time.

Pure. A light line is time in queues, a solid bar is running time; a cross marks a failure, an arrow a
running call. All calls share one scale, which the column title shows.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from flowctl.model.calls.calls import Call
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.render.basics.listing import elide
from flowctl.render.basics.rails import NARROW
from flowctl.render.basics.table import Field, Table, build
from flowctl.render.calls.call_tables import began, call_end, failure_text
from flowctl.render.calls.traces import branches, send_times
from flowctl.text.formatting import NOTHING, duration

MOST = 2_000
"""The maximum number of calls that are shown."""
_FIXED = 9 + 7 + 6 + 3 + 5 * 2 + 1
"""Cells for status, waited, ran and tries, and between them."""
WAITS, WORKS, FAILED, RUNS = "─", "█", "✗", "▶"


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

    def bar(self, call: Call, sent_at: datetime | None) -> str:
        """Return the bar of a call."""
        first = sent_at or began(call)
        if first is None:
            return ""
        cells = [" "] * self.cells
        start = call.started_at
        end = call.finished_at or (start if call.status in TERMINAL else self.end) or first
        self._draw(cells, first, start or end, WAITS)
        if start is not None and call.status is not CallStatus.WAITING:
            self._draw(cells, start, end, WORKS)
        if call.status is CallStatus.FAILED:
            cells[self.at(end)] = FAILED
        elif call.status not in TERMINAL and start is not None:
            cells[self.at(end)] = RUNS
        return "".join(cells).rstrip()

    def _draw(self, cells: list[str], begin: datetime, end: datetime, glyph: str) -> None:
        left, right = self.at(begin), self.at(end)
        cells[left : right + 1] = [glyph] * (right + 1 - left)


def waterfall(calls: Sequence[Call], width: int, now: datetime) -> Table:
    """Return the calls of a run as a table of at most `width` cells."""
    tree = branches(calls)[:MOST]
    labels = [f"{branch.rails(NARROW)}{branch.item.socket}" for branch in tree]
    longest = max((len(label) for label in labels), default=0)
    room = min(longest, max(16, width * 2 // 5))
    scale = _scale(calls, max(8, width - _FIXED - room), now)
    sent = send_times(calls)
    falls = [
        _fall(branch.item, elide(label, room), scale, sent.get(branch.item.id))
        for branch, label in zip(tree, labels, strict=True)
    ]
    return build("calls", _fields(scale), falls, now, name=lambda fall: str(fall.call.id))


def _fields(scale: Scale) -> tuple[Field, ...]:
    end = duration(scale.seconds)
    axis = f"0{end:>{max(len(end) + 1, scale.cells - 2)}}"[: scale.cells - 1]
    return (
        Field("label", title="CALL"),
        Field("status", lambda fall: fall.call.status),
        Field("waited", show=_seconds, right=True),
        Field("ran", lambda fall: fall.call.duration, _seconds, right=True),
        Field("attempt", lambda fall: fall.call.attempt, right=True, title="#"),
        Field("bar", title=axis),
        Field("failure", wide=True),
        Field("id", lambda fall: fall.call.id, wide=True),
        Field("network", lambda fall: fall.call.network, wide=True),
    )


def _seconds(value: Any, _now: datetime) -> str:
    return NOTHING if value is None else duration(value)


def _scale(calls: Sequence[Call], cells: int, now: datetime) -> Scale:
    begins = [moment for call in calls if (moment := began(call))]
    ends = [moment for call in calls if (moment := call_end(call))]
    runs = any(call.status not in TERMINAL for call in calls)
    begin = min(begins, default=now)
    end = max([*ends, now] if runs else ends, default=now)
    return Scale(begin, max(begin, end), cells)


def _fall(call: Call, label: str, scale: Scale, sent_at: datetime | None) -> WaterfallRow:
    waited = None
    if sent_at is not None and call.started_at is not None:
        waited = max(0.0, (call.started_at - sent_at).total_seconds())
    return WaterfallRow(call, label, scale.bar(call, sent_at), waited, failure_text(call))
