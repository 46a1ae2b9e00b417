"""The concurrency of a processor with `scale`, from its backlog.

It is increased at once, and decreased only after a whole cool-down without higher demand: then to
the maximum needed within it. So a load that alternates quickly causes a single increase.
"""

from __future__ import annotations

from msgspec import Struct

from flowctl.model.networks.limits import Scale
from flowctl.model.networks.reservations import executors_for
from flowctl.planning.desired_concurrency import clamp_concurrency


class Demand(Struct, frozen=True, kw_only=True):
    """The backlog and the present work of a processor, over all its queues."""

    ready: int = 0
    unacked: int = 0
    busy: int = 0
    """Calls that run."""
    calls_per_executor: int = 1


class ScalingHistory(Struct, frozen=True):
    """Recent demand as (time, concurrency), oldest first, and the time of the last change."""

    needs: tuple[tuple[float, int], ...] = ()
    since: float = 0.0
    """Start of the uninterrupted period that `needs` covers."""
    changed_at: float = float("-inf")


def needed_concurrency(scale: Scale, demand: Demand) -> int:
    """Return the concurrency for this demand, within the bounds."""
    waiting = demand.ready // max(1, scale.queue) + 1 if demand.ready else 0
    if scale.queue == 1:  # no message waits for a running call
        waiting = max(waiting, demand.ready + demand.busy)
    held = 1 if demand.unacked else 0
    # An executor costs the same however many of its calls are used.
    executors = executors_for(max(waiting, held, demand.busy), demand.calls_per_executor)
    return clamp_concurrency(executors * demand.calls_per_executor, scale)


def autoscale(
    scale: Scale, concurrency: int, demand: Demand, memory: ScalingHistory | None, now: float
) -> tuple[int, ScalingHistory]:
    """Return the new concurrency, and the history for the next call."""
    needed = needed_concurrency(scale, demand)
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
