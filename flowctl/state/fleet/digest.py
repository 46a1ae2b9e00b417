"""Shows whether the fleet has changed, at a fraction of the cost of reading it."""

from collections.abc import Sequence

from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.tables import CounterRow, WorkerRow, column_names

Digest = tuple[object, ...]

_IDENTITY = ("id", "name", "receipt", "created_at", "updated_at", "network", "processor", "agent")
_MEASUREMENTS = ("heartbeat_at", "cpu_percent", "memory")
_OBSERVED = {
    "processor": ("status", "error", "deployed_cpus", "running_cpus"),
    "deployment": ("status", "reason", "failed_version"),
    "worker": tuple(
        name for name in column_names(WorkerRow) if name not in (*_IDENTITY, *_MEASUREMENTS)
    ),
}
"""By table, the columns that change without a new revision."""


def read_digest(database: Database, agents: Sequence[Agent]) -> Digest:
    """Return a value that changes with the fleet, except with heartbeats and their measurements."""
    revision = select(database, [CounterRow.value], CounterRow.name == "revision")
    states = [_digest_of(database, table, names) for table, names in _OBSERVED.items()]
    return revision, states, [_without_measurements(agent) for agent in agents]


def _digest_of(database: Database, table: str, columns: Sequence[str]) -> object:
    names = ", ".join(f'"{name}"' for name in ("id", *columns))
    aggregate = database.driver.digest.format(names)
    return database.execute(f"SELECT {aggregate} FROM {table}").fetchone()[0]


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
