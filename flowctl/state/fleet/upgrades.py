"""The agents and workers of the previous release, and requests to replace workers."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.model.cluster.fleet import PREVIOUS, Worker
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import bump_revision, lock_desired_state, record, select, update
from flowctl.state.db.tables import AgentRow, WorkerRow
from flowctl.state.db.traffic_tables import LeaseRow, SchedulerRow, WorkerReportRow


class Upgrades(Repository):
    """What is left to do in an upgrade."""

    @reading
    def has_older_processes(self) -> bool:
        """Return whether a worker of 0.5.0 runs, its scheduler leads, or its agent is recorded: that may return."""
        database = self.database.unlimited
        if database.is_older:
            return True
        now = database.clock.now()
        report = WorkerReportRow
        workers = (report.expires_at > now, report.release_expires_at != report.expires_at)
        # Schedulers of 0.5.0 have no record. They end expired and orphaned calls, also the steps of compositions.
        leader = (
            LeaseRow.name == "leader",
            LeaseRow.expires_at > now,
            LeaseRow.holder.not_in(SchedulerRow.select(SchedulerRow.holder)),
        )
        return bool(
            select(database, [AgentRow.version], AgentRow.version == PREVIOUS, limit=1)
            or select(database, [report.expires_at], *workers, limit=1)
            or select(database, [LeaseRow.name], *leader, limit=1)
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
