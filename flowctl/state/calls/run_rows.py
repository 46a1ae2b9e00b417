"""Writes the rows from which `runs.py` reads the state of a run, in the present transaction.

A row of `queued_call` is a call that was sent, and has no record yet. `open_calls` adds the row in
the transaction that causes the message, and `close_calls` deletes it in the transaction that ends
the call or stores its value in a join. Opening and closing may be repeated. A row whose call has a
record counts for nothing, and is deleted with that record at the latest. The message with which a
client starts a run has no row, so a run of one call pays for neither table.

`finished_count` counts the finished records of a run, except the one with the ID of the run. Each
process has a separate row, so that workers do not wait for each other. The row names the call that
it has counted last, from which `long_runs.py` reads the end of the run.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from operator import attrgetter
from zlib import crc32

from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import delete_keys, delete_rows, insert_new, insert_rows, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.traffic_tables import ADD_FINISHED

CallInRun = tuple[str, str]
"""The IDs of a run and of one of its calls."""

_run_id = attrgetter("run_id")
_KEY = ("run_id", "call_id")
_QUEUED = (*_KEY, "queue", "parent", "cleans_up")
_COUNTED = ("run_id", "writer", "calls", "last_call")
_LOSES_ALL_CALLS = """SELECT {0} AS run_id
WHERE (EXISTS (SELECT 1 FROM finished_count WHERE run_id = {0})
    OR EXISTS (SELECT 1 FROM part_count WHERE run_id = {0}))
AND (SELECT COUNT(*) FROM (SELECT 1 FROM call WHERE run_id = {0} LIMIT {1} + 1) AS kept) <= {1}"""


def may_have_row(message: Message) -> bool:
    """Return whether the end of a message's call closes a row; no other message may get one."""
    return message.scheduled or bool(message.due) or str(message.id) != message.run_id


def open_calls(database: Database, messages: Iterable[Outgoing]) -> None:
    """Note that these messages are on their way."""
    rows = {
        (message.run_id, message.id, sent.queue, message.parent, message.cleans_up)
        for sent in messages
        if may_have_row(message := sent.message)
    }
    if rows:
        # Sorted, so that transactions lock the rows in the same order.
        insert_new(database, "queued_call", _QUEUED, sorted(rows))


def open_received(database: Database, queue: QueueName, message: Message) -> None:
    """Note a call that a worker has received, and will record."""
    row = (message.run_id, message.id, queue, message.parent, message.cleans_up)
    insert_new(database, "queued_call", _QUEUED, [row])


def close_calls(database: Database, calls: Iterable[CallInRun]) -> None:
    """Note that these calls have a record, or have ended without one."""
    if keys := sorted(calls):
        delete_rows(database, "queued_call", _KEY, keys)


def close_recorded(database: Database, calls: Iterable[Call]) -> None:
    """Close the rows of calls that get a record, and perhaps never an outcome from a worker."""
    close_calls(database, [(call.run_id, call.id) for call in calls if str(call.id) != call.run_id])


def finished_runs(calls: Iterable[Call]) -> list[RunId]:
    """Return the run of each of these records that `finished_count` includes."""
    return [call.run_id for call in _counted(calls)]


def _counted(calls: Iterable[Call]) -> list[Call]:
    return [
        call
        for call in calls
        if str(call.id) != call.run_id and call.status is CallStatus.FINISHED and not call.is_relay
    ]


def count_finished(
    database: Database, calls: Iterable[Call], further: Iterable[RunId] = ()
) -> None:
    """Count the finished ones among new records, and a call for each run in `further`.

    Do so once in a transaction, so that all lock the rows in the same order.
    """
    counted = _counted(calls)
    if runs := [*map(_run_id, counted), *further]:
        writer = writer_of(database)
        last_calls = {call.run_id: call.id for call in counted}
        rows = [
            (run_id, writer, count, last_calls.get(run_id, ""))
            for run_id, count in sorted(Counter(runs).items())
        ]
        insert_rows(database, "finished_count", _COUNTED, rows, ADD_FINISHED)


def writer_of(database: Database) -> int:
    """Return the number that distinguishes the counts of this process from those of others."""
    return crc32(database.publisher.encode())


def forget_calls(database: Database, calls: Sequence[CallInRun]) -> None:
    """Delete the rows of calls, and the counts of the runs that have no other records.

    Do this before the records are deleted: a limited account sees a count only by a call.
    """
    close_calls(database, calls)
    deleted = Counter(run_id for run_id, _ in calls)
    emptied = look_up(database, _LOSES_ALL_CALLS, sorted(deleted.items()))
    for table in ("finished_count", "part_count"):
        delete_keys(database, table, "run_id", [run_id for (run_id,) in emptied])
