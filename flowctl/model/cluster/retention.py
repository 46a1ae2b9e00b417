"""Retention periods of records, by kind, with their defaults."""

from msgspec import Struct

DAY = 86400.0
VALUES = "values"
AGES = {
    "calls": 7 * DAY,
    "events": 7 * DAY,
    "samples": DAY,
    "trash": DAY,
    "journal": 90 * DAY,
    VALUES: 600.0,  # last, as the others refer to them; counted from the last reference
}
"""Default retention of each kind of record, in seconds."""
OF_NETWORKS = ("calls", "events", "journal")
"""The kinds whose records belong to a network."""


class Age(Struct, frozen=True, kw_only=True):
    """The retention of one kind of record."""

    kind: str
    seconds: float
    who: str = ""
    """The user who set it; empty if it comes from the settings of the scheduler or is the default.
    """


class Collected(Struct, frozen=True, kw_only=True):
    """Records of one kind that retention deleted, or would delete."""

    kind: str
    older_than: float
    """Seconds."""
    who: str
    """The user who set the retention."""
    count: int
    size: int | None = None
    """Bytes that the removal frees; known only for caches."""
