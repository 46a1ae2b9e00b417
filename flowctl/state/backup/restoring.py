"""Makes a restored database ready for daemons that are started later than the backup.

Everything here runs in the transaction that loads the backup.

A row of `call_owner` with an empty `queue` is only the lease of a worker. With a queue the row is a
claim (`calls/call_owners.py`).
"""

from datetime import datetime
from typing import NamedTuple

from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.revisions import are_only_cancellations
from flowctl.model.states import ACTIVE
from flowctl.state.calls.call_starts import mark_recovered
from flowctl.state.calls.outbox import put_timers, timers_of
from flowctl.state.db.all_tables import ALL
from flowctl.state.db.database import Database
from flowctl.state.db.rows import delete, insert, select, update
from flowctl.state.db.table_life import Backup
from flowctl.state.db.tables import CounterRow, table_name
from flowctl.state.db.traffic_tables import LeaseRow, OutboxRow
lazy from flowctl.state.db import catalogue

_REVISION = CounterRow.name == "revision"
_LEADER = LeaseRow.name == "leader"
_NO_DELAY = '%"delay":0.0}'
"""Matches an `Outgoing` without a delay, which is its last field; `**` is peewee's ILIKE."""


class Numbers(NamedTuple):
    """The last numbers that a replaced database has given.

    The restored one continues after them. A daemon that still knows the former state would
    otherwise take a new revision, term or event for one that it has seen.
    """

    revision: int
    term: int
    rows: dict[str, int]


def last_numbers(database: Database) -> Numbers:
    """Return the last numbers of a database; all are 0 if it is empty."""
    driver = database.driver
    cursor = database.cursor()
    present = driver.tables(cursor)
    names = [name for name in map(table_name, ALL) if name in present]
    if not names:
        return Numbers(0, 0, {})
    revisions = select(database, [CounterRow.value], _REVISION)
    terms = select(database, [LeaseRow.term], _LEADER)
    return Numbers(
        revision=max((value for (value,) in revisions), default=0),
        term=max((term for (term,) in terms), default=0),
        rows={name: driver.last_number(cursor, name) for name in names},
    )


def continue_after(database: Database, former: Numbers) -> None:
    """Let all numbers grow beyond those of the replaced database, and notify daemons."""
    driver = database.driver
    cursor = database.cursor()
    present = last_numbers(database)
    revision = max(former.revision, present.revision) + 1
    if are_only_cancellations(former.revision, revision):
        revision += 1
    update(database, CounterRow, [_REVISION], value=revision)
    term = max(former.term, present.term)
    if not update(database, LeaseRow, [_LEADER], term=term):  # the backup is older than any leader
        row = {"name": "leader", "holder": "", "term": term, "expires_at": 0}
        insert(database, LeaseRow, [row])
    for name, number in former.rows.items():
        if number > present.rows.get(name, 0):
            driver.continue_after(cursor, name, number)
    driver.notify(cursor)


def continue_readers(database: Database) -> None:
    """Let readers of events continue where they were.

    Postgres orders events by the transaction that wrote them, and now this one has written all.
    """
    if database.driver.has_procedures:
        database.execute(
            "UPDATE counter SET value = pg_current_xact_id()::text::bigint"
            " WHERE right(name, 7) = '.writer'"
        )


def release(database: Database, at: datetime) -> int:
    """Free what daemons held at the backup's time `at`; return how many calls have no message.

    Such calls were accepted after the backup had begun. Their records are deleted, so that a
    repeated message runs.
    """
    for declared in catalogue.with_fate(Backup.EMPTIED):
        database.execute(f'DELETE FROM "{declared.name}"')
    database.execute("DELETE FROM call_owner WHERE queue = ''")
    delete(database, LeaseRow, LeaseRow.name == "backup")
    update(database, LeaseRow, [_LEADER], expires_at=0)

    # They count as running again with their next heartbeat.
    database.execute("UPDATE agent SET status = 'suspect' WHERE status = 'running'")

    # A claim contains the message of its call, which was perhaps still queued when the queues were
    # read.
    database.execute("DELETE FROM outbox WHERE message_id IN (SELECT call_id FROM call_owner)")
    # The scheduler returns claims without a worker to their queues.
    database.execute("UPDATE call_owner SET worker = '', expires_at = 0")
    # A timer that a full queue refused during the backup has passed through the outbox.
    database.execute(
        "DELETE FROM outbox WHERE (message_id, attempt) IN (SELECT message_id, attempt FROM timer)"
    )
    # A message that was held after the queues were read is in both.
    database.execute(
        "DELETE FROM outbox WHERE (message_id, attempt, queue) IN"
        " (SELECT call_id, attempt, queue FROM held_call WHERE reason <> 'ended')"
    )

    _set_timers(database, at)
    mark_recovered(database)
    return _delete_incomplete(database)


def _set_timers(database: Database, at: datetime) -> None:
    """Convert the delayed messages of earlier releases to timers; delays count from the backup."""
    fields = (OutboxRow.message_id, OutboxRow.attempt, OutboxRow.queue)
    # Only the keys are read at once: each message may have megabytes.
    for key in select(database, fields, ~(OutboxRow.outgoing**_NO_DELAY)):
        where = [field == value for field, value in zip(fields, key, strict=True)]
        outgoing: Outgoing = select(database, [OutboxRow.outgoing], *where)[0][0]
        put_timers(database, timers_of([outgoing], at))
        delete(database, OutboxRow, *where)


def _delete_incomplete(database: Database) -> int:
    """Delete the open calls whose message is in no table; return the number of their records."""
    database.execute(f"DELETE FROM queued_call WHERE {_lacks_message('queued_call.call_id')}")
    statuses = ", ".join(f"'{status}'" for status in ACTIVE)
    is_incomplete = f"status IN ({statuses}) AND {_lacks_message('call.id')}"
    return int(database.execute(f"DELETE FROM call WHERE {is_incomplete}").rowcount)


def _lacks_message(call_id: str) -> str:
    """Return the condition that no table has the message of the call in a column."""
    return " AND ".join(
        f"NOT EXISTS (SELECT 1 FROM {table} WHERE {declared.messages.call_column} = {call_id})"
        for table, declared in catalogue.TABLES.items()
        if declared.messages
    )
