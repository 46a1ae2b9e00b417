"""Requests of a backup to all workers for the messages that they hold, and their answers.

They are rows among the requests to agents, who do not see them. Answers contain only IDs. Workers store
the messages by passing them through the outbox, from which the backup keeps everything (`sent_messages.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta

import msgspec

from flowctl import decoding
from flowctl.model.calls.held_messages import HeldReport
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import new_id
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import bump_revision, delete, insert, select, server_time
from flowctl.state.db.traffic_tables import AskRow, OutboxRow, ToldRow
from flowctl.state.requests.message_spool import COLUMNS, outbox_row

LEASE = 120.0
"""Seconds after which nothing is kept for a backup that was killed."""
_PREFIX = "held/"
ARE_FOR_WORKERS = (AskRow.id > _PREFIX) & (AskRow.id < "held0")  # "0" follows "/"
_BODY = '{"since":"9999-12-31T00:00:00Z"}'
"""Agents of earlier versions treat every request as one for logs, and find none this new."""
_BEFORE = timedelta(hours=2)
"""Time by which held messages are older than the backup: they are sent before those of the queues."""


class HeldRequests(Repository):
    """The request of a backup; there is at most one."""

    @writing
    def ask_workers(self) -> list[HeldReport]:
        """Replace the request with a new one; return the answers to the former that were not taken."""
        late = self._take()
        delete(self.database, AskRow, ARE_FOR_WORKERS)
        until = server_time(self.database) + timedelta(seconds=LEASE)
        ask = {"id": f"{_PREFIX}{new_id()}", "body": _BODY, "asker": "", "expires_at": until}
        insert(self.database, AskRow, [ask])
        bump_revision(self.database)
        return late

    @writing
    def take_reports(self) -> list[HeldReport]:
        """Return and delete the new answers."""
        return self._take()

    @writing
    def end_request(self) -> None:
        """Delete the request and its answers."""
        delete(self.database, AskRow, ARE_FOR_WORKERS)

    @reading
    def open_request(self) -> str:
        """Return the ID of the request; empty if there is none."""
        found = select(self.database, [AskRow.id, AskRow.expires_at], ARE_FOR_WORKERS)
        return next((name for name, until in found if until > server_time(self.database)), "")

    @writing
    def keep_held(self, messages: Sequence[Outgoing]) -> None:
        """Add copies of messages to the backup that is being made."""
        at = micros(server_time(self.database) - _BEFORE)
        # Rows that are in the outbox already stay there, and are in the backup, too.
        mark = f"{_PREFIX}{new_id()}"
        rows = [outbox_row(outgoing, mark, at + place) for place, outgoing in enumerate(messages)]
        insert_new(self.database, "outbox", COLUMNS, rows)
        ids = [outgoing.message.id for outgoing in messages]
        delete(self.database, OutboxRow, OutboxRow.message_id.in_(ids), OutboxRow.owner == mark)

    @writing
    def report_held(self, request_id: str, report: HeldReport) -> bool:
        """Answer a request; False if it was replaced or deleted meanwhile."""
        if not select(self.database, [AskRow.id], AskRow.id == request_id):
            return False
        body = msgspec.json.encode(report).decode()
        insert(self.database, ToldRow, [{"ask_id": request_id, "body": body}])
        return True

    def _take(self) -> list[HeldReport]:
        # The lock waits for answers that are being added: they refer to the request.
        asks = [
            name for (name,) in select(self.database, [AskRow.id], ARE_FOR_WORKERS, locked=True)
        ]
        if not asks:
            return []
        mine = ToldRow.ask_id.in_(asks)
        found = select(self.database, [ToldRow.body], mine, order=(ToldRow.id,))
        delete(self.database, ToldRow, mine)
        reports = [decoding.decode(body, HeldReport) for (body,) in found]
        return [report for report in reports if report.process]
