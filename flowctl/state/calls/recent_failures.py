"""Counts the calls of each task that have recently failed, or that wait for a retry."""

from datetime import datetime
from typing import Any, NamedTuple

from peewee import SQL, fn

from flowctl.model.addresses import SocketName
from flowctl.model.calls.call_events import POISON, WORKER_DIED
from flowctl.model.calls.messages import POLL
from flowctl.model.calls.pointers import DEADLINE_MARK
from flowctl.model.cuts import ALL
from flowctl.model.ids import CallId
from flowctl.state.calls.call_conditions import NEEDS_NO_ATTENTION
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import IS_UNFINISHED, CallRow
from flowctl.state.db.unsettled_calls import is_repeated

MOST_READ = 5000
"""Records that one reading examines."""
_IS_RETRYING = f"status = 'retrying' AND {IS_UNFINISHED}"
_HAS_DEADLINE = f"canvas <> rtrim(canvas, '{DEADLINE_MARK}')"
_IS_POLL = f"(substr(error, 1, {len(POLL) + 1}) = '{POLL}:' AND {_HAS_DEADLINE})"
_IS_INTERRUPTED = "substr(error, 1, 12) = 'interrupted:'"
_POISON = f"{POISON}: {WORKER_DIED}"  # a task may raise a failure of the same type
_IS_POISON = f"substr(error, 1, {len(_POISON)}) = '{_POISON}'"


class TaskCalls(NamedTuple):
    """Some calls of one socket."""

    network: str
    socket: SocketName
    calls: int
    runs: int
    attempts: int
    last: CallId
    """The call whose attempt has ended last."""


class RecentFailures(Repository):
    """Failures by socket, of a network or of all."""

    @reading
    def failed(self, network: str, since: datetime) -> list[TaskCalls]:
        """Return the newest `MOST_READ` failures since a time that still need attention."""
        # Monitors read this every second, and the full query is slow to generate.
        is_recent = SQL("status = 'failed'"), CallRow.finished_at >= since
        if not select(self.database, [CallRow.id], *is_recent, limit=1):
            return []
        where = [*is_recent, ~NEEDS_NO_ATTENTION, ~is_repeated()]
        return self._by_socket(network, where, CallRow.finished_at, MOST_READ)

    @reading
    def poisoned(self, network: str, since: datetime) -> list[TaskCalls]:
        """Return the calls that have failed since a time because they ended their workers."""
        is_recent = SQL("status = 'failed'"), CallRow.finished_at >= since
        order = (CallRow.finished_at.desc(),)
        oldest = select(
            self.database, [CallRow.finished_at], *is_recent, order=order, limit=1, offset=MOST_READ
        )

        # No index has the error, so a storm of other failures must not be read whole.
        where = [SQL(f"status = 'failed' AND {_IS_POISON}")]
        where.append(CallRow.finished_at >= (oldest[0][0] if oldest else since))
        if not select(self.database, [CallRow.id], *where, limit=1):
            return []
        return self._by_socket(network, where, CallRow.finished_at, MOST_READ)

    @reading
    def retrying(self, network: str) -> list[TaskCalls]:
        """Return the calls that wait for a retry after a failed attempt, which a poll is not."""
        if not select(self.database, [CallRow.id], SQL(_IS_RETRYING), limit=1):
            return []
        where = [SQL(f"{_IS_RETRYING} AND NOT {_IS_POLL} AND NOT {_IS_INTERRUPTED}")]
        return self._by_socket(network, where, CallRow.at, ALL)

    def _by_socket(
        self, network: str, where: list[Any], indexed_time: Any, limit: int
    ) -> list[TaskCalls]:
        if network:  # by its index, SQLite would read all calls of the network
            where = [*where, CallRow.network.concat("") == network]
        names = ("network", "socket", "run_id", "attempt", "finished_at", "id")
        newest = CallRow.select(*map(SQL, names)).where(*where).order_by(indexed_time.desc())
        # Times have the same number of digits, so the largest text ends with the newest ID.
        last = SQL("MAX(CAST(COALESCE(finished_at, 0) AS TEXT) || ' ' || id)")
        counts = fn.COUNT(SQL("*")), SQL("COUNT(DISTINCT run_id)"), SQL("SUM(attempt)")
        keys = SQL("network"), SQL("socket")
        query = newest.limit(limit).select_from(*keys, *counts, last).group_by(*keys)
        return [
            TaskCalls(name, socket, calls, runs, int(attempts), text.partition(" ")[2])
            for name, socket, calls, runs, attempts, text in self.database.rows(query)
        ]
