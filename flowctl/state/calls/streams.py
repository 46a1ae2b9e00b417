"""The values that streams have passed on, by position; a further attempt continues at the last.

That attempt yields the earlier values again, and a checksum shows whether they are the same. The
table has two kinds of rows with an empty content type, which are no values: the checksum, and the
last position of a stream whose values are not recorded.
"""

from collections.abc import Callable, Sequence
from itertools import accumulate

from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.model.calls.commits import Passed, Yielded
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.state.calls.outbox import forget, load_unsent, put
from flowctl.state.db.bulk_sql import insert_new, look_up
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading
from flowctl.state.db.rows import delete, select
from flowctl.state.db.traffic_tables import StreamValueRow

_COLUMNS = ("call_id", "position", "content_type", "size", "body")
_LAST = (
    "SELECT call_id, position FROM stream_value WHERE call_id = {0} ORDER BY position DESC LIMIT 1"
)
_CHECKSUM_AT = -1
"""The position of the row with the checksum of the values; its `size` is their number."""
_CHECKSUM = (
    "SELECT call_id, size, body FROM stream_value"
    f" WHERE call_id = {{0}} AND position = {_CHECKSUM_AT}"
)
_PAGE = 1000
"""Maximum values of one read."""
_PAGE_BYTES = 1 << 20
"""Maximum bytes of one read; a larger value is read alone."""
_DELETED = 2000
"""Values that one transaction deletes: millions would exceed its time limit."""
_UNRECORDED = Value(b"", "")
"""Stands for the last value of a call whose values are not recorded."""


class Streams(Repository):
    """Values of streams."""

    @reading
    def passed(self, ids: Sequence[CallId]) -> dict[CallId, Passed]:
        """Return what each of these calls has passed on."""
        by_call = dict.fromkeys(ids, Passed())
        rows = look_up(self.database, _LAST, [(id_,) for id_ in ids])
        for call_id, last in rows:
            by_call[call_id] = Passed(last + 1)
        checksums = look_up(self.database, _CHECKSUM, [row[:1] for row in rows])
        for call_id, checked, checksum in checksums:
            by_call[call_id] = Passed(by_call[call_id].count, checked, bytes(checksum))
        return by_call

    @reading
    def unsent(self, ids: Sequence[CallId]) -> list[Outgoing]:
        """Return the messages with values of these calls that the broker may not have."""
        by_owner = load_unsent(self.database, ids).items()
        return [
            sent for id_, messages in by_owner for sent in messages if sent.message.parent == id_
        ]

    @idempotent_writing
    def commit(
        self, batch: Sequence[Yielded], sent: Sequence[Outgoing], begin: Callable[[], object]
    ) -> None:
        """Record values with their messages, and delete the messages `sent` from the outbox.

        `begin` writes the records of their calls, in the same transaction.
        """
        database = self.database
        rows = []
        begin()
        forget(database, sent)
        messages = _messages_to_store(database, batch)

        for part in batch:
            # Each part has at least one value.
            kept = list(enumerate(part.values, part.start))
            is_own = StreamValueRow.call_id == part.call_id
            # `insert_new` replaces no row, so the former rows that are no values are deleted first.
            if part.record:
                delete(database, StreamValueRow, is_own, StreamValueRow.position == _CHECKSUM_AT)
            else:
                delete(database, StreamValueRow, is_own, StreamValueRow.content_type == "")
                kept = [(kept[-1][0], _UNRECORDED)]

            rows.append((part.call_id, _CHECKSUM_AT, "", kept[-1][0] + 1, part.checksum))
            rows += [
                (
                    part.call_id,
                    at,
                    value.content_type,
                    len(value.body),
                    hide_links_in_body(value.body),
                )
                for at, value in kept
            ]

        insert_new(database, "stream_value", _COLUMNS, rows)
        put(database, messages)

    @reading
    def page(self, ids: Sequence[CallId], start: int) -> tuple[list[Value], bool]:
        """Return recorded values from a position on, and whether more may follow.

        Only one of the calls has values.
        """
        row = StreamValueRow
        order = (StreamValueRow.position,)
        where = [row.call_id.in_(list(ids)), row.position >= start]
        sizes = select(self.database, [row.size], *where, order=order, limit=_PAGE)
        if not sizes:
            return [], False
        count = sum(total <= _PAGE_BYTES for total in accumulate(size for (size,) in sizes))
        where.append(row.position < start + max(1, count))
        rows = select(self.database, [row.body, row.content_type], *where, order=order)
        values = [Value(body, content_type) for body, content_type in rows if content_type]
        return values, bool(values) and (len(rows) < len(sizes) or len(rows) == _PAGE)


def _messages_to_store(database: Database, batch: Sequence[Yielded]) -> list[tuple[str, Outgoing]]:
    """Return the messages with their owners, without the timers that an earlier try has stored.

    If the answer to that try was lost, these may have fired meanwhile.
    """
    with_delays = [
        (part.call_id,)
        for part in batch
        if any(message.delay for messages in part.outgoing for message in messages)
    ]
    last: dict[str, int] = dict(look_up(database, _LAST, with_delays))

    return [
        (part.call_id, message)
        for part in batch
        for position, messages in enumerate(part.outgoing, part.start)
        for message in messages
        if not message.delay or position > last.get(part.call_id, -1)
    ]


def shorten(database: Database, ids: Sequence[str]) -> bool:
    """Delete the last values of a long stream among these calls; return False if none is long."""
    row = StreamValueRow
    for call_id, last in look_up(database, _LAST, [(id_,) for id_ in ids]):
        if last >= _DELETED:
            start = max(_DELETED, last - _DELETED)
            return bool(delete(database, row, row.call_id == call_id, row.position >= start))
    return False
