"""The owner of a call: the one worker that may run it, for as long as it renews its lease.

A call gets an owner if its message may be in the broker more than once (a keyed message may be
repeated, and one whose consumer lost its connection is redelivered), or if it runs for long. After
minutes the owner claims the call: it stores the message here and acknowledges it. A claim ends with
the outcome of its call, or when the scheduler sends the message again because the lease has ended.

An empty `queue` means that a row is only a lease. An empty `worker` means that its owner has given
the claim up, so that the scheduler sends the message again.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any

from peewee import SQL

from flowctl.model.calls.call_events import INTERRUPTED
from flowctl.model.calls.calls import Event
from flowctl.model.calls.commits import Claim
from flowctl.model.ids import CallId
from flowctl.model.states import ALIVE, AgentStatus, CallStatus
from flowctl.state.db.bulk_sql import chunks, insert_new, insert_rows, look_up
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading
from flowctl.state.db.deferred_writes import DeferredWrites
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import delete, load, select, server_time, update, write_events
from flowctl.state.db.tables import AgentRow, WorkerRow
from flowctl.state.db.traffic_tables import IS_UNFINISHED, CallOwnerRow, CallRow, WorkerReportRow

_LEASE = ("call_id", "worker", "expires_at")
_CLAIM = (*_LEASE, "queue", "message")
_REPLACE = "ON CONFLICT (call_id) DO UPDATE SET " + ", ".join(
    f"{column} = excluded.{column}" for column in _CLAIM[1:]
)
_OWN_LEASE = (
    "SELECT call_id FROM call_owner WHERE call_id = {0} AND worker = {1} AND expires_at = {2}"
)
_OWNER = "SELECT call_id, worker FROM call_owner WHERE call_id = {0}"
# By the queue, because not every account may read the message.
_IS_CLAIMED = CallOwnerRow.queue != SQL("''")
_IS_UNCLAIMED = CallOwnerRow.queue == ""
_IS_RUNNING = (CallRow.status == CallStatus.RUNNING) & SQL(IS_UNFINISHED)
_LEASED_WITHIN = timedelta(seconds=10)
"""Time after its start within which a running call is leased."""
_EXPIRED_KEPT = timedelta(days=1)
"""After an outage of the database, an expired lease may belong to a living worker.

Its peers wait for it to be renewed, but take the calls of a deleted lease at once.
"""


class CallOwners(Repository):
    """Which worker runs a call."""

    @idempotent_writing
    def lease(self, worker: str, ids: Sequence[CallId], seconds: float) -> set[CallId]:
        """Lease these calls to a worker and return those that it now owns.

        The others belong to another worker. Read the outcomes of calls after this, not before: an
        outcome may be committed until the lease is taken.
        """
        return lease_calls(self.database, worker, ids, seconds)

    @idempotent_writing
    def claim(self, claims: Sequence[Claim]) -> None:
        """Store the messages of long calls; their workers replace any other owner."""
        rows = [
            (
                claim.call_id,
                claim.worker,
                micros(claim.expires_at),
                claim.queue,
                encode(claim.message),
            )
            for claim in claims
        ]
        for row in sorted(rows):  # one at a time: each message may have megabytes
            insert_rows(self.database, "call_owner", _CLAIM, [row], _REPLACE)

    @idempotent_writing
    def renew(self, worker: str, seconds: float) -> int:
        """Renew the leases of all calls of a worker and return their number."""
        until = server_time(self.database) + timedelta(seconds=seconds)
        return update(
            self.database, CallOwnerRow, [CallOwnerRow.worker == worker], expires_at=until
        )

    @idempotent_writing
    def release(self, worker: str, ids: Sequence[CallId]) -> None:
        """End the leases of a worker on these calls."""
        release_calls(self.database, worker, ids)

    @idempotent_writing
    def release_all(self, worker: str) -> None:
        """End all leases of a worker, and delete those of others that expired long ago."""
        is_over = CallOwnerRow.expires_at < server_time(self.database) - _EXPIRED_KEPT
        delete(self.database, CallOwnerRow, _IS_UNCLAIMED, is_over)
        _release_all(self.database, worker)

    @reading
    def expired_claims(self, now: datetime, limit: int) -> list[Claim]:
        """Return claims whose leases have ended; those that a worker has released have none."""
        where = [_IS_CLAIMED, CallOwnerRow.expires_at < now]
        order = (CallOwnerRow.expires_at,)
        return load(self.database, Claim, CallOwnerRow, *where, order=order, limit=limit)

    @reading
    def of_others(self, worker: str, ids: Sequence[CallId]) -> set[CallId]:
        """Return those calls on which another worker has a lease, even one that has expired."""
        rows = look_up(self.database, _OWNER, [(call_id,) for call_id in ids])
        return {CallId(call_id) for call_id, owner in rows if owner not in (worker, "")}

    @reading
    def is_attended(self, call_id: str) -> bool:
        """Return whether a worker has leased a call, and so is going to run it."""
        query = attended_ids(self.database).where(CallOwnerRow.call_id == call_id)
        return bool(self.database.rows(query))

    @reading
    def silent_hosts(self, network: str, socket: str) -> set[str]:
        """Return the hosts that send no heartbeats, but still have leases on calls of a socket."""
        where = [
            CallRow.id.in_(attended_ids(self.database).where(_IS_UNCLAIMED)),
            CallRow.network == network,
            CallRow.socket == socket,
            CallRow.agent.not_in(_agents_with(ALIVE - {AgentStatus.SUSPECT})),
        ]
        return {name for (name,) in select(self.database, [CallRow.agent], _IS_RUNNING, *where)}

    @reading
    def interrupted(self) -> dict[CallId, datetime]:
        """Return the starts of the calls that have lost their worker, and wait for a message."""
        claimed = CallOwnerRow.select(CallOwnerRow.call_id).where(_IS_CLAIMED)
        where = [
            (CallRow.status == CallStatus.RECEIVED) & SQL(IS_UNFINISHED),
            CallRow.started_at.is_null(False),
            CallRow.id.not_in(leased_ids(self.database)),
            CallRow.id.not_in(claimed),
        ]
        return dict(select(self.database, [CallRow.id, CallRow.started_at], *where))

    def reset_unattended(self) -> int:
        """Reset the records of running calls whose worker has died; return their number."""
        return self._reset_unattended() if self._has_unattended() else 0

    @reading
    def _has_unattended(self) -> bool:
        # Usually no call is so old, and the whole statement takes long to generate.
        is_old = CallRow.started_at < self.database.clock.now() - _LEASED_WITHIN
        if not select(self.database, [CallRow.id], _IS_RUNNING, is_old, limit=1):
            return False

        where = [_IS_RUNNING, *self._unattended_conditions()]
        return bool(select(self.database, [CallRow.id], *where, limit=1))

    @idempotent_writing
    def _reset_unattended(self) -> int:
        return _reset_running(self.database, *self._unattended_conditions())

    def _unattended_conditions(self) -> list[Any]:
        # The leases of living workers expire, too, while the database is unavailable.
        busy = WorkerRow.select(WorkerRow.name).where(
            WorkerRow.busy > 0, WorkerRow.agent.in_(_agents_with(ALIVE))
        )
        return [
            CallRow.started_at < self.database.clock.now() - _LEASED_WITHIN,
            CallRow.id.not_in(leased_ids(self.database)),
            CallRow.worker.not_in(busy),
        ]


def lease_calls(
    database: Database, worker: str, ids: Sequence[CallId], seconds: float
) -> set[CallId]:
    """Lease calls in the present transaction; see `CallOwners.lease`."""
    if isinstance(database, DeferredWrites):
        database.leases = database.leases._replace(worker=worker, new=ids, seconds=seconds)
        return set(ids)

    now = server_time(database)
    until = now + timedelta(seconds=seconds)
    rows = [(call_id, worker, micros(until)) for call_id in sorted(set(ids))]
    insert_new(database, "call_owner", _LEASE, rows)

    leased = {CallId(call_id) for (call_id,) in look_up(database, _OWN_LEASE, rows)}
    if older := set(ids) - leased:
        is_free = CallOwnerRow.worker.in_([worker, ""]) | (CallOwnerRow.expires_at < now)
        for chunk in chunks(sorted(older)):
            named = CallOwnerRow.call_id.in_(chunk)
            update(database, CallOwnerRow, [named, is_free], worker=worker, expires_at=until)
            owned = select(database, [CallOwnerRow.call_id], named, CallOwnerRow.worker == worker)
            leased |= {CallId(call_id) for (call_id,) in owned}
    return leased


def release_calls(database: Database, worker: str, ids: Sequence[CallId]) -> None:
    """End the leases of a worker on these calls, in the present transaction."""
    if isinstance(database, DeferredWrites):  # the statement refuses calls with claims
        database.leases = database.leases._replace(worker=worker, ended=ids)
        return

    for chunk in chunks(ids):
        named = CallOwnerRow.call_id.in_(chunk)
        of_worker = CallOwnerRow.worker == worker
        if delete(database, CallOwnerRow, named, of_worker, _IS_UNCLAIMED) < len(chunk):
            _abandon_claims(database, named, of_worker)


def _agents_with(statuses: frozenset[AgentStatus]) -> Any:
    return AgentRow.select(AgentRow.name).where(AgentRow.status.in_(sorted(statuses)))


def is_leased(database: Database) -> Any:
    """Return the condition that a lease has not expired."""
    return CallOwnerRow.expires_at > server_time(database)


def leased_ids(database: Database) -> Any:
    """Return the query for the IDs of all calls that have an owner."""
    return CallOwnerRow.select(CallOwnerRow.call_id).where(is_leased(database))


def attended_ids(database: Database) -> Any:
    """Return `leased_ids` without the calls whose worker has ended and left no claim.

    Its report is deleted with its process, but its leases stay until its successor starts.
    """
    reporting = WorkerReportRow.select(WorkerReportRow.worker)
    ended = WorkerRow.select(WorkerRow.name).where(WorkerRow.name.not_in(reporting))
    return leased_ids(database).where(_IS_CLAIMED | CallOwnerRow.worker.not_in(ended))


def end_claims(database: Database, *where: Any) -> int:
    """Delete the messages of these claims and return their number; the leases remain."""
    return update(database, CallOwnerRow, [_IS_CLAIMED, *where], queue="", message=None)


def release_ended(database: Database, worker: str) -> None:
    """Let other workers run the calls of a worker whose process has ended."""
    _reset_running(database, CallRow.worker == worker)
    _release_all(database, worker)


def _release_all(database: Database, worker: str) -> None:
    delete(database, CallOwnerRow, CallOwnerRow.worker == worker, _IS_UNCLAIMED)
    _abandon_claims(database, CallOwnerRow.worker == worker)


def _abandon_claims(database: Database, *where: Any) -> None:
    """Leave claims without a worker, so that the scheduler sends their messages again."""
    update(database, CallOwnerRow, where, worker="", expires_at=server_time(database))


def _reset_running(database: Database, *where: Any) -> int:
    """Record that calls do not run any more, and return their number; their messages wait again."""
    if not note_interruptions(database, *where):
        return 0
    return update(database, CallRow, [_IS_RUNNING, *where], status=CallStatus.RECEIVED)


def note_interruptions(database: Database, *where: Any) -> int:
    """Write an event for running calls that have lost their worker, and return their number.

    The next start replaces their records.
    """
    fields = [CallRow.id, CallRow.run_id, CallRow.network, CallRow.worker]
    events = [
        Event(
            id=0,
            at=database.clock.now(),
            kind="call",
            object=call_id,
            action=INTERRUPTED,
            note=f"its worker {worker} ended or was lost during the call",
            network=network,
            run_id=run_id,
        )
        for call_id, run_id, network, worker in select(database, fields, _IS_RUNNING, *where)
    ]

    write_events(database, events)
    return len(events)
