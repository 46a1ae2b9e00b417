"""Finds the running daemons and workers that are too old for a migration, or for a feature.

The statements are plain SQL, because they run on every schema.

Below the schema that the migration needs, every running process is excluded. From that schema on,
each process records its release, which is compared with the one in the name of the migration.
"""

import sys
from collections.abc import Iterator
from math import ceil
from typing import Any, NamedTuple

from flowctl.errors import Refused
from flowctl.model.cluster.releases import is_older
from flowctl.model.cluster.reports import process_name
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import server_time

_SECOND = 1_000_000
_AGENT_SILENCE = 30 * _SECOND
"""An agent without a heartbeat for this time has ended."""
_CLOCK_ERROR = 3600 * _SECOND
"""A record that lasts longer than this was written before a clock was set back."""
_LISTED = 20


class Exclusion(NamedTuple):
    """The programs that cannot use the database after a migration."""

    schema: int
    """The oldest schema whose programs still can."""
    release: str
    """The newest release that cannot."""


class _Process(NamedTuple):
    kind: str
    name: str
    until: int
    """The time in microseconds at which it counts as ended, unless it writes again."""
    host: str = ""
    pid: int = 0
    release: str = ""
    """Like `host` and `pid`, it is empty if it is unknown."""

    def __str__(self) -> str:
        host = f" on host {self.host}" if self.host else ""
        pid = f", pid {self.pid}" if self.pid else ""
        release = f", release {self.release}" if self.release else ""
        return f"{self.kind} {self.name}{host}{pid}{release}"


def refuse(database: Database, schema: int, exclusion: Exclusion) -> None:
    """Raise `Refused` while an excluded process uses a database with this schema version."""
    now = micros(server_time(database))
    running = [process for process in _recorded(database, now) if _is_live(process.until, now)]
    if schema >= exclusion.schema:
        running = [
            process
            for process in running
            if process.release and not is_older(exclusion.release, process.release)
        ]
    if not running:
        return

    excluded = f"processes of release {exclusion.release} or earlier"
    seconds = ceil((max(process.until for process in running) - now) / _SECOND)
    raise Refused(
        f"nothing was changed, because {excluded} use the database:\n{_listed(running)}",
        remedy=f"upgrade one release at a time, or {_how_to_stop(running)};"
        f" a process that has ended can stay listed for {seconds} s; see docs/guides/upgrading.md",
    )


def refuse_older(database: Database, feature: str) -> None:
    """Raise `Refused` while a process runs that is older than this program."""
    release = sys.modules["flowctl"].__version__  # that package imports this one, for its client
    now = micros(server_time(database))
    older = [
        process
        for process in _recorded(database, now)
        if _is_live(process.until, now) and is_older(process.release, release)
    ]
    if older:
        raise Refused(
            f"{feature} needs flowctl {release} on every host, but these still run:\n"
            + _listed(older),
            remedy="finish the upgrade of the hosts; see docs/guides/upgrading.md",
        )


def _listed(processes: list[_Process]) -> str:
    lines = [f"  {process}" for process in processes[:_LISTED]]
    if len(processes) > _LISTED:
        lines.append(f"  and {len(processes) - _LISTED} more")
    return "\n".join(lines)


def _is_live(until: int, now: int) -> bool:
    return now < until < now + _CLOCK_ERROR


def _how_to_stop(running: list[_Process]) -> str:
    if all(process.kind == "worker" for process in running):
        return "run `kill PID` on the host of each worker, which then finishes its calls and exits"
    return (
        "pause the apps and run `flowctl down` if `flowctl up` started the daemons; otherwise stop"
        " all schedulers and agents on their hosts (`systemctl stop flowctl-schedulerd"
        " flowctl-agentd`, or `kill`), then each worker (`kill PID`)"
    )


def _recorded(database: Database, now: int) -> Iterator[_Process]:
    """Yield the processes that have a record, also those that have ended."""
    yield from _schedulers(database)
    agents = {agent.name: agent for agent in _agents(database)}
    yield from agents.values()
    yield from _workers(database, agents, now)


def _schedulers(database: Database) -> Iterator[_Process]:
    """Yield the schedulers with a record, and the other holders of leases."""
    holders = set()
    for row in _rows(database, "scheduler", "name"):
        holders.add(row["holder"])
        host, pid, release = row["hostname"], row["pid"], row["release"]
        yield _Process("scheduler", row["name"], row["expires_at"], host, pid, release)

    for row in _rows(database, "lease", "name"):
        if row["holder"] not in holders:
            kind = "scheduler" if row["name"] == "leader" else "process"
            name = row["holder"].partition("#")[0]  # by default the name of its host
            yield _Process(kind, name, row["expires_at"])


def _agents(database: Database) -> Iterator[_Process]:
    hosts = {row["name"]: row["hostname"] for row in _rows(database, "node", "name")}
    for row in _rows(database, "agent", "name"):
        until = 0 if row["status"] == "stopped" else row["heartbeat_at"] + _AGENT_SILENCE
        yield _Process("agent", row["name"], until, hosts[row["node"]], row["pid"], row["version"])


def _workers(database: Database, agents: dict[str, _Process], now: int) -> Iterator[_Process]:
    """Yield the workers. Their agents write their rows, and they can outlive their agents."""
    reporting = {}
    for row in _rows(database, "worker_report", "expires_at"):
        name, pid, release = row["worker"], row["pid"], row.get("release", "")
        worker = _Process("worker", name, row["expires_at"], pid=pid, release=release)
        reporting[process_name(name, pid)] = worker

    for row in _rows(database, "worker", "name"):
        if not row["pid"]:
            continue
        worker = _Process("worker", row["name"], 0, pid=row["pid"])
        worker = reporting.pop(process_name(worker.name, worker.pid), worker)
        # After an outage, the agent may report the worker before the worker itself reports.
        ends = (worker.until, row["heartbeat_at"] + _AGENT_SILENCE)
        until = max((end for end in ends if _is_live(end, now)), default=0)
        agent = agents.get(row["agent"])
        yield worker._replace(until=until, host=agent.host if agent else "")

    # The row of a worker is deleted when its host is lost, although it may still run a call.
    yield from reporting.values()


def _rows(database: Database, table: str, order: str) -> list[dict[str, Any]]:
    """Return the rows of a table with the columns that it has; none if the schema lacks it."""
    if not database.driver.columns(database.cursor(), table):
        return []
    cursor = database.execute(f"SELECT * FROM {table} ORDER BY {order}")
    names = [column[0] for column in cursor.description]
    return [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]
