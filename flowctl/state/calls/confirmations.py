"""Confirmations of cancellations: which cancelled calls each worker is certain not to start.

A worker writes its first confirmation before it reads the cancellations and receives any message. So
whoever cancels a call finds every worker that could start it without knowing of the cancellation.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from flowctl.model.cluster.reports import Confirmation, process_name
from flowctl.model.states import ALIVE, WorkerStatus
from flowctl.state.calls.plug_reports import ARE_PLUG_REPORTS
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database, Repository, reading, telemetry_writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, select, server_time, update
from flowctl.state.db.tables import AgentRow, WorkerRow
from flowctl.state.db.traffic_tables import DroppedRow, LeaseRow

_PREFIX = "cancelled/"
_ALL = (LeaseRow.name > _PREFIX, LeaseRow.name < "cancelled0")  # "0" follows "/"
_OF_WORKERS = (_ALL[0] & _ALL[1]) | ARE_PLUG_REPORTS
_KEPT = timedelta(days=1)
"""Time for which expired confirmations are kept."""
_START_CALLS = [WorkerStatus.RUNNING, WorkerStatus.UNREACHABLE]


class Confirmations(Repository):
    """The position in the order of cancellations that each worker has confirmed."""

    @reading
    def last_cancellation(self) -> int:
        """Return the position of the newest cancellation; 0 if there is none."""
        rows = select(self.database, [DroppedRow.seq], order=[DroppedRow.seq.desc()], limit=1)
        return rows[0][0] if rows else 0

    @telemetry_writing
    def confirm(self, found: Confirmation, seconds: float) -> None:
        """Record a confirmation, which replaces the former one of the deployment.

        The worker counts as running for so many seconds, unless its agent reports its end.
        """
        name = f"{_PREFIX}{found.network}/{found.deployment}"
        holder = process_name(found.worker, found.pid)
        until = server_time(self.database) + timedelta(seconds=seconds)
        values = {"holder": holder, "term": found.position, "expires_at": until}
        if not update(self.database, LeaseRow, [LeaseRow.name == name], **values):
            # Nobody reports the end of workers whose host was lost.
            is_old = LeaseRow.expires_at < server_time(self.database) - _KEPT
            delete(self.database, LeaseRow, *_ALL, is_old)
            row = (name, holder, found.position, micros(until))
            insert_new(self.database, "lease", ("name", "holder", "term", "expires_at"), [row])

    @reading
    def unconfirmed(self, position: int) -> tuple[list[str], list[str]]:
        """Return the workers that have not confirmed the cancellations up to a position.

        The second list contains those that never confirmed any: workers of earlier releases.
        """
        from flowctl.state.accounts.accounts import Accounts  # only now: workers do not need them

        confirmed, limits = self._confirmed(), Accounts(self.database).limits()
        late = [
            holder.rpartition(":")[0]
            for (place, _), (holder, found) in confirmed.items()
            if found < position and (not limits or place in limits)
        ]
        older: list[str] = []
        expired = self._expired()
        for name, pid, place, deployment in self._serving():
            if (place, deployment) not in confirmed:
                (late if process_name(name, pid) in expired else older).append(name)
        return sorted(late), sorted(older)

    @reading
    def processes(self) -> set[str]:
        """Return the worker processes that may hold messages, without those of earlier releases."""
        serving = {process_name(name, pid) for name, pid, _, _ in self._serving()}
        return {holder for holder, _ in self._confirmed().values()} | (serving & self._expired())

    def _expired(self) -> set[str]:
        """Return the holders of confirmations that they did not renew in time."""
        is_over = LeaseRow.expires_at <= server_time(self.database)
        return {holder for (holder,) in select(self.database, [LeaseRow.holder], *_ALL, is_over)}

    def _confirmed(self) -> dict[tuple[str, str], tuple[str, int]]:
        """Return holder and position of all confirmations, by network and deployment."""
        fields = (LeaseRow.name, LeaseRow.holder, LeaseRow.term)
        is_live = LeaseRow.expires_at > server_time(self.database)
        found = {}
        for name, holder, position in select(self.database, fields, *_ALL, is_live):
            network, _, deployment = name.removeprefix(_PREFIX).partition("/")
            found[network, deployment] = holder, position
        return found

    def _serving(self) -> list[tuple[Any, ...]]:
        """Return name, process, network and deployment of the workers that may start calls."""
        alive = AgentRow.select(AgentRow.name).where(AgentRow.status.in_(sorted(ALIVE)))
        where = [WorkerRow.pid != 0, WorkerRow.status.in_(_START_CALLS), WorkerRow.agent.in_(alive)]
        fields = (WorkerRow.name, WorkerRow.pid, WorkerRow.network, WorkerRow.deployment)
        return select(self.database, fields, *where)


def forget_process(database: Database, worker: str, pid: int) -> None:
    """Delete the reports of a worker process that has ended."""
    delete(database, LeaseRow, _OF_WORKERS, LeaseRow.holder == process_name(worker, pid))


def forget_worker(database: Database, worker: str) -> None:
    """Delete the reports of a worker that has ended for good, whichever process it had."""
    mine = (LeaseRow.holder > f"{worker}:", LeaseRow.holder < f"{worker};")  # ";" follows ":"
    delete(database, LeaseRow, _OF_WORKERS, *mine)
