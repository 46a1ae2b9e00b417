"""Whether the steps of a returned composition are a chain or a list.

Its outermost pattern has no record. The stored composition has it, but only until it ends. The
records of its steps still show it, because one commit sends all branches of a list, microseconds
apart, while the next step of a chain is sent by the commit that ends the step before.
"""

from datetime import datetime, timedelta

_AT_ONCE = timedelta(milliseconds=1)


def is_sent_beside(sent_at: datetime, other_sent_at: datetime, other_end: datetime | None) -> bool:
    """Return whether a step runs beside another one, and not after it."""
    if other_end is None or sent_at < other_end:
        return True
    is_clock_behind = other_end < other_sent_at
    return is_clock_behind and timedelta() < sent_at - other_sent_at < _AT_ONCE
