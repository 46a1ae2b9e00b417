"""The state of a rollout in numbers and words, the same for commands, alerts and the cockpit."""

from collections.abc import Iterable, Iterator
from datetime import datetime

from flowctl.base.text.formatting import first_of, one_line, printable
from flowctl.model.cluster.evidence import Side, Sides, SideTotals, evidence_of, sum_of
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.rollouts import REPLACED, Rollout, RolloutState
from flowctl.planning.verdict import progress

BY_HAND = "decided by "
"""The beginning of the reason if a person has ended the rollout."""
RECENT = 900.0
"""Seconds for which a withdrawal is an alert."""


def sides(rollout: Rollout) -> list[Sides]:
    """Return what both versions of each processor have done."""
    evidence = evidence_of(rollout.evidence)
    both_sides = []
    for name, previous in sorted(rollout.previous.items()):
        sockets = evidence.of_processor(name).values()
        old = _side(previous, 100 - rollout.share, sum_of(socket.old for socket in sockets))
        new = _side(rollout.version, rollout.share, sum_of(socket.new for socket in sockets))
        both_sides.append(Sides(name, rollout.state, old, new, round(progress(evidence, name), 2)))
    return both_sides


def _side(version: int, share: float, totals: SideTotals) -> Side:
    return Side(version, share, totals.calls, totals.failed, *map(totals.percentile, (50, 95)))


def sentence(rollout: Rollout) -> str:
    """Return the state of a rollout with its reason, in one line."""
    state = {
        RolloutState.RUNNING: f"gets {rollout.share:g}% of the runs",
        RolloutState.UNDECIDED: f"is undecided and keeps {rollout.share:g}% of the runs",
    }.get(rollout.state, f"was {rollout.state}")
    if rollout.state is RolloutState.RUNNING and rollout.serving_at is None:
        state = "is starting"
    if _has_removed_sockets(rollout):
        names = first_of(rollout.new_sockets)
        has_runs = rollout.serving_at is not None
        state += (
            f", which removes {names} after its runs" if has_runs else f", which removed {names}"
        )
    reason = rollout.reason and f": {printable(one_line(rollout.reason, 500))}"
    return f"canary {rollout.name} of {first_of(sorted(rollout.previous))} {state}{reason}"


def _has_removed_sockets(rollout: Rollout) -> bool:
    """Return whether added sockets end; a release that replaces a canary may keep them."""
    is_withdrawn = rollout.state is RolloutState.WITHDRAWN and not rollout.is_replaced
    return is_withdrawn and bool(rollout.new_sockets)


def remedy(rollout: Rollout, *, can_retry: bool) -> str:
    """Return what a person can do next; empty if there is nothing.

    `can_retry` is whether a retry would run failed calls of a withdrawn canary.
    """
    if rollout.state is RolloutState.UNDECIDED:
        return f"flowctl rollout promote {rollout.name}, or flowctl rollout abort {rollout.name}"
    if can_retry:
        return f"flowctl errors retry --ran-by {rollout.name} runs its failed calls again"
    return f"flowctl rollout status {rollout.name}" if rollout.is_active else ""


def reversal(rollout: Rollout) -> str:
    """Return how to give all runs to the other side, after a rollout has ended."""
    version = rollout.version - (rollout.state is RolloutState.PROMOTED)
    return f"flowctl restore {rollout.network}@{version} gives that code all runs"


def needing_attention(
    newest_first: Iterable[Rollout], now: datetime
) -> Iterator[tuple[Rollout, float]]:
    """Yield the undecided rollouts, and those that the scheduler has just withdrawn.

    Each has the seconds since then.
    """
    networks = set()
    for rollout in newest_first:
        # At least 1, since the default alert rules look for a value above 0.
        seconds = max(1.0, (now - (rollout.ended_at or rollout.deadline)).total_seconds())
        is_news = seconds < RECENT and not rollout.reason.startswith((BY_HAND, REPLACED))
        if rollout.network not in networks and (
            rollout.state is RolloutState.UNDECIDED
            or (rollout.state is RolloutState.WITHDRAWN and is_news)
        ):
            yield rollout, seconds
        networks.add(rollout.network)


def findings(rollout: Rollout, *, can_retry: bool = False) -> list[Finding]:
    """Return a finding for each processor of a rollout."""
    return [
        Finding(
            "rollouts",
            Severity.NOTICE,
            sentence(rollout),
            remedy(rollout, can_retry=can_retry),
            kind="rollout",
            name=rollout.name,
            network=rollout.network,
            processor=name,
        )
        for name in sorted(rollout.previous)
    ]
