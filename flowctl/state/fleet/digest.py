"""Shows whether the fleet has changed, at a fraction of the cost of reading it."""

from collections.abc import Sequence
from functools import cache

from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.placement import FleetDigest
from flowctl.state.db.database import Database
from flowctl.state.db.tables import WorkerRow, column_names

_IDENTITY = ("id", "name", "receipt", "created_at", "updated_at", "network", "processor", "agent")
_MEASUREMENTS = ("heartbeat_at", "cpu_percent", "memory")
_CALLS = ("busy", "call_report")
_OF_WORKERS = (*_IDENTITY, *_MEASUREMENTS, *_CALLS)
_PARTS = (
    ("processor", ("status", "error", "deployed_cpus", "running_cpus")),
    ("deployment", ("status", "reason", "failed_version")),
    ("worker", tuple(name for name in column_names(WorkerRow) if name not in _OF_WORKERS)),
    ("worker", _CALLS),
    ("worker", _MEASUREMENTS),
)
"""The tables with the columns that change without a new revision."""


def read_digest(database: Database, agents: Sequence[Agent]) -> FleetDigest:
    """Return the digest of the fleet with these agents, from one statement."""
    *states, calls, beats = database.execute(_statement(database.driver.digest)).fetchone()
    return FleetDigest((*states, *map(_without_measurements, agents)), calls, beats)


@cache
def _statement(aggregate: str) -> str:
    queries = ["SELECT value FROM counter WHERE name = 'revision'"]
    for table, columns in _PARTS:
        names = ", ".join(f'"{name}"' for name in ("id", *columns))
        queries.append(f"SELECT {aggregate.format(names)} FROM {table}")
    return "SELECT " + ", ".join(f"({query})" for query in queries)


def _without_measurements(agent: Agent) -> tuple[object, ...]:
    """Return an agent without its measurements, and the shortages that these show."""
    measured = agent.resources
    resources = replace(
        measured,
        cpu_percent=0.0,
        load=0.0,
        memory_available=0,
        memory_used=0,
        cores_used=0.0,
        disk_free=0,
        clock_offset=0,
    )
    steady = replace(agent, heartbeat_at=agent.created_at, resources=resources)
    return steady, measured.is_memory_exceeded, measured.is_disk_full
