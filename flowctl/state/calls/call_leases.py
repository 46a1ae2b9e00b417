"""Leases on calls whose message may be duplicated in the broker: one worker runs such a call.

The sender of a keyed message may repeat it, and a message whose consumer lost its connection is
redelivered while it still runs. A lease ends when its worker releases it or stops renewing it.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from peewee import fn

from flowctl.model.ids import CallId
from flowctl.model.states import ALIVE, CallStatus
from flowctl.state.db.bulk_sql import chunks, insert_new
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, select, server_time, update
from flowctl.state.db.tables import AgentRow, WorkerRow
from flowctl.state.db.traffic_tables import CallRow, LeaseRow

_PREFIX = "call/"
_ALL = (LeaseRow.name > _PREFIX, LeaseRow.name < "call0")  # "0" follows "/"
_LEASED_WITHIN = timedelta(seconds=10)
"""Time after its start within which a running call is leased."""


class CallLeases(Repository):
    """Which worker runs a call."""

    @idempotent_writing
    def lease_calls(self, worker: str, ids: Sequence[CallId], seconds: float) -> set[CallId]:
        """Lease these calls to a worker and return those that are now leased to it.

        The others are leased to another worker. Read the outcomes of calls after this, not before: an
        outcome may be committed until the lease is taken.
        """
        now = server_time(self.database)
        until = now + timedelta(seconds=seconds)
        mine: set[CallId] = set()
        for some in chunks(sorted(set(ids))):
            names = [f"{_PREFIX}{call_id}" for call_id in some]
            rows = [(name, worker, 0, micros(until)) for name in names]
            insert_new(self.database, "lease", ("name", "holder", "term", "expires_at"), rows)
            is_free = (LeaseRow.holder == worker) | (LeaseRow.expires_at < now)
            where = [LeaseRow.name.in_(names), is_free]
            update(self.database, LeaseRow, where, holder=worker, expires_at=until)
            held = [LeaseRow.name.in_(names), LeaseRow.holder == worker]
            leased = select(self.database, [LeaseRow.name], *held)
            mine |= {CallId(name[len(_PREFIX) :]) for (name,) in leased}
        return mine

    @idempotent_writing
    def renew_calls(self, worker: str, seconds: float) -> int:
        """Renew all leases of a worker and return their number."""
        now = server_time(self.database)
        until = now + timedelta(seconds=seconds)
        return update(self.database, LeaseRow, [*_ALL, LeaseRow.holder == worker], expires_at=until)

    @idempotent_writing
    def release_calls(self, worker: str, ids: Sequence[CallId] | None = None) -> None:
        """End leases of a worker: those of `ids`, or all of them and all expired ones."""
        mine = LeaseRow.holder == worker
        if ids is None:
            is_over = LeaseRow.expires_at < server_time(self.database)
            delete(self.database, LeaseRow, *_ALL, mine | is_over)
            return
        for some in chunks(ids):
            names = [f"{_PREFIX}{call_id}" for call_id in some]
            delete(self.database, LeaseRow, LeaseRow.name.in_(names), mine)

    def reset_unattended(self) -> int:
        """Reset the records of running calls whose worker has died; return their number."""
        return self._reset_unattended() if self._has_unattended() else 0

    @reading
    def _has_unattended(self) -> bool:
        where = [CallRow.status == CallStatus.RUNNING, *self._unattended()]
        return bool(select(self.database, [CallRow.id], *where, limit=1))

    @idempotent_writing
    def _reset_unattended(self) -> int:
        return _reset_running(self.database, *self._unattended())

    def _unattended(self) -> list[Any]:
        alive = AgentRow.select(AgentRow.name).where(AgentRow.status.in_(sorted(ALIVE)))
        # The leases of living workers expire, too, while the database is unavailable.
        busy = WorkerRow.select(WorkerRow.name).where(
            WorkerRow.busy > 0, WorkerRow.agent.in_(alive)
        )
        return [
            CallRow.started_at < self.database.clock.now() - _LEASED_WITHIN,
            CallRow.id.not_in(leased(self.database)),
            CallRow.worker.not_in(busy),
        ]


def release_ended(database: Database, worker: str) -> None:
    """Let other workers run the calls of a worker whose process has ended."""
    _reset_running(database, CallRow.worker == worker)
    delete(database, LeaseRow, *_ALL, LeaseRow.holder == worker)


def _reset_running(database: Database, *where: Any) -> int:
    """Record that calls do not run any more, and return their number; their messages wait again."""
    running = [CallRow.status == CallStatus.RUNNING, *where]
    return update(database, CallRow, running, status=CallStatus.RECEIVED)


def leased(database: Database) -> Any:
    """Return the query for the ids of all leased calls."""
    is_live = LeaseRow.expires_at > server_time(database)
    return LeaseRow.select(fn.SUBSTR(LeaseRow.name, len(_PREFIX) + 1)).where(*_ALL, is_live)
