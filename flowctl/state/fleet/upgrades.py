"""The agents and workers of the previous release, and requests to replace workers."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.model.cluster.fleet import Worker
from flowctl.model.cluster.releases import PREVIOUS
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import bump_revision, lock_desired_state, record, select, update
from flowctl.state.db.tables import AgentRow, WorkerRow
from flowctl.state.db.traffic_tables import SchedulerRow, WorkerReportRow


class Upgrades(Repository):
    """What is left to do in an upgrade."""

    @reading
    def has_older_processes(self) -> bool:
        """Return whether a worker or scheduler of the previous release runs, or such an agent may return."""
        database = self.database.unlimited
        if database.is_older:
            return True
        now = database.clock.now()
        if select(database, [AgentRow.version], AgentRow.version == PREVIOUS, limit=1):
            return True
        return any(
            select(database, [row.release], row.release == PREVIOUS, row.expires_at > now, limit=1)
            for row in (WorkerReportRow, SchedulerRow)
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
