"""Records the heartbeats of many workers with as many statements as that of one."""

from collections.abc import Sequence
from typing import Any

from msgspec import Struct, structs

from flowctl.model.cluster.reports import WorkerBeat
from flowctl.state.calls.worker_reports import forget_reports
from flowctl.state.db.bulk_sql import insert_rows
from flowctl.state.db.database import Database
from flowctl.state.db.rows import (
    delete,
    identity,
    load,
    select,
    server_time,
    status_events,
    write_events,
)
from flowctl.state.db.tables import DeploymentRow, WorkerRow, columns

_NO_REQUESTS = {"doomed": 0, "superseded": 0}
"""The requests to end a worker; they apply to one process only."""
_REPORTED = (*WorkerBeat.__struct_fields__, "heartbeat_at")
_ASSIGNMENTS = [
    *(f'"{name}" = excluded."{name}"' for name in _REPORTED if name != "name"),
    *(
        f"{name} = CASE WHEN worker.pid = excluded.pid THEN worker.{name} ELSE 0 END"
        for name in _NO_REQUESTS
    ),
]
_RULE = f"ON CONFLICT (name) DO UPDATE SET {', '.join(_ASSIGNMENTS)}"


class _RecordedWorker(Struct, frozen=True, kw_only=True):
    name: str
    network: str
    deployment: str = ""
    pid: int = 0
    status: str = "new"


def write_beats(database: Database, beats: Sequence[WorkerBeat]) -> None:
    """Write the heartbeats of different workers; those without a deployment are ignored.

    A deployment has one worker, which is the last that reports.
    """
    is_named = DeploymentRow.name.in_([beat.deployment for beat in beats])
    present = set(select(database, [DeploymentRow.network, DeploymentRow.name], is_named))
    latest = {key: beat for beat in beats if (key := (beat.network, beat.deployment)) in present}
    if not latest:
        return

    recorded = _remove_predecessors(database, latest)
    now = server_time(database)
    rows = []
    events = []
    for beat in latest.values():
        before = recorded.get(beat.name) or _RecordedWorker(name=beat.name, network=beat.network)
        if beat.name in recorded and before.pid != beat.pid:
            forget_reports(database, beat.name, before.pid)
        events += status_events(database, "worker", [before], beat.status, beat.reason)
        values = structs.asdict(beat) | {"heartbeat_at": now}
        rows.append(identity(database) | _NO_REQUESTS | values)

    fields: Sequence[Any] = columns(WorkerRow, tuple(rows[0]))
    cells = [tuple(field.db_value(row[field.name]) for field in fields) for row in rows]
    insert_rows(database, "worker", tuple(rows[0]), cells, _RULE)
    write_events(database, events)


def _remove_predecessors(
    database: Database, beats: dict[tuple[str, str], WorkerBeat]
) -> dict[str, _RecordedWorker]:
    """Delete other workers of these deployments; return the records that were read, by name."""
    names = [beat.name for beat in beats.values()]
    is_concerned = WorkerRow.name.in_(names) | (
        WorkerRow.network.in_(sorted({network for network, _ in beats}))
        & WorkerRow.deployment.in_([deployment for _, deployment in beats])
    )
    recorded = load(database, _RecordedWorker, WorkerRow, is_concerned)
    for worker in recorded:
        beat = beats.get((worker.network, worker.deployment))
        if beat is not None and beat.name != worker.name:
            delete(database, WorkerRow, WorkerRow.name == worker.name)
    return {worker.name: worker for worker in recorded}
