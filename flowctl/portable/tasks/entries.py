"""A row that the result backend of an application stores beside the records of calls. Pure."""

from __future__ import annotations

from typing import NamedTuple

CHORD_ID_LENGTH = len("chord-") + 32


class Entry(NamedTuple):
    """A state of a task, a saved group, or a member of a chord."""

    id: str
    state: str = ""
    content_type: str = ""
    body: str = ""
    """JSON, or other data in base64."""
    number: int = 0
    """What a member adds to the count of its chord."""

    @property
    def chord(self) -> str:
        """The ID of the chord of which it is a member; else empty."""
        return self.id[:CHORD_ID_LENGTH] if self.id[CHORD_ID_LENGTH:][:1] == "/" else ""
