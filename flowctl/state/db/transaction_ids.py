"""Corrects stored transaction IDs after a move by dump to another Postgres server.

Events are ordered by the transaction that wrote them, and are shown when no earlier one can be
running. The IDs of a new server begin low again, so the moved events would not be shown for a long
time. They get the ID 0 instead, which puts them before all events of the new server.

The position of a reader (`Mark`) is a transaction ID, `writer`, and the ID of an event. It is
stored in the counters `NAME.writer` and `NAME.id`. A `writer` of 0 needs no correction.
"""

from flowctl.model.calls.call_events import Mark
from flowctl.state.db.database import Repository, idempotent_writing, reading

NEXT_ID = "pg_snapshot_xmax(pg_current_snapshot())"
"""No committed transaction of this server has this ID, or a higher one."""
BATCH = 10_000
"""Events that one transaction corrects."""

_IS_MOVED = (
    f"written_by >= {NEXT_ID} AND written_by IS DISTINCT FROM pg_current_xact_id_if_assigned()"
)
# With ORDER BY, the planner uses the index whatever it expects of the condition.
_ANY_MOVED = f"SELECT 1 FROM event WHERE {_IS_MOVED} ORDER BY written_by DESC LIMIT 1"
_REWIND_READERS = """
UPDATE counter SET value = unread.first - 1 FROM (
    SELECT position.name, min(event.id) AS first FROM counter AS position
    JOIN counter AS writer ON writer.name = left(position.name, -3) || '.writer'
    JOIN event ON event.written_by > writer.value::text::xid8 AND event.id <= position.value
    WHERE right(position.name, 3) = '.id' AND position.value <= %s GROUP BY position.name
) AS unread WHERE counter.name = unread.name
"""
_CORRECT = """
WITH corrected AS (
    UPDATE event SET written_by = '0' WHERE id IN (
        SELECT id FROM event WHERE id > %s AND id <= %s ORDER BY id LIMIT %s
    ) RETURNING id
) SELECT max(id) FROM corrected
"""
_LOCATE = f"""
SELECT %s::text::xid8 >= {NEXT_ID}, COALESCE(written_by::text::bigint, 0), COALESCE(id, 0)
FROM (SELECT) AS always LEFT JOIN (
    SELECT written_by, id FROM event WHERE id <= %s ORDER BY id DESC LIMIT 1
) AS last_read ON TRUE
"""


class TransactionIds(Repository):
    """The transaction IDs of events, and the positions of their readers."""

    def correct(self) -> bool:
        """Put another server's events before those of this one; return whether there were any."""
        if not self.has_moved_events():
            return False
        last = self._last_moved_event()
        self._rewind_readers(last)
        # The last one is corrected last, so that an interrupted correction is found again.
        corrected: int | None = 0
        while corrected is not None:
            corrected = self._correct_batch(corrected, last)
        return True

    @reading
    def has_moved_events(self) -> bool:
        """Return whether events have IDs that this server has not given yet."""
        is_postgres = self.database.driver.has_procedures
        return is_postgres and bool(self.database.execute(_ANY_MOVED).fetchone())

    def relocate(self, mark: Mark) -> Mark:
        """Return a position in the order of this server, also if it was taken on another one.

        Until `correct` has ended, such a position stays behind all events.
        """
        if not mark.writer:
            return mark
        if not self.database.driver.has_procedures:
            return mark._replace(writer=0)
        is_ahead, writer, event_id = self._locate(mark)
        is_corrected = event_id == mark.id and writer == 0
        if (is_ahead or is_corrected) and not self.has_moved_events():
            return mark._replace(writer=writer)
        return mark

    @reading
    def _locate(self, mark: Mark) -> tuple[bool, int, int]:
        """Return whether a position is ahead of this server, and the last event up to its ID."""
        return tuple(self.database.execute(_LOCATE, (str(mark.writer), mark.id)).fetchone())

    @reading
    def _last_moved_event(self) -> int:
        query = f"SELECT COALESCE(max(id), 0) FROM event WHERE {_IS_MOVED}"
        return int(self.database.execute(query).fetchone()[0])

    @idempotent_writing
    def _rewind_readers(self, last: int) -> None:
        """Keep unread events ahead of their readers, although only their IDs will order them."""
        self.database.execute(_REWIND_READERS, (last,))

    @idempotent_writing
    def _correct_batch(self, after: int, last: int) -> int | None:
        """Correct the next events, and return the ID of the last of them; None if none is left."""
        corrected: int | None = self.database.execute(_CORRECT, (after, last, BATCH)).fetchone()[0]
        return corrected
