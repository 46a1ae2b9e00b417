"""Follows logs in batches of limited size: lines that arrive too fast are counted and dropped.

After a burst of lines the logs are read from their end, and the number of dropped lines is
reported.
"""

import os
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

from msgspec import Struct

from flowctl.services.control import Control
from flowctl.services.logs.logs import Filter, Line
lazy from flowctl.services.logs import logs

MOST_LINES = 4_000
"""The maximum number of lines in a batch."""
MOST_BYTES = 400_000
"""The maximum number of bytes read from a log at once."""
BACK = 4_000_000
"""The number of bytes at the end of each log that are read first."""
_CHUNK = 1 << 20


class Piece(Struct, frozen=True, kw_only=True):
    """A batch of new lines."""

    lines: tuple[Line, ...]
    """Oldest first."""
    came: int
    """The number of new lines, including dropped ones."""
    dropped: int
    """The number of dropped lines."""
    at: float
    """When this was read, on the monotonic clock."""
    lag: float = 0.0
    """The delay of the slowest host in seconds."""
    unread: tuple[str, ...] = ()
    """The agents whose logs are missing."""
    first: bool = False
    """Whether this is the first batch, which contains older lines."""
    is_cut: bool = False
    """Whether the logs have matching lines before those of a first batch, or may have."""


class Tail:
    """Follows the logs of this machine. Not thread-safe."""

    def __init__(self, log_filter: Filter, most: int = MOST_LINES) -> None:
        self._filter = log_filter
        self._most = most
        self._names = _names_pattern(log_filter.names)
        self._matches_text = logs.matcher(log_filter)
        self._offsets: dict[Path, int] = {}
        self._first = True

    def poll(self, control: Control) -> Piece:
        """Return the lines since the last call; at first, the existing ones."""
        new_lines: list[Line] = []
        dropped = 0
        is_cut = False

        for file in logs.files(control.settings.paths.logs, self._filter):
            lines, left = self._read_new_lines(file)
            # What functions print has their socket as its source, but belongs to their worker, too.
            source = logs.source_of(file)
            new_lines += [line for line in lines if self._matches(line, source)]
            dropped += left
            is_cut |= self._first and self._lacks_earlier(file, lines)

        new_lines = logs.in_order(new_lines)
        came = len(new_lines) + dropped
        if len(new_lines) > self._most:
            dropped += len(new_lines) - self._most
            new_lines = new_lines[-self._most :]

        first = self._first
        self._first = False
        return Piece(
            lines=tuple(new_lines),
            came=0 if first else came,
            dropped=0 if first else dropped,
            at=control.clock.monotonic(),
            first=first,
            is_cut=is_cut or (first and dropped > 0),
        )

    def _lacks_earlier(self, file: Path, lines: Sequence[Line]) -> bool:
        """Return whether a log may have matching lines before these, which were read first."""
        since = self._filter.since
        begins_earlier = bool(since and lines and lines[0].at < since)
        return not begins_earlier and logs.has_earlier_lines(file, BACK)

    def _read_new_lines(self, file: Path) -> tuple[list[Line], int]:
        """Return the new lines of a log, and the number of dropped lines."""
        try:
            with file.open("rb") as stream:
                size = stream.seek(0, 2)
                begin = self._offsets.get(file, max(0, size - BACK) if self._first else 0)
                # A log that shrank was cut: it is read from its beginning.
                begin = begin if begin <= size else 0

                most = BACK if self._first else MOST_BYTES
                start = begin
                left = 0
                if size - begin > most:
                    start = size - most
                    left = _lines_between(stream, begin, start) + 1  # and the one it begins within

                stream.seek(start)
                raw = stream.read(size - start)
                changed = datetime.fromtimestamp(os.fstat(stream.fileno()).st_mtime, UTC)
        except OSError:
            return [], 0

        whole = raw.rfind(b"\n") + 1  # what is being written at this moment comes the next time
        self._offsets[file] = start + whole
        raw = raw[raw.find(b"\n") + 1 if start != begin else 0 : whole]
        return logs.parse(logs.source_of(file), raw.decode(errors="replace"), changed), left

    def _matches(self, line: Line, log: str) -> bool:
        if not self._matches_text(line):
            return False
        return self._names is None or bool(self._names.search(f"{log} {line.source} {line.text}"))


def _lines_between(stream: IO[bytes], begin: int, end: int) -> int:
    count = 0
    stream.seek(begin)
    while begin < end:
        part = stream.read(min(_CHUNK, end - begin))
        if not part:
            break
        count += part.count(b"\n")
        begin += len(part)
    return count


def _names_pattern(names: Sequence[str]) -> re.Pattern[str] | None:
    """Return a pattern that matches one of these names as a whole word; None without names."""
    known = "|".join(re.escape(name) for name in names if name)
    return re.compile(rf"(?<!\w)(?:{known})(?!\w)") if known else None
