"""Requests to replace the workers of an earlier release."""

from collections.abc import Sequence

from flowctl.model.cluster.fleet import Worker
from flowctl.state.db.database import Repository, writing
from flowctl.state.db.rows import bump_revision, lock_desired_state, record, update
from flowctl.state.db.tables import WorkerRow


class Upgrades(Repository):
    """What is left to do in an upgrade."""

    @writing
    def supersede(self, workers: Sequence[Worker]) -> None:
        """Request that agents replace the processes of these workers after their running calls."""
        lock_desired_state(self.database)
        for worker in workers:
            where = [WorkerRow.name == worker.name, WorkerRow.pid == worker.pid]
            if update(self.database, WorkerRow, where, superseded=worker.pid):
                record(self.database, "worker", worker.name, "requested", "restart", worker.network)
        bump_revision(self.database)
