"""Finds running daemons and workers of releases before 0.8.0, which cannot use the present schema.

The statements are plain SQL, because they run on every schema from that of the first release on.

On a schema before that of 0.8.0, every process is old. On that schema, an old one is known by the
release that it records. Before 0.6.0, a scheduler that does not lead writes nothing, so it is not
found.
"""

from collections.abc import Iterator
from math import ceil
from typing import NamedTuple

from flowctl.errors import Refused
from flowctl.model.cluster.releases import PREVIOUS, is_older
from flowctl.model.cluster.reports import process_name
from flowctl.state.db.database import PREVIOUS_SCHEMA, Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import server_time

_EARLIER = f"before {PREVIOUS}"
_REPORTS_SCHEMA = 24
"""From this schema on, workers confirm in `worker_report` instead of `lease`."""
_SCHEDULERS_SCHEMA = 43
"""From this schema on, each scheduler has a record."""
_ROLLING_SCHEMA = 51
"""That of 0.7.0, the oldest release that can be upgraded to `PREVIOUS` without a pause."""
_FINISHING_SCHEMA = 27
"""That of 0.3.0, the first release whose stopping workers finish calls of any length."""
_PAUSE_FIRST = (
    "; these workers interrupt calls after 30 s, so first run `flowctl pause network NAME` of their"
    " release, and wait until none is busy"
)

_SECOND = 1_000_000
_AGENT_SILENCE = 30 * _SECOND
"""An agent without a heartbeat for this time has ended."""
_WORKER_SILENCE = 660 * _SECOND
"""Workers of 0.1.0 confirm nothing; they exit ten minutes after their agent's last heartbeat."""
_CLOCK_ERROR = 3600 * _SECOND
"""A record that lasts longer than this was written before a clock was set back."""
_LISTED = 20

_AGENTS = """
SELECT agent.name, node.hostname, pid, version, status, heartbeat_at
FROM agent JOIN node ON node.name = agent.node ORDER BY agent.name
"""
_SCHEDULERS = 'SELECT name, hostname, pid, "release", expires_at FROM scheduler ORDER BY name'
_WORKERS = "SELECT name, pid, agent, heartbeat_at FROM worker WHERE pid <> 0 ORDER BY name"


class OldProcess(NamedTuple):
    """A daemon or worker of a release before 0.8.0."""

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
    old_release: str
    """Empty from 0.8.0 on."""
    until: int


def refuse(database: Database, schema: int) -> None:
    """Raise `Refused` while a release before 0.8.0 uses a database with this schema version."""
    if not 0 < schema <= PREVIOUS_SCHEMA:
        return

    now = micros(server_time(database))
    running = [
        process
        for process in _recorded(database, schema, now)
        if now < process.until < now + _CLOCK_ERROR
    ]
    if not running:
        return

    lines = [f"nothing was changed, because processes of a release {_EARLIER} use the database:"]
    lines += [f"  {process}" for process in running[:_LISTED]]
    if len(running) > _LISTED:
        lines.append(f"  and {len(running) - _LISTED} more")

    seconds = ceil((max(process.until for process in running) - now) / _SECOND)
    steps = _how_to_stop(running)
    if schema < _FINISHING_SCHEMA:
        steps += _PAUSE_FIRST
    elif schema >= _ROLLING_SCHEMA:
        steps = f"complete the upgrade to {PREVIOUS} first, or {steps}"
    raise Refused(
        "\n".join(lines),
        remedy=f"{steps}; a process that has ended can stay listed for {seconds} s;"
        " see docs/guides/upgrading.md",
    )


def _how_to_stop(running: list[OldProcess]) -> str:
    if all(process.kind == "worker" for process in running):
        return "run `kill PID` on the host of each worker, which then finishes its calls and exits"
    return (
        "run `flowctl down` if `flowctl up` started them; otherwise stop all schedulers and agents"
        " on their hosts (`systemctl stop flowctl-schedulerd flowctl-agentd`, or `kill`), then each"
        " worker (`kill PID`)"
    )


def _recorded(database: Database, schema: int, now: int) -> Iterator[OldProcess]:
    """Yield the old processes that have a record, also those that have ended."""
    yield from _schedulers(database, schema)
    agents = _agents(database, schema)
    for name, agent in agents.items():
        if agent.old_release:
            yield OldProcess("agent", name, agent.host, agent.pid, agent.old_release, agent.until)
    yield from _workers(database, schema, agents, now)


def _schedulers(database: Database, schema: int) -> Iterator[OldProcess]:
    """Yield the old schedulers with a record, and a leader that is too old to have one."""
    leader = "SELECT holder, expires_at FROM lease WHERE name = 'leader'"
    if schema >= _SCHEDULERS_SCHEMA:
        leader += " AND holder NOT IN (SELECT holder FROM scheduler)"
        for name, host, pid, release, expires_at in database.execute(_SCHEDULERS).fetchall():
            if is_older(release, PREVIOUS):
                yield OldProcess("scheduler", name, host, pid, release, expires_at)
    if schema < PREVIOUS_SCHEMA:
        for holder, expires_at in database.execute(leader).fetchall():
            name = holder.partition("#")[0]  # by default the name of its host
            yield OldProcess("scheduler", name, "", 0, _EARLIER, expires_at)


def _agents(database: Database, schema: int) -> dict[str, _Agent]:
    agents = {}
    for name, host, pid, version, status, heartbeat_at in database.execute(_AGENTS).fetchall():
        until = 0 if status == "stopped" else heartbeat_at + _AGENT_SILENCE
        agents[name] = _Agent(host, pid, _old_release(version, schema), until)
    return agents


def _old_release(version: str, schema: int) -> str:
    """Return the release of an agent that reports this version; empty from 0.8.0 on.

    >>> [_old_release(version, 55) for version in ("0.1.0", "0.7.0", "0.8.0", "0.10.0")]
    ['0.1.0 or 0.2.0', '0.7.0', '', '']
    """
    if version == "0.1.0":
        return "0.1.0 or 0.2.0"
    if is_older(version, PREVIOUS):
        return version
    return "" if schema == PREVIOUS_SCHEMA else _EARLIER


def _workers(
    database: Database, schema: int, agents: dict[str, _Agent], now: int
) -> Iterator[OldProcess]:
    """Yield the old workers; their agents write their rows, and they can outlive their agents."""
    # A confirmation far ahead tells nothing: the lease is long, or a clock was set back.
    recorded = _old_confirmations(database, schema)
    confirmed = {
        process: until for process, until in recorded.items() if until < now + _CLOCK_ERROR
    }

    for name, pid, agent_name, heartbeat_at in database.execute(_WORKERS).fetchall():
        agent = agents.get(agent_name, _Agent("", 0, "", 0))
        process = process_name(name, pid)
        if schema == PREVIOUS_SCHEMA and not agent.old_release and process not in recorded:
            continue

        until = confirmed.pop(process, heartbeat_at + _WORKER_SILENCE)
        if agent.old_release:
            until = max(until, agent.until)
        elif schema == PREVIOUS_SCHEMA:  # after an outage, the agent may report before the worker
            until = max(until, heartbeat_at + _AGENT_SILENCE)
        yield OldProcess("worker", name, agent.host, pid, _EARLIER, until)

    # The row of a worker is deleted when its host is lost, although it may still run a call.
    for process, until in sorted(confirmed.items()):
        name, _, pid = process.rpartition(":")
        yield OldProcess("worker", name, "", int(pid), _EARLIER, until)


def _old_confirmations(database: Database, schema: int) -> dict[str, int]:
    """Return when the confirmation of each old worker process expires; a running one renews it."""
    query = "SELECT worker || ':' || pid, expires_at FROM worker_report WHERE expires_at > 0"
    if schema == PREVIOUS_SCHEMA:
        query += """ AND "release" = '0.7.0'"""  # no older one can use this schema
    if schema < _REPORTS_SCHEMA:
        query = "SELECT holder, expires_at FROM lease WHERE substr(name, 1, 10) = 'cancelled/'"
    return dict(database.execute(query).fetchall())
