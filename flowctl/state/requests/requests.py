"""Requests to agents, workers and the scheduler, and their responses.

They pass through the database because every host can reach it. A response is deleted when it is
taken, or with its request.
"""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from msgspec import structs

from flowctl.errors import FlowError
from flowctl.model.cluster.requests import FOR_AGENTS, Request, RequestKind
from flowctl.state.db.database import Repository, idempotent_writing, reading, writing
from flowctl.state.db.rows import (
    bump_revision,
    check_term,
    delete,
    insert,
    insert_many,
    load,
    lock_desired_state,
    select,
    update,
)
from flowctl.state.db.traffic_tables import DaemonRequestRow, DaemonResponseRow

_MOST_TAKEN = 1000


class Requests(Repository):
    """Open requests of all kinds."""

    @writing
    def add(self, request: Request, now: datetime) -> None:
        """Add a request and wake the daemons; delete expired ones."""
        if request.kind is RequestKind.QUEUE:  # not every daemon has to read its state again
            self.database.driver.notify(self.database.cursor())
        elif request.kind is not RequestKind.USAGE:  # agents look for that when it matters
            bump_revision(self.database)
        delete(self.database, DaemonRequestRow, DaemonRequestRow.expires_at < now)
        insert(self.database, DaemonRequestRow, [structs.asdict(request)])

    @writing
    def replace(self, request: Request, now: datetime) -> list[str]:
        """Add a request in place of all others of its kind; return their untaken responses."""
        lock_desired_state(self.database)
        same_kind = DaemonRequestRow.kind == request.kind
        # The lock waits for responses that are being added: they refer to the request.
        former = select(self.database, [DaemonRequestRow.id], same_kind, locked=True)
        late = [body for (request_id,) in former for _, body in self._responses(request_id, None)]
        delete(self.database, DaemonRequestRow, same_kind)
        self.add(request, now)
        return late

    @writing
    def renew(self, request_id: str, until: datetime) -> bool:
        """Extend a request; False if it was deleted."""
        where = [DaemonRequestRow.id == request_id]
        return update(self.database, DaemonRequestRow, where, expires_at=until) > 0

    @writing
    def end(self, request_id: str, kind: RequestKind) -> None:
        """Delete a request with its responses."""
        if kind in FOR_AGENTS:  # they keep open requests in memory
            bump_revision(self.database)
        delete(self.database, DaemonRequestRow, DaemonRequestRow.id == request_id)

    @reading
    def open(self, kinds: Collection[RequestKind], now: datetime) -> list[Request]:
        """Return the requests of these kinds that have not expired."""
        return self._open(now, DaemonRequestRow.kind.in_(sorted(kinds)))

    def respond(self, request_id: str, bodies: Sequence[str]) -> bool:
        """Add responses, in this order; False if the request was deleted."""
        try:
            return self._respond(request_id, bodies)
        except FlowError:
            # If it was deleted just now, Postgres reports a missing right or a broken reference.
            if self._exists(request_id):
                raise
            return False

    @writing
    def _respond(self, request_id: str, bodies: Sequence[str]) -> bool:
        if not self._exists(request_id):
            return False
        rows = [{"request_id": request_id, "body": body} for body in bodies]
        insert_many(self.database, DaemonResponseRow, rows)
        return True

    @reading
    def _exists(self, request_id: str) -> bool:
        return bool(select(self.database, [DaemonRequestRow.id], DaemonRequestRow.id == request_id))

    def take(self, request_id: str, limit: int = _MOST_TAKEN) -> list[str]:
        """Return and delete new responses, oldest first; only for the sender of the request."""
        responses = self._responses(request_id, limit)
        if responses:
            self._delete_responses([response_id for response_id, _ in responses])
        return [body for _, body in responses]

    @reading
    def _responses(self, request_id: str, limit: int | None) -> list[tuple[Any, ...]]:
        fields = (DaemonResponseRow.id, DaemonResponseRow.body)
        order = (DaemonResponseRow.id,)
        of_request = DaemonResponseRow.request_id == request_id
        return select(self.database, fields, of_request, order=order, limit=limit)

    @idempotent_writing
    def _delete_responses(self, ids: Sequence[int]) -> None:
        delete(self.database, DaemonResponseRow, DaemonResponseRow.id.in_(ids))

    @reading
    def are_checked(self) -> bool:
        """Return whether the database checks requests for queues; else no scheduler accepts any."""
        if not self.database.driver.has_accounts:
            return True
        query = "SELECT to_regprocedure('flowctl_check_queue_request()') IS NOT NULL"
        return bool(self.database.execute(query).fetchone()[0])

    def accept(
        self, now: datetime, term: int | None = None, kind: RequestKind = RequestKind.QUEUE
    ) -> list[Request]:
        """Return new requests to the scheduler; each only once, so none is carried out twice.

        Raises:
            Conflict: another leader follows that of `term`.
        """
        needs_check = kind is RequestKind.QUEUE
        is_due = self._list_unaccepted(now, kind) and (not needs_check or self.are_checked())
        return self._accept(now, term, kind) if is_due else []

    @reading
    def _list_unaccepted(self, now: datetime, kind: RequestKind) -> list[Request]:
        is_new = ~DaemonRequestRow.is_accepted
        return self._open(now, DaemonRequestRow.kind == kind, is_new)

    @writing
    def _accept(self, now: datetime, term: int | None, kind: RequestKind) -> list[Request]:
        check_term(self.database, term)
        # Other accounts cannot see, and so not delete, the requests for queues that one has left.
        delete(self.database, DaemonRequestRow, DaemonRequestRow.expires_at < now)
        requests = self._list_unaccepted(now, kind)
        where = [DaemonRequestRow.id.in_([request.id for request in requests])]
        update(self.database, DaemonRequestRow, where, is_accepted=True)
        return requests

    @reading
    def is_accepted(self, request_id: str) -> bool:
        """Return whether a scheduler has accepted a request."""
        where = [DaemonRequestRow.id == request_id, DaemonRequestRow.is_accepted]
        return bool(select(self.database, [DaemonRequestRow.id], *where))

    @reading
    def list_unanswered(self, now: datetime) -> list[Request]:
        """Return the requests for queues that were accepted and have no response."""
        answered = DaemonResponseRow.select(DaemonResponseRow.request_id)
        where = [DaemonRequestRow.is_accepted, DaemonRequestRow.id.not_in(answered)]
        return self._open(now, DaemonRequestRow.kind == RequestKind.QUEUE, *where)

    def _open(self, now: datetime, *where: Any) -> list[Request]:
        is_open = DaemonRequestRow.expires_at >= now
        order = (DaemonRequestRow.id,)
        return load(self.database, Request, DaemonRequestRow, is_open, *where, order=order)
