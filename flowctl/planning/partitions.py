"""Which calls of a partition may start, and in which order partitions take turns.

A call first needs a place in its limit, and then waits for an executor by its turn. With turns 1, 3
and 5 for customer A, of which 1 has started, a call of B gets 2. `state/calls/places.py` stores
both. Times are microseconds.
"""

from typing import NamedTuple
from zlib import crc32

from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.limits import Debounce, PartitionLimit

SECOND = 1_000_000
MOST_READY = 1000
"""Calls of one partition that have a place and wait for an executor."""
CATCH_UP = SECOND // 10
"""How late starts may be without lowering the rate; so a burst has the calls of this time at most.
"""
TURN = 2
"""The distance between two turns of a partition; a new partition gets the number between."""
PLACE_TURNS = 2**40
"""The length of a range of `place_turns`; all turns for an executor are below the first range."""
_INSIDE = "\x1f"
"""Separates the name of an inner partition from its canvas."""
_ONE_PLACE = PartitionLimit(concurrency=1)


class Places(NamedTuple):
    """The calls of one partition that have passed its limit."""

    ready: int = 0
    """They wait for an executor."""
    taken: int = 0
    """They wait for an executor, run, or keep their place for a retry."""
    next_start: int = 0
    """When the rate allows the next start."""
    rank: int = 0
    """The rank of the lowest priority among those that wait for an executor; see `rank_of`."""


def inner_partition(partition: str, canvas: str) -> str:
    """Return the partition of the steps that share the place which a canvas has in a partition."""
    return f"{outer_partition(partition)}{_INSIDE}{canvas}"


def outer_partition(partition: str) -> str:
    """Return the value of the field that a partition stands for, also if it is an inner one."""
    return partition.partition(_INSIDE)[0]


def limit_field(limit: PartitionLimit | None) -> str:
    """Return the `by` of a limit as held calls store it: `*` for none, empty without a limit."""
    return (limit.by or "*") if limit else ""


def limit_in(partition: str, limit: PartitionLimit | None) -> PartitionLimit | None:
    """Return the limit of a partition, given that of its socket."""
    return _ONE_PLACE if limit and limit.concurrency and _INSIDE in partition else limit


def free_places(limit: PartitionLimit | None, places: Places, now: int) -> int:
    """Return how many further calls of a partition may wait for an executor.

    >>> free_places(PartitionLimit(concurrency=3), Places(ready=1, taken=2), now=0)
    1
    """
    free = MOST_READY - places.ready
    if limit and limit.concurrency:
        free = min(free, limit.concurrency - places.taken)
    if limit and limit.rate:
        starts = (now - next_start(places, now)) // interval(limit) + 1
        free = min(free, starts - places.ready)
    return max(0, free)


def interval(limit: PartitionLimit) -> int:
    """Return the time between two starts in a partition; 0 without a rate."""
    return max(1, round(SECOND * limit.rate.per / limit.rate.calls)) if limit.rate else 0


def next_start(places: Places, now: int) -> int:
    """Return the time that the rate allots to the next start."""
    return now if places.next_start < now - CATCH_UP else places.next_start


def allowed_starts(limit: PartitionLimit, places: Places, now: int) -> int:
    """Return how many calls with places the rate of their partition lets start now.

    That is all to which `free_places` gave one, unless calls have returned or the rate was lowered.
    """
    return max(0, (now + CATCH_UP - next_start(places, now)) // interval(limit) + 1)


def latest_start(limit: PartitionLimit | None, now: int) -> int:
    """Return the latest `Places.next_start` that is valid.

    A later one is ignored: it is from a lower rate, or the clock was set back.
    """
    return now + 2 * CATCH_UP + (interval(limit) if limit else 0)


def entry_turn(served: int, first: int) -> int:
    """Return the turn of a partition that has none.

    `served` is the last turn that started, and `first` the first that waits; 0 means none.

    It goes before partitions that have had their turn, but a stream of new partitions cannot keep
    those waiting.

    >>> entry_turn(served=7, first=9), entry_turn(served=8, first=9), entry_turn(served=0, first=0)
    (8, 9, 1)
    """
    return max(served + 1, first - 1) if served else first or 1


def has_place_turns(spec: SocketSpec) -> bool:
    """Return whether the partitions of `fair` take turns for the places of the limit."""
    limit = spec.limit
    if not (limit and spec.fair) or spec.fair.by == limit.by:
        return False
    # Users rely on the order of a field's calls that run one at a time.
    return not (limit.by and limit.concurrency == 1)


def place_turns(partition: str) -> range:
    """Return the turns of the calls that wait for a place in this partition of a limit.

    The indexes of turns lack the partition, so each partition has a separate range in them. If two
    partitions share a range, which is rare, their queries only read more entries.
    """
    start = (crc32(partition.encode()) % 2**22 + 1) * PLACE_TURNS
    return range(start, start + PLACE_TURNS)


def debounce_end(debounce: Debounce | None, first: int, last: int) -> int:
    """Return when the last call of a partition runs, given the first and last arrival times."""
    if debounce is None:
        return 0
    return min(last + round(debounce.wait * SECOND), first + round(debounce.longest * SECOND))
