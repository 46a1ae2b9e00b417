"""Finds running daemons and workers of releases before 0.5.0, which cannot use the present schema.

The statements are plain SQL, because they run on every schema from that of the first release on.

Only agents record their version. The release of a scheduler or a worker follows from what it has written.
A scheduler that does not lead writes nothing, so it is not found.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from math import ceil
from typing import NamedTuple

from flowctl import decoding
from flowctl.errors import Refused
from flowctl.model.cluster.extensions import SchedulerExtensions
from flowctl.model.cluster.reports import process_name
from flowctl.state.db.database import OLDEST_SCHEMA, Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import server_time

_OLDEST_VERSION = (0, 5)
_EARLIER = "before 0.5.0"
_REPORTS_SCHEMA = 24
"""From this schema on, workers confirm in `worker_report` instead of `lease`."""
_FINISHING_SCHEMA = 27
"""That of 0.3.0, whose workers are the first that finish calls of any length when they are stopped."""
_PAUSE_FIRST = (
    "; these workers interrupt calls after 30 s, so first run `flowctl pause network NAME` of their"
    " release, and wait until none is busy"
)

_SECOND = 1_000_000
_AGENT_SILENCE = 30 * _SECOND
"""An agent without a heartbeat for this time has ended."""
_WORKER_SILENCE = 660 * _SECOND
"""Workers of 0.1.0 confirm nothing; they exit ten minutes after the last heartbeat of their agent."""
_CLOCK_ERROR = 3600 * _SECOND
"""A record that lasts longer than this was written before a clock was set back."""
_LISTED = 20

_AGENTS = """
SELECT agent.name, node.hostname, pid, version, status, heartbeat_at
FROM agent JOIN node ON node.name = agent.node ORDER BY agent.name
"""
_WORKERS = (
    "SELECT name, pid, agent, created_at, heartbeat_at FROM worker WHERE pid <> 0 ORDER BY name"
)
_LAST_CALLS = """
SELECT worker, version > 0, MAX(at)
FROM (SELECT network, processor, worker, version, status, at FROM call ORDER BY at DESC LIMIT 100000) AS recent
JOIN processor ON processor.network = recent.network AND processor.name = recent.processor
WHERE recent.status = 'finished' AND network_version > 0
GROUP BY worker, version > 0 ORDER BY MAX(at)
"""
"""The last call of each worker with a version, and the last without, although its processor has one."""
_LAST_STARTS = """
SELECT object, MAX(at) FROM event WHERE kind = 'worker' AND action = 'status'
    AND substr(note, 1, {find}(note, ' ')) IN ('new ', 'draining ', 'stopped ', 'failed ')
GROUP BY object
"""
"""A worker keeps its name when its process is replaced; it then leaves one of these states."""


class OldProcess(NamedTuple):
    """A daemon or worker of a release before 0.5.0."""

    kind: str
    name: str
    host: str
    """Empty if it is unknown."""
    pid: int
    """0 if it is unknown."""
    release: str
    until: int
    """The time in microseconds at which it counts as ended, unless it writes again."""

    def __str__(self) -> str:
        host = f" on host {self.host}" if self.host else ""
        pid = f", pid {self.pid}" if self.pid else ""
        return f"{self.kind} {self.name}{host}{pid}, release {self.release}"


class _Agent(NamedTuple):
    host: str
    pid: int
    release: str
    """Empty from 0.5.0 on."""
    until: int


def refuse(database: Database, schema: int) -> None:
    """Raise `Refused` while processes of a release before 0.5.0 use a database with this schema version."""
    if not 0 < schema <= OLDEST_SCHEMA:
        return
    now = micros(server_time(database))
    found = [
        item for item in _recorded(database, schema, now) if now < item.until < now + _CLOCK_ERROR
    ]
    if not found:
        return
    lines = [f"nothing was changed, because processes of a release {_EARLIER} use the database:"]
    lines += [f"  {item}" for item in found[:_LISTED]]
    if len(found) > _LISTED:
        lines.append(f"  and {len(found) - _LISTED} more")
    seconds = ceil((max(item.until for item in found) - now) / _SECOND)
    steps = _how_to_stop(found) + (_PAUSE_FIRST if schema < _FINISHING_SCHEMA else "")
    raise Refused(
        "\n".join(lines),
        remedy=f"{steps}; a process that has ended can stay listed for {seconds} s;"
        " see docs/guides/upgrading.md",
    )


def _how_to_stop(found: list[OldProcess]) -> str:
    if all(item.kind == "worker" for item in found):
        return "run `kill PID` on the host of each worker, which then finishes its calls and exits"
    return (
        "run `flowctl down` if `flowctl up` started them; otherwise stop all schedulers and agents"
        " on their hosts (`systemctl stop flowctl-schedulerd flowctl-agentd`, or `kill`), then each"
        " worker (`kill PID`)"
    )


def _recorded(database: Database, schema: int, now: int) -> Iterator[OldProcess]:
    """Yield the old processes that have a record, also those that have ended."""
    yield from _leader(database, schema)
    agents = _agents(database, schema)
    for name, agent in agents.items():
        if agent.release:
            yield OldProcess("agent", name, agent.host, agent.pid, agent.release, agent.until)
    yield from _workers(database, schema, agents, now)


def _leader(database: Database, schema: int) -> Iterator[OldProcess]:
    """Yield the leader, unless it has reported its extensions in its term, as those of 0.5.0 do."""
    report = "extensions" if schema == OLDEST_SCHEMA else "'{}'"
    query = f"SELECT holder, term, expires_at, {report} FROM lease WHERE name = 'leader'"
    for holder, term, expires_at, extensions in database.execute(query).fetchall():
        if decoding.decode(extensions, SchedulerExtensions).term != term:
            name = holder.partition("#")[0]  # by default the name of its host
            yield OldProcess("scheduler", name, "", 0, _EARLIER, expires_at)


def _agents(database: Database, schema: int) -> dict[str, _Agent]:
    agents = {}
    for name, host, pid, version, status, heartbeat_at in database.execute(_AGENTS).fetchall():
        until = 0 if status == "stopped" else heartbeat_at + _AGENT_SILENCE
        agents[name] = _Agent(host, pid, _old_release(version, schema), until)
    return agents


def _old_release(version: str, schema: int) -> str:
    """Return the release of an agent that reports this version; empty from 0.5.0 on.

    >>> [_old_release(version, 39) for version in ("0.1.0", "0.4.0", "0.5.0", "0.10.0")]
    ['0.1.0 or 0.2.0', '0.4.0', '', '']
    """
    if tuple(map(int, re.findall(r"\d+", version))) >= _OLDEST_VERSION:
        return "" if schema == OLDEST_SCHEMA else _EARLIER
    return "0.1.0 or 0.2.0" if version == "0.1.0" else version


def _workers(
    database: Database, schema: int, agents: dict[str, _Agent], now: int
) -> Iterator[OldProcess]:
    """Yield the old workers; their agents write their rows, and they can outlive their agents."""
    # A confirmation far ahead tells nothing: the lease is long, or a clock was set back.
    confirmed = {
        process: until
        for process, until in _confirmations(database, schema).items()
        if until < now + _CLOCK_ERROR
    }
    adopted = _adopted_workers(database) if schema == OLDEST_SCHEMA else set()
    for name, pid, agent_name, _, heartbeat_at in database.execute(_WORKERS).fetchall():
        agent = agents.get(agent_name, _Agent("", 0, "", 0))
        until = confirmed.pop(process_name(name, pid), heartbeat_at + _WORKER_SILENCE)
        if agent.release or name in adopted or schema < OLDEST_SCHEMA:
            yield OldProcess("worker", name, agent.host, pid, _EARLIER, max(until, agent.until))
    if schema < OLDEST_SCHEMA:
        # The row of a worker is deleted when its host is lost, although it may still run a call.
        for process, until in sorted(confirmed.items()):
            name, _, pid = process.rpartition(":")
            yield OldProcess("worker", name, "", int(pid), _EARLIER, until)


def _confirmations(database: Database, schema: int) -> dict[str, int]:
    """Return when the confirmation of each worker process expires; a running one renews it."""
    query = "SELECT worker || ':' || pid, expires_at FROM worker_report WHERE expires_at > 0"
    if schema < _REPORTS_SCHEMA:
        query = "SELECT holder, expires_at FROM lease WHERE substr(name, 1, 10) = 'cancelled/'"
    return dict(database.execute(query).fetchall())


def _adopted_workers(database: Database) -> set[str]:
    """Return the workers that are older than 0.5.0, even if their agent has been upgraded since.

    Such a worker records no version in its calls. One without recent calls is old if it was started
    before the migration to 0.5.0. Either is void if its process has been replaced since.
    """
    query = f"SELECT applied_at FROM schema_version WHERE version = {OLDEST_SCHEMA}"
    (migrated_at,) = database.execute(query).fetchone()
    workers = database.execute(_WORKERS).fetchall()
    seen_at = {
        name: migrated_at for name, _, _, created_at, _ in workers if created_at < migrated_at
    }
    for name, has_version, at in database.execute(_LAST_CALLS).fetchall():
        if has_version:
            seen_at.pop(name, None)
        elif at > migrated_at:
            seen_at[name] = at
    query = _LAST_STARTS.format(find=database.driver.words["find"])
    started_at = dict(database.execute(query).fetchall())
    # Before the oldest event that is kept, a replacement would have left no trace.
    (known_since,) = database.execute("SELECT COALESCE(MIN(at), 0) FROM event").fetchone()
    return {name for name, at in seen_at.items() if max(known_since, started_at.get(name, 0)) <= at}
