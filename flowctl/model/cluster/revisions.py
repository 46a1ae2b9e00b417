"""Tells cancellations from changes of the desired state; both increase the revision.

A change adds 1, and a cancellation adds `CANCELLATION_STEP`. So a process that has read two
revisions knows whether it must read networks and assignments again.
"""

CANCELLATION_STEP = 1 << 20
"""Far more than the changes between two reads of the revision."""


def are_only_cancellations(before: int, after: int) -> bool:
    """Return whether the revision has risen, but the desired state is the same.

    >>> are_only_cancellations(7, 7 + 2 * CANCELLATION_STEP)
    True
    >>> [are_only_cancellations(7, after) for after in (7, 8, 8 + CANCELLATION_STEP)]
    [False, False, False]
    """
    return 0 <= before < after and (after - before) % CANCELLATION_STEP == 0
