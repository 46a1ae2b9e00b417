"""Decides how many calls a worker holds. Pure.

A call that waits in one worker cannot start in another. So a worker holds one call for each of its
*slots* (the calls that its executors run at once), and only as many *spare* calls as its slots will
start within a fraction of a second. Without spare calls, a slot is idle while the next is fetched.

The spare calls follow from the calls that have ended just now, because a mean over earlier calls
says nothing about the next batch. With four slots:

    recent calls         spare calls   fetched
    none, or of 2 s      0             singly
    of 0.5 s             1             singly
    of 0.1 s             2             singly
    of 1 ms              about 780     in bulk

A call that was fetched *singly* can be returned at once. Calls *in bulk* cost the broker much less,
but return only together. When calls turn out longer than those before them, more wait than there
should be spare calls, and the worker returns them.

Spare calls make no difference while a quarter of the slots has no call. Such a worker *has room*:
unless its calls are short, it begins to hold no spare calls, and does not decide for each call.

Each lane (`consumer.py`) may fill the slots that the other lanes leave.
"""

from collections.abc import Mapping, Sequence
from math import inf
from typing import NamedTuple

from agentd.worker.intake.pace import MEASURED, OVERHEAD, RECENT, RecentEnds, seconds_to_hold

LONG = 0.3
"""Seconds after which a running call is not expected to end soon."""
SHARED_LONG = 1.2
"""The same in executors with many calls. Their calls often end together."""
SURPLUS_TIMEOUT = 0.05
"""Seconds for which more calls than the spare ones may wait."""
MAX_PREFETCH = 1024
MAX_SINGLY = 128
"""Largest prefetch, and most recent calls, with which calls are fetched singly."""
TAKEN_SECONDS = 0.05
"""Seconds of held calls per slot that are taken ahead; other partitions may wait for them."""
_SOON = 0.15
"""If a slot becomes free so often, in seconds, one spare call is held however long calls take."""
_GROWTH = 4
"""Spare calls that one recent call justifies."""
_REVIEW = 0.1
_ROOM = 0.75
_TOLERATED = 10
"""The spare calls in bulk change only by more than this fraction: each change costs a consumer."""


class Load(NamedTuple):
    """What a worker does at one moment; times are monotonic seconds."""

    now: float
    slots: int
    started: Sequence[float]
    """When each running call started."""
    waiting: int = 0
    """The calls or whole batches that wait for a slot, in the lane that has most of them."""
    waiting_since: float = inf
    shared_mean: float | None = None
    """If executors run many calls at once: the mean duration of calls, `inf` while unknown."""
    has_room: bool = False


class Holding(NamedTuple):
    """The decision."""

    slots: int = 0
    spare: int = 0
    singly: bool = True
    is_stuck: bool = False
    """Whether every slot has a long call."""
    returns_waiting: bool = False
    """Whether the waiting calls go back to their queues."""
    taken: int = 0
    """How many held calls it may take from the database, including those that run."""
    review_at: float = inf
    """When to decide again, even if no call starts or ends."""

    @property
    def calls(self) -> int:
        """How many calls it holds, including those that run."""
        return self.slots + self.spare

    def of_lane(self, lane: str, running: Mapping[str, int]) -> int:
        """Return the prefetch of a lane; `running` counts calls by the lane of their delivery."""
        return max(0, self.calls - (sum(running.values()) - running.get(lane, 0)))


def decide(load: Load, recent: RecentEnds, before: Holding) -> Holding:
    """Return how many calls to hold now."""
    now, slots = load.now, load.slots
    if not slots:
        return Holding()

    recent.forget_old(now)
    busy_seconds = recent.seconds + sum(min(RECENT, now - start) for start in load.started)
    mean = max(OVERHEAD, busy_seconds / recent.count) if recent.count else inf

    is_full = len(load.started) >= slots
    youngest = now - max(load.started) if is_full else 0.0
    is_stuck = youngest > (LONG if load.shared_mean is None else SHARED_LONG)

    spare = 0 if is_stuck else _spare_calls(load, mean, recent.count, before.spare)
    if abs(spare - before.spare) <= before.spare // _TOLERATED:
        spare = before.spare

    # Here and in `_spare_calls`, two limits keep a steady load from changing back and forth.
    is_short = spare > (2 if before.singly else 1) * slots
    if load.has_room and not (is_short or before.spare) and load.shared_mean is None:
        spare = 0

    timeout = _SOON if load.waiting == 1 and not is_stuck else SURPLUS_TIMEOUT
    is_surplus = is_full and load.waiting > 2 * spare and now - load.waiting_since >= timeout
    taken_ahead = slots * int(TAKEN_SECONDS / mean)
    return Holding(
        slots,
        spare,
        singly=not is_short and max(slots + spare, recent.count) <= MAX_SINGLY,
        is_stuck=is_stuck,
        returns_waiting=is_surplus,
        taken=slots + min(spare, taken_ahead),
        review_at=_review_at(load, spare),
    )


def _spare_calls(load: Load, mean: float, ended: int, before: int) -> int:
    """Return the spare calls if `ended` recent calls took `mean` seconds each."""
    slots = load.slots
    has_one = mean < max(LONG, slots * _SOON) * (1.5 if before else 1)
    spare = max(int(slots * seconds_to_hold(mean) / mean), int(has_one))
    spare = min(spare, _GROWTH * ended if ended >= MEASURED else 1, max(0, MAX_PREFETCH - slots))

    if load.shared_mean is not None and load.shared_mean < SHARED_LONG:
        share = min(1.0, SHARED_LONG / 2 / max(load.shared_mean, OVERHEAD))
        return max(spare, round(slots * share))
    return spare


def _review_at(load: Load, spare: int) -> float:
    if load.waiting and len(load.started) >= load.slots:
        return load.now + SURPLUS_TIMEOUT
    is_needed = spare > int(load.has_room) and load.shared_mean is None
    return load.now + _REVIEW if is_needed else inf


def has_room(held: int, slots: int) -> bool:
    """Return whether a worker with `held` calls in any state is far from its prefetch.

    >>> [has_room(held, slots=8) for held in (5, 6)]
    [True, False]
    """
    return held < _ROOM * slots


def stays_singly(holding: Holding, recent: RecentEnds) -> bool:
    """Return whether the recent calls are too few or too long to be fetched in bulk."""
    if not holding.singly or holding.is_stuck or recent.count > MAX_SINGLY:
        return False
    if recent.count < MEASURED:
        return True
    mean = recent.seconds / recent.count
    return seconds_to_hold(mean) <= 2 * mean


def is_outdated(holding: Holding, recent: RecentEnds, counted: int) -> bool:
    """Return whether to decide again after calls have started or ended.

    `counted` is the number of recent calls at the last decision.
    """
    return holding.singly or holding.is_stuck or recent.count > 1.5 * counted
