"""The concurrency of a processor with `scale`, from the results of its policy.

It is increased at once, and decreased only after a whole cool-down without higher demand: then to
the maximum needed within it. So a load that alternates quickly causes a single increase.
"""

from msgspec import Struct

from flowctl.model.networks.limits import Scale
from flowctl.planning.desired_concurrency import clamp_concurrency


class ScalingHistory(Struct, frozen=True):
    """Recent demand as (time, concurrency), oldest first, and the time of the last change."""

    needs: tuple[tuple[float, int], ...] = ()
    since: float = 0.0
    """Start of the uninterrupted period that `needs` covers."""
    changed_at: float = float("-inf")


def autoscale(
    scale: Scale, concurrency: int, needed: int, memory: ScalingHistory | None, now: float
) -> tuple[int, ScalingHistory]:
    """Return the new concurrency for the policy's `needed`, and the history for the next call."""
    needed = clamp_concurrency(needed, scale)
    memory = ScalingHistory(since=now) if memory is None else memory
    recent = tuple(need for need in memory.needs if now - need[0] <= scale.cooldown)
    memory = ScalingHistory((*recent, (now, needed)), memory.since, memory.changed_at)
    target = _target(scale, clamp_concurrency(concurrency, scale), needed, memory, now)
    if target != concurrency:
        memory = ScalingHistory(memory.needs, memory.since, now)
    return target, memory


def _target(scale: Scale, concurrency: int, needed: int, memory: ScalingHistory, now: float) -> int:
    if needed >= concurrency:
        return needed
    watched = now - memory.since >= scale.cooldown
    rested = now - memory.changed_at >= scale.cooldown
    if not (watched and rested):
        return concurrency
    return min(concurrency, max(past_need for _, past_need in memory.needs))
