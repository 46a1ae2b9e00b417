"""Sends of a function that did not leave.

They are events of its call, so a later attempt keeps them.
"""

import re
from datetime import datetime

from msgspec import Struct

from flowctl.model.calls.calls import Call, Event

DROPPED_SENDS = "dropped sends"
"""The action of these events."""
_NOTE = re.compile(r"attempt (\d+): (at least )?(\d+) sends? dropped, because (.*)", re.DOTALL)


class DroppedSends(Struct, frozen=True, kw_only=True):
    """The sends of one attempt that were dropped for one reason."""

    attempt: int
    count: int
    is_exact: bool = True
    """False if the executor ended before it had reported all of them; there may be more."""
    reason: str

    def __str__(self) -> str:
        least = "" if self.is_exact else "at least "
        noun = "send" if self.count == 1 else "sends"
        return f"attempt {self.attempt}: {least}{self.count} {noun} dropped, because {self.reason}"

    def event(self, call: Call, at: datetime) -> Event:
        """Return the event that records them."""
        return Event(
            id=0,
            at=at,
            kind="call",
            object=call.id,
            action=DROPPED_SENDS,
            note=str(self),
            network=call.network,
            run_id=call.run_id,
        )


def read_dropped_sends(note: str) -> DroppedSends | None:
    """Return what the note of such an event records; None for any other text.

    >>> read_dropped_sends("attempt 2: at least 4 sends dropped, because the executor was killed")
    DroppedSends(attempt=2, count=4, is_exact=False, reason='the executor was killed')
    """
    if (match := _NOTE.fullmatch(note)) is None:
        return None
    attempt, least, count, reason = match.groups()
    return DroppedSends(attempt=int(attempt), count=int(count), is_exact=not least, reason=reason)
