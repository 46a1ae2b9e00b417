"""The table of clusters, each with its last known state. Pure."""

from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any

from flowctl.base.text.formatting import NOTHING, age, count, one_line, without_address
from flowctl.model.states import AgentStatus
from flowctl.model.summaries import Overview
from flowctl.output.render.basics.table import Field, attributes, build


@dataclass(frozen=True, slots=True)
class Cluster:
    """A cluster by the name of its context."""

    name: str
    place: str
    overview: Overview | None = None
    """The last overview that was read."""
    error: str = ""
    """Why the overview could not be updated."""

    @property
    def status(self) -> str:
        """`unreachable`, `waiting`, `error` or `ok`."""
        if self.error:
            return "unreachable"
        if self.overview is None:
            return "waiting"
        return "error" if self.overview.failures else "ok"


def _sum(cluster: Cluster, key: str) -> int | None:
    if cluster.overview is None:
        return None
    values = [getattr(flow, key) for flow in cluster.overview.flows]
    return None if None in values else sum(values)


def _up(cluster: Cluster) -> int | None:
    if cluster.overview is None:
        return None
    return sum(agent.status is AgentStatus.RUNNING for agent in cluster.overview.agents)


def _what(cluster: Cluster) -> str:
    if cluster.error:
        return without_address(cluster.error)
    findings = cluster.overview.findings if cluster.overview else ()
    bad = sorted(findings, key=lambda finding: not finding.is_failure)
    more = f" (and {len(bad) - 1} more)" if len(bad) > 1 else ""
    return f"{bad[0].text}{more}" if bad else ""


def _format_count(value: Any, _now: datetime) -> str:
    return "?" if value is None else count(value)


CLUSTERS = (
    *attributes("name status"),
    Field("hosts", _up, _format_count, right=True, title="HOSTS"),
    Field(
        "running_concurrency",
        lambda cluster: _sum(cluster, "running_concurrency"),
        _format_count,
        right=True,
        title="RUNNING",
    ),
    Field("concurrency", lambda cluster: _sum(cluster, "concurrency"), _format_count, right=True),
    Field("waiting", lambda cluster: _sum(cluster, "waiting"), _format_count, right=True),
    Field("dead", lambda cluster: _sum(cluster, "dead"), _format_count, right=True),
    Field("reason", _what, lambda value, _now: one_line(value, 90) or NOTHING, title="PROBLEM"),
    Field(
        "heard_at",
        lambda cluster: cluster.overview and cluster.overview.at,
        lambda at, now: age(at, now) if at else "never",
        title="UPDATED",
    ),
    Field("place", wide=True),
)
clusters = partial(build, "clusters", CLUSTERS)
