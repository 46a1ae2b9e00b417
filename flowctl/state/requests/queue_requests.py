"""Requests for messages in queues, which the leading scheduler answers.

They are rows among the requests to agents, who do not see them. The first answer to each is empty and says
that a scheduler has accepted it, so none is carried out twice. If that scheduler dies, the next leader finds
the request without a second answer.
"""

from __future__ import annotations

from datetime import datetime

from peewee import fn

from flowctl.model.cluster.log_requests import Ask
from flowctl.model.ids import new_id
from flowctl.state.db.database import Repository, idempotent_writing, reading, writing
from flowctl.state.db.rows import check_term, delete, insert, insert_many, load, select
from flowctl.state.db.traffic_tables import AskRow, ToldRow

PREFIX = "queue/"
"""The IDs of these requests begin with it."""
ARE_FOR_QUEUES = (AskRow.id > PREFIX) & (AskRow.id < "queue0")  # "0" follows "/"
_ACCEPTED = "{}"
_REPORT = '{"agent":'
_IS_ANSWER = fn.SUBSTR(ToldRow.body, 1, len(_REPORT)) != _REPORT
"""Excludes reports of earlier agents, which take these requests for requests for logs."""


class QueueRequests(Repository):
    """Open requests for messages."""

    @reading
    def are_checked(self) -> bool:
        """Return whether the database checks these requests: without that, no scheduler accepts any."""
        if not self.database.driver.has_accounts:
            return True
        query = "SELECT to_regprocedure('flowctl_check_queue_request()') IS NOT NULL"
        return bool(self.database.execute(query).fetchone()[0])

    @writing
    def put(self, body: str, until: datetime) -> str:
        """Add a request, wake the schedulers, and return its ID."""
        ask = {"id": f"{PREFIX}{new_id()}", "body": body, "asker": "", "expires_at": until}
        insert(self.database, AskRow, [ask])
        self.database.driver.notify(self.database.cursor())
        return str(ask["id"])

    def accept(self, now: datetime, term: int | None = None) -> list[Ask]:
        """Return new requests; each is returned once.

        Raises:
            Conflict: another leader follows that of `term`.
        """
        return self._accept(now, term) if self._open(now) and self.are_checked() else []

    @reading
    def unanswered(self, now: datetime) -> list[Ask]:
        """Return the requests that were accepted, but not answered."""
        answers = ToldRow.select(ToldRow.ask_id).where(_IS_ANSWER).group_by(ToldRow.ask_id)
        is_unanswered = AskRow.id.in_(answers.having(fn.COUNT(ToldRow.id) == 1))
        where = [ARE_FOR_QUEUES, AskRow.expires_at >= now, is_unanswered]
        return load(self.database, Ask, AskRow, *where, order=(AskRow.id,))

    @reading
    def _open(self, now: datetime) -> list[Ask]:
        is_new = AskRow.id.not_in(ToldRow.select(ToldRow.ask_id).where(_IS_ANSWER))
        where = [ARE_FOR_QUEUES, AskRow.expires_at >= now, is_new]
        return load(self.database, Ask, AskRow, *where, order=(AskRow.id,))

    @writing
    def _accept(self, now: datetime, term: int | None) -> list[Ask]:
        check_term(self.database, term)
        self._remove(ARE_FOR_QUEUES, AskRow.expires_at < now)
        found = self._open(now)
        insert_many(
            self.database, ToldRow, [{"ask_id": ask.id, "body": _ACCEPTED} for ask in found]
        )
        return found

    @idempotent_writing
    def answer(self, request_id: str, body: str) -> None:
        """Answer a request that was accepted; only the first answer counts.

        A request that was deleted meanwhile is ignored.
        """
        if select(self.database, [AskRow.id], AskRow.id == request_id):
            insert_many(self.database, ToldRow, [{"ask_id": request_id, "body": body}])

    @reading
    def answers(self, request_id: str) -> tuple[bool, str]:
        """Return whether a request was accepted, and the answer; empty if there is none yet."""
        where = [ToldRow.ask_id == request_id, _IS_ANSWER]
        rows = select(self.database, [ToldRow.body], *where, order=(ToldRow.id,))
        return bool(rows), rows[1][0] if len(rows) > 1 else ""

    @writing
    def end(self, request_id: str) -> None:
        """Delete a request and its answers."""
        self._remove(AskRow.id == request_id)

    def _remove(self, *which: object) -> None:
        asks = AskRow.select(AskRow.id).where(*which)
        delete(self.database, ToldRow, ToldRow.ask_id.in_(asks))
        delete(self.database, AskRow, *which)
