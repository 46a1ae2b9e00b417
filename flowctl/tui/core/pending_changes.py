"""Changes without a result: they may still happen, so the user is told."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import count

from flowctl.render.basics.lines import Line, line
from flowctl.render.basics.tones import Tone
from flowctl.text.formatting import duration
from flowctl.tui.core.messages import Notice

LATE = 1.0
"""Seconds after which a change is shown as pending."""


@dataclass(frozen=True)
class PendingChange:
    """A change that was started."""

    at: datetime
    command: str


class PendingChanges:
    """The changes that have not ended. Thread-safe."""

    def __init__(self) -> None:
        self._begun: dict[int, PendingChange] = {}
        self._numbers = count()

    def begin(self, command: str, now: datetime) -> int:
        """Add a change and return its number."""
        number = next(self._numbers)
        self._begun[number] = PendingChange(now, command)
        return number

    def end(self, number: int) -> None:
        """Remove a change that has ended."""
        self._begun.pop(number, None)

    @property
    def all(self) -> Sequence[PendingChange]:
        """All pending changes, oldest first."""
        return list(self._begun.values())

    def late_notice(self, now: datetime) -> Notice | None:
        """Return a message about the oldest change that is late."""
        late = [
            pending_change
            for pending_change in self.all
            if (now - pending_change.at).total_seconds() >= LATE
        ]
        if not late:
            return None
        since = duration(float(int((now - late[0].at).total_seconds())))
        return Notice(
            now,
            f"no response for {since}; the change may still be applied: {late[0].command}",
            Tone.WARN,
        )

    def quit_warnings(self) -> list[Line]:
        """Return the warnings to show before the user quits."""
        return [
            line(
                (
                    f"No response yet; this change may still be applied: {pending_change.command}",
                    Tone.WARN,
                )
            )
            for pending_change in self.all
        ]
