"""The table of hosts with gauges of their CPU, memory and disk."""

import re
from collections.abc import Callable
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import NOTHING, age, harmless, percent, size
from flowctl.features.monitoring.rules.host_roles import HostListing, HostWithRoles
from flowctl.output.render.basics.charts import gauge, sparkline
from flowctl.output.render.basics.table import Field, Table, attributes, build, short
from flowctl.output.render.cluster.fleet import offer_fields

_TREND = 15
_CONCURRENCY = re.compile(r", concurrency \d+")


def _bar(cells: int) -> Callable[[Any, datetime], str]:
    def show(value: Any, _now: datetime) -> str:
        if value is None:
            return NOTHING
        return f"{gauge(value, 100, cells)}{percent(value, 100):>5}"

    return show


def _trend(value: Any, _now: datetime) -> str:
    return sparkline(value, _TREND, top=100.0) if value else NOTHING


def _activity(sentence: str, now: datetime) -> str:
    """Omit the concurrency, so that a problem at the end of the sentence has room.

    >>> _activity("1 worker running, concurrency 2; state database unavailable", datetime.min)
    '1 worker running; state database unavailable'
    """
    return short(60)(_CONCURRENCY.sub("", sentence), now)


def _last_backup(row: HostWithRoles) -> datetime | None:
    return row.backup.good_at if row.backup else None


HOSTS = (
    Field("name", lambda row: row.agent.name),
    Field("status", lambda row: row.agent.status),
    Field("cpu_percent", lambda row: row.agent.resources.cpu_percent, _bar(5), title="CPU"),
    Field("memory_percent", show=_bar(3), title="MEMORY"),
    Field("disk_percent", show=_bar(3), title="DISK"),
    Field("load", lambda row: row.agent.resources.load, lambda v, _: f"{v:.1f}", right=True),
    Field("sentence", lambda row: row.agent.sentence, _activity, title="ACTIVITY"),
    *attributes("postgres rabbitmq scheduler"),
    Field("backup_at", _last_backup, age, title="BACKUP"),
    Field("workers", right=True),
    Field("given", right=True, title="USED SLOTS"),
    Field("slots", lambda row: row.agent.slots, right=True),
    Field("cpu_history", lambda row: row.cpu, _trend, title="CPU, 15 MIN"),
    Field("heartbeat_at", lambda row: row.agent.heartbeat_at, age, title="HEARTBEAT"),
    Field("desired", lambda row: row.agent.requested_status),
    Field("hostname", wide=True),
    Field(
        "memory",
        lambda row: row.agent.resources.memory_total,
        lambda v, _: size(v),
        right=True,
        wide=True,
        title="TOTAL MEMORY",
    ),
    Field(
        "disk_free",
        lambda row: row.agent.resources.disk_free,
        lambda v, _: size(v),
        right=True,
        wide=True,
    ),
    *offer_fields(lambda row: row.agent, lambda row: row.unreserved),
    Field("labels", lambda row: row.agent.labels, wide=True),
    Field("version", lambda row: row.agent.version, wide=True),
    Field("pid", lambda row: row.agent.pid, right=True, wide=True),
    Field("port", lambda row: row.agent.port, right=True, wide=True),
)


def host_table(listing: HostListing, now: datetime) -> Table:
    """Return the table, with the servers and schedulers of other hosts as its footer."""
    footer = f"without an agent: {', '.join(listing.elsewhere)}" if listing.elsewhere else ""
    return build("hosts", HOSTS, listing.rows, now, footer=harmless(footer))
