"""Requests to the agents for logs, each with a lease, and their answers.

Answers pass through the database because every host can reach it. They are deleted when read, or
with an expired request.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from msgspec import structs

from flowctl.model.cluster.log_requests import Ask
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import bump_revision, delete, insert, insert_many, load, select, update
from flowctl.state.db.traffic_tables import AskRow, ToldRow
from flowctl.state.requests.held_messages import ARE_FOR_WORKERS
from flowctl.state.requests.queue_requests import ARE_FOR_QUEUES


class LogRequests(Repository):
    """Open requests to all agents."""

    @writing
    def put(self, ask: Ask, now: datetime) -> None:
        """Add a request, which agents see within a second; delete expired ones."""
        bump_revision(self.database)
        self._remove(AskRow.expires_at < now)
        insert(self.database, AskRow, [structs.asdict(ask)])

    @writing
    def renew(self, ask_id: str, until: datetime) -> bool:
        """Extend a request; False if it was deleted."""
        return update(self.database, AskRow, [AskRow.id == ask_id], expires_at=until) > 0

    @writing
    def end(self, ask_id: str) -> None:
        """Delete a request."""
        if self._remove(AskRow.id == ask_id):
            bump_revision(self.database)

    def _remove(self, which: object) -> int:
        asks = AskRow.select(AskRow.id).where(which)
        delete(self.database, ToldRow, ToldRow.ask_id.in_(asks))
        return delete(self.database, AskRow, which)

    @reading
    def live(self, now: datetime) -> list[Ask]:
        """Return the open requests."""
        where = [AskRow.expires_at >= now, ~ARE_FOR_QUEUES, ~ARE_FOR_WORKERS]
        return load(self.database, Ask, AskRow, *where, order=(AskRow.id,))

    @writing
    def tell(self, ask_id: str, bodies: Sequence[str]) -> bool:
        """Add answers, in this order; False if the request was deleted."""
        asked = select(self.database, [AskRow.id], AskRow.id == ask_id)
        if asked:
            rows = [{"ask_id": ask_id, "body": body} for body in bodies]
            insert_many(self.database, ToldRow, rows)
        return bool(asked)

    @writing
    def take(self, ask_id: str, limit: int = 1000) -> list[str]:
        """Return and delete new answers, oldest first."""
        fields, order = (ToldRow.id, ToldRow.body), (ToldRow.id,)
        found = select(self.database, fields, ToldRow.ask_id == ask_id, order=order, limit=limit)
        if found:
            ids = [number for number, _ in found]
            delete(self.database, ToldRow, ToldRow.id.in_(ids))
        return [body for _, body in found]
