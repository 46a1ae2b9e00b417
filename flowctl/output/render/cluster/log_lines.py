"""Log lines in the cockpit: buffer, filter, format and rate.

Pure. A `Book` buffers the newest lines in the order of time, a `LineFilter` selects the visible
ones, with or without context, and a `Style` formats them.
"""

import json
import re
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any, Protocol

from flowctl.base.text.formatting import clock_time, one_line, printable, time_of_day
from flowctl.output.render.basics.lines import Line, Span, line
from flowctl.output.render.basics.listing import elide
from flowctl.output.render.basics.tones import Tone

MOST = 20_000
"""The maximum number of buffered lines; older ones are dropped."""
AROUND = 3
"""Context lines before and after a match."""
LEVELS = ("", "info", "warning", "error")
"""The selectable minimum levels; empty means all."""
_RANKS = {"debug": 0, "info": 1, "print": 1, "mark": 9, "warning": 2, "error": 3, "critical": 4}
"""`print` is printed output of a function. `mark` is a `Ruler`, which every level keeps."""
_MARK = "mark"
_LEAST_LABEL = 16


class LogLine(Protocol):
    """A line of a log."""

    @property
    def at(self) -> datetime:
        """When it was written."""

    @property
    def source(self) -> str:
        """The daemon or worker that wrote it."""

    @property
    def level(self) -> str:
        """Its level."""

    @property
    def text(self) -> str:
        """Its message."""

    @property
    def call_id(self) -> str:
        """The call that wrote it, if any."""

    @property
    def run_id(self) -> str:
        """The run of that call."""

    @property
    def tags(self) -> str:
        """The tags of that run."""


@dataclass(frozen=True)
class Ruler:
    """A separator that the user added."""

    at: datetime
    text: str
    source: str = ""
    level: str = _MARK
    call_id: str = ""
    run_id: str = ""
    tags: str = ""


class Show(StrEnum):
    """Which lines are visible during a search."""

    ALL = "all"
    ONLY = "only"  # matches
    AROUND = "around"  # matches with context


@dataclass(frozen=True)
class LineFilter:
    """The filter of the visible lines."""

    level: str = ""
    pattern: re.Pattern[str] | None = None
    show: Show = Show.ALL

    def finds(self, entry: LogLine) -> bool:
        """Return whether a line matches the search and has the minimum level."""
        if self.pattern is None or entry.level == _MARK or not self.keeps(entry):
            return False
        texts = (entry.text, entry.source, entry.tags or entry.run_id[:12])
        return any(self.pattern.search(text) for text in texts if text)

    def keeps(self, entry: LogLine) -> bool:
        """Return whether a line has the minimum level."""
        return not self.level or _RANKS.get(entry.level, 1) >= _RANKS[self.level]

    def visible_lines(self, lines: Sequence[LogLine]) -> list[LogLine | None]:
        """Return the visible lines; None marks omitted lines between two matches."""
        kept = [entry for entry in lines if self.keeps(entry)] if self.level else list(lines)
        if self.pattern is None or self.show is Show.ALL:
            return list(kept)
        matches = [self.finds(entry) or entry.level == _MARK for entry in kept]
        if self.show is Show.ONLY:
            return [entry for entry, match in zip(kept, matches, strict=True) if match]
        return _with_context(kept, matches)


def _with_context(lines: Sequence[LogLine], matches: Sequence[bool]) -> list[LogLine | None]:
    shown: list[LogLine | None] = []
    end = 0
    for at, match in enumerate(matches):
        if not match:
            continue
        begin = max(end, at - AROUND)
        if begin > end and shown:
            shown.append(None)
        end = max(end, min(len(lines), at + AROUND + 1))
        shown += lines[begin:end]
    return shown


class Book:
    """The newest lines, oldest first."""

    def __init__(self, most: int = MOST) -> None:
        self.lines: list[LogLine] = []
        self.has_dropped = False
        """Whether older lines have given way to these."""
        self._most = most

    def add(self, fresh: Sequence[LogLine]) -> None:
        """Add new lines in the order of time."""
        late = bool(fresh and self.lines and fresh[0].at < self.lines[-1].at)
        self.lines += fresh
        if late:
            self.lines.sort(key=lambda entries: entries.at)
        if len(self.lines) > self._most:
            del self.lines[: len(self.lines) - self._most]
            self.has_dropped = True

    def rule(self, at: datetime) -> None:
        """Add a separator after the newest line."""
        self.add([Ruler(max(at, self.lines[-1].at) if self.lines else at, _clock(at))])

    def clear(self) -> None:
        """Remove all lines."""
        self.lines = []
        self.has_dropped = False


def position_of(shown: Sequence[LogLine | None], entry: LogLine | None) -> int:
    """Return the position of a line, or where it would be inserted."""
    if entry is None:
        return 0
    moments = [entry.at if entry else None for entry in shown]
    timed_lines = [(moment, n) for n, moment in enumerate(moments) if moment is not None]
    begin = bisect_left(timed_lines, entry.at, key=lambda pair: pair[0])
    for moment, n in timed_lines[begin:]:
        if shown[n] is entry:
            return n
        if moment > entry.at:
            break
    return timed_lines[begin][1] if begin < len(timed_lines) else max(0, len(shown) - 1)


@dataclass(frozen=True)
class Style:
    """The format of lines."""

    stamp: str = "time"
    """`time`, `full` or `none`."""
    names: int = 16
    """The width of the source column."""
    pretty: bool = False
    """Whether JSON in a line is formatted below it."""
    has_runs: bool = False
    """Whether the lines of calls name their runs."""

    def line(self, entry: LogLine | None, width: int) -> list[Line]:
        """Return the formatted line, several if it contains formatted JSON."""
        if entry is None:
            return [Line((Span("  ···", Tone.DIM),))]
        if entry.level == _MARK:
            rule = f"── {entry.text} ──"
            return [Line((Span(f"{rule:─<{max(0, width)}}", Tone.NOTE),))]

        lead = self._lead(entry)
        tone = _TONES.get(entry.level, Tone.PLAIN)
        # The letter shows the level, which the default format of `logging` has, too.
        message = (
            entry.text.removeprefix(f"{entry.level.upper()} ") if entry.call_id else entry.text
        )
        head, value = split_json(message) if self.pretty else (message, None)
        run = run_label(entry, max(_LEAST_LABEL, width // 5)) if self.has_runs else ""
        first = line(*lead, (run, Tone.NOTE), (printable(head), tone))

        if value is None:
            return [first]

        indent = " " * sum(len(span.text) for span in lead)
        text = json.dumps(value, ensure_ascii=False, indent=2)
        below = [Line((Span(indent), Span(printable(row), tone))) for row in text.splitlines()]
        if head.strip() or run:
            return [first, *below]
        return [Line((*lead, *below[0].spans[1:])), *below[1:]]

    def _lead(self, entry: LogLine) -> tuple[Span, ...]:
        shown = {"time": _clock(entry.at), "full": clock_time(entry.at)}.get(self.stamp, "")
        letter = _LETTERS.get(entry.level, " ")
        name = f"{elide(printable(entry.source), self.names):<{self.names}} " if self.names else ""
        return (
            Span(f"{shown} " if shown else "", Tone.DIM),
            Span(f"{letter} ", _TONES.get(entry.level, Tone.DIM)),
            Span(name, Tone.NAME),
        )


_TONES = {
    "warning": Tone.WARN,
    "error": Tone.BAD,
    "critical": Tone.BAD,
    "debug": Tone.DIM,
}
_LETTERS = {"debug": "D", "info": "I", "print": ">", "warning": "W", "error": "E", "critical": "E"}


def run_label(entry: LogLine, width: int) -> str:
    """Return the tags of a line that fit into a width, or else its run, with a space after it.

    >>> now = datetime.now()
    >>> run_label(Ruler(now, "", run_id="f" * 32, tags="batch=b2 tenant=acme"), 16)
    '[batch=b2 …] '
    >>> run_label(Ruler(now, "", run_id="f" * 32), 16), run_label(Ruler(now, ""), 16)
    ('[run ffffffffffff] ', '')
    """
    if not entry.run_id:
        return ""
    tags = printable(entry.tags)
    if len(tags) > width:
        complete_tags = tags[: width - 1].rpartition(" ")[0]
        tags = f"{complete_tags} …" if complete_tags else one_line(tags, width)
    return f"[{tags or f'run {entry.run_id[:12]}'}] "


def _clock(at: datetime) -> str:
    return time_of_day(at, at)


def split_json(text: str) -> tuple[str, Any]:
    """Return the text before the JSON in a line, and its value; None if there is none.

    >>> split_json('got {"a": 1}')
    ('got ', {'a': 1})
    >>> split_json("got {nothing}")
    ('got {nothing}', None)
    """
    begins = [at for at in (text.find("{"), text.find("[")) if at >= 0]
    for begin in sorted(begins):
        try:
            value, end = json.JSONDecoder().raw_decode(text, begin)
        except ValueError, RecursionError:
            continue
        if value and not text[end:].strip():
            return text[:begin], value
    return text, None


def names_width(lines: Sequence[LogLine], width: int) -> int:
    """Return the width of the source column: the longest recent name, up to a fifth of a line."""
    longest = max((len(entry.source) for entry in lines[-500:]), default=0)
    return min(longest, max(8, width // 5))


@dataclass
class LineRateMeter:
    """Measures the rate of new lines over the last seconds."""

    span: float = 5.0
    _seen: deque[tuple[float, int]] = field(default_factory=deque)

    def add(self, at: float, count: int) -> None:
        """Add the number of lines received up to `at`."""
        self._seen.append((at, count))
        while self._seen[0][0] < at - self.span:
            self._seen.popleft()

    @property
    def rate(self) -> float:
        """Lines per second."""
        if len(self._seen) < 2:
            return 0.0
        seconds = self._seen[-1][0] - self._seen[0][0]
        return sum(count for _, count in list(self._seen)[1:]) / seconds if seconds > 0 else 0.0
