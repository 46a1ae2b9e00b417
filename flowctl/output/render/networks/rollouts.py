"""The table of rollouts, and the details of one, which compare the old and the new version.

The new version gets a share of the runs until it is promoted or withdrawn. `previous` has the old
version of each processor in the rollout.
"""

from collections.abc import Sequence
from datetime import datetime
from operator import attrgetter
from typing import NamedTuple

from flowctl.base.text.formatting import NOTHING, age, duration
from flowctl.model.addresses import address_of
from flowctl.model.cluster.evidence import Side, Sides
from flowctl.model.cluster.rollouts import PlannedRollout, Rollout, RolloutState
from flowctl.output.render.basics.table import Field, Sheet, Table, build, builtin, short
from flowctl.output.render.networks.flow_tables import properties
lazy from flowctl.planning import rollout_reports


def _percent_text(value: float, _now: datetime) -> str:
    return f"{value:g}%"


def _duration_text(value: float | None, _now: datetime) -> str:
    return duration(value)


_FIELDS = (
    Field("name"),
    Field("status", attrgetter("state")),
    Field("processors", lambda rollout: sorted(rollout.previous)),
    Field("share", show=_percent_text, right=True),
    Field("started_at", show=age, title="AGE"),
    Field("note", attrgetter("reason"), short(120)),
    Field("who", wide=True),
    Field("ended_at", show=age, title="ENDED", wide=True),
    Field("within", show=_duration_text, wide=True),
    Field("network", wide=True),
    Field("version", right=True, wide=True),
)


def rollouts(listed: Sequence[Rollout], now: datetime) -> Table:
    """Return the table of rollouts."""
    return build("rollouts", _FIELDS, listed, now)


def rollout_lines(
    canary: PlannedRollout | None, replaced: Rollout | None, continued: Rollout | None
) -> str:
    """Return the lines of a plan on the canary that it begins, and on the one that runs."""
    lines = []
    if continued:
        lines.append(f"canary {continued.name} runs these files, and continues")
    if replaced:
        lines.append(
            f"canary {replaced.name} is withdrawn first; the plan is for the stable version"
        )
    if canary:
        lines.append(f"canary: {', '.join(canary.processors)}, for {canary.share:g}% of the runs")
        lines += [f"  after the promotion: {text}" for text in canary.untested]
    return "".join(f"{line}\n" for line in lines)


class _SideRow(NamedTuple):
    name: str
    role: str
    side: Side


def _failures_text(side: Side) -> str:
    return f"{side.failed:,} ({side.failed / side.calls:.1%})" if side.calls else NOTHING


_SIDE_FIELDS = (
    Field("name", title="VERSION"),
    Field("role", title="SIDE"),
    Field("share", attrgetter("side.share"), _percent_text, right=True),
    Field("calls", lambda row: f"{row.side.calls:,}", right=True),
    Field("failed", lambda row: _failures_text(row.side), right=True),
    Field("median", attrgetter("side.median"), _duration_text, right=True),
    Field("p95", attrgetter("side.p95"), _duration_text, right=True),
)


def _sides_table(network: str, pairs: Sequence[Sides], now: datetime) -> Table:
    rows = [
        _SideRow(f"{address_of(network, both.processor)}@{side.version}", role, side)
        for both in pairs
        for role, side in (("old", both.old), ("new", both.new))
    ]
    return build("sides", _SIDE_FIELDS, rows, now)


def rollout_sheet(rollout: Rollout, now: datetime, remedy: str = "") -> Sheet:
    """Return everything about a rollout; `remedy` is what a person can do next."""
    sides = rollout_reports.sides(rollout)
    reason = rollout.reason
    pairs = dict(properties(_FIELDS[:-3], rollout, now))  # without within, network, version
    if reason:
        pairs["note"] = reason.partition("\n")[0]
    if rollout.state is RolloutState.RUNNING:
        left = max(0, round((rollout.deadline - now).total_seconds()))
        progress = min(both.progress for both in sides if both.processor not in rollout.followers)
        pairs["evidence"] = f"{progress:.0%} of what a promotion needs"
        pairs["time left"] = duration(left)
    elif remedy:
        pairs["next"] = remedy
    if rollout.is_active and rollout.untested:
        pairs["after promotion"] = ", ".join(rollout.untested)

    document = rollouts([rollout], now).items[0]
    document |= {"sides": builtin(sides), "untested": list(rollout.untested)}
    return Sheet(
        "rollout",
        rollout.name,
        tuple(pairs.items()),
        document,
        tables=(("First attempts", _sides_table(rollout.network, sides, now)),),
        texts=(("Error", reason),) if "\n" in reason else (),
    )
