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


class DeadLetterSockets(Struct, frozen=True, kw_only=True):
    """The sockets (`network.processor.socket`) whose failed calls can still be retried."""

    seen: frozenset[str] = frozenset()
    """The sockets that have dead letters."""
    possible: frozenset[str] = frozenset()
    """These, and the sockets whose dead letters the broker may have failed to count."""
    with_messages: frozenset[str] = frozenset()
    """Apart from these: the sockets in whose queues the repeat of an older key may wait."""


NO_LETTERS = DeadLetterSockets()
