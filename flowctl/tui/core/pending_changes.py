"""Changes without a result: they may still happen, so the user is told."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import count

from flowctl.base.text.formatting import duration
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.messages import Notice

LATE = 1.0
"""Seconds after which a change is shown as pending."""
STALLED = 15.0
"""Seconds without progress after which a change of several objects is reported as late."""


@dataclass(frozen=True)
class PendingChange:
    """A change that was started."""

    at: datetime
    """When it began, or made its last progress."""
    command: str
    """For several objects, only what is done with them."""
    total: int = 1
    done: int = 0

    @property
    def text(self) -> str:
        """The command, with its progress if it has several objects."""
        progress = f": {self.done:,} of {self.total:,}" if self.total > 1 else ""
        return self.command + progress


class PendingChanges:
    """The changes that have not ended. Thread-safe."""

    def __init__(self) -> None:
        self._begun: dict[int, PendingChange] = {}
        self._numbers = count()

    def begin(self, command: str, now: datetime, total: int = 1) -> int:
        """Add a change of so many objects, and return its number."""
        number = next(self._numbers)
        self._begun[number] = PendingChange(now, command, total)
        return number

    def advance(self, number: int, now: datetime) -> None:
        """Count one more object of a change."""
        change = self._begun[number]
        self._begun[number] = replace(change, at=now, done=change.done + 1)

    def end(self, number: int) -> None:
        """Remove a change that has ended."""
        self._begun.pop(number, None)

    @property
    def all(self) -> Sequence[PendingChange]:
        """All pending changes, oldest first."""
        return list(self._begun.values())

    def late_notice(self, now: datetime) -> Notice | None:
        """Return a message about the oldest change that is late, or has several objects."""
        for change in self.all:
            seconds = (now - change.at).total_seconds()
            if change.total > 1 and seconds < STALLED:
                return Notice(now, f"{change.text}; keep the cockpit open")
            if seconds >= LATE:
                since = duration(float(int(seconds)))
                text = f"no response for {since}; the change may still be applied: {change.text}"
                return Notice(now, text, Tone.WARN)
        return None

    def quit_warnings(self) -> list[Line]:
        """Return the warnings to show before the user quits."""
        return [line((_quit_warning(change), Tone.WARN)) for change in self.all]


def _quit_warning(change: PendingChange) -> str:
    if change.total > 1:
        return f"If you quit, the rest of this change is not done: {change.text}"
    return f"No response yet; this change may still be applied: {change.command}"
