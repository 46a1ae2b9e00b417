"""Which due times of a schedule run now, wait or are skipped, by its `overlap`.

`Fire.backfill` marks those that `catchup: all` makes up for; requested backfills do not pass here.
"""

from collections.abc import Sequence
from typing import NamedTuple

from flowctl.model.cluster.reports import Fire
from flowctl.model.networks.schedule import Overlap
from flowctl.planning.schedule import AT_ONCE


class OverlapDecision(NamedTuple):
    """What becomes of due times; each list has the oldest first."""

    send: list[Fire]
    wait: list[Fire]
    skip: list[Fire]


def decide_overlap(overlap: Overlap, fires: Sequence[Fire], *, is_busy: bool) -> OverlapDecision:
    """Decide about the new and waiting due times of a socket; a backfill is never skipped.

    `is_busy` is whether the previous run has not ended.
    """
    ordered = sorted(fires, key=lambda fire: fire.due_at)
    if overlap is Overlap.ALLOW:
        late = [fire for fire in ordered if fire.backfill]
        regular = [fire for fire in ordered if not fire.backfill]
        return OverlapDecision([*late[:AT_ONCE], *regular], late[AT_ONCE:], [])
    send = [] if is_busy else ordered[:1]
    rest = ordered[len(send) :]
    regular = [fire for fire in rest if not fire.backfill]
    skip = regular[:-1] if overlap is Overlap.QUEUE_ONE else regular
    skipped = {fire.due_at for fire in skip}
    return OverlapDecision(send, [fire for fire in rest if fire.due_at not in skipped], skip)
