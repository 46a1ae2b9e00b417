"""The agents and workers of the previous release, and requests to replace workers."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta

from flowctl.model.cluster.fleet import Worker
from flowctl.model.states import AgentStatus
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import bump_revision, lock_desired_state, record, select, update
from flowctl.state.db.tables import AgentRow, WorkerRow
from flowctl.state.db.traffic_tables import WorkerReportRow

PREVIOUS = "0.5.0"
"""The release whose processes may run beside those of this one."""
_MAY_RETURN = timedelta(hours=1)
"""For so long after its last heartbeat, an agent counts as running: its host may be restarting."""


class Upgrades(Repository):
    """What is left to do in an upgrade."""

    @reading
    def has_older_processes(self) -> bool:
        """Return whether a worker of 0.5.0 runs, or an agent that would start one."""
        database = self.database.unlimited
        if database.is_older:
            return True
        now = database.clock.now()
        agents = (
            AgentRow.version == PREVIOUS,
            AgentRow.status != AgentStatus.STOPPED,
            AgentRow.heartbeat_at > now - _MAY_RETURN,
        )
        report = WorkerReportRow
        workers = (report.expires_at > now, report.release_expires_at != report.expires_at)
        return bool(
            select(database, [AgentRow.version], *agents, limit=1)
            or select(database, [report.expires_at], *workers, limit=1)
        )

    @writing
    def supersede(self, workers: Sequence[Worker]) -> None:
        """Request that agents replace the present processes of these workers, after their running calls."""
        lock_desired_state(self.database)
        for worker in workers:
            where = [WorkerRow.name == worker.name, WorkerRow.pid == worker.pid]
            if update(self.database, WorkerRow, where, superseded=worker.pid):
                record(self.database, "worker", worker.name, "requested", "restart", worker.network)
        bump_revision(self.database)
