"""Keeps the messages that are sent while a backup is made.

A backup first reads the queues, then the database. Between the two, a message may be sent from the
outbox to a queue that was already read. So a trigger copies what is deleted from the outbox, for as
long as the backup renews a lease. Being in the database, it also covers daemons of other versions.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from flowctl.errors import Refused
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.requests import RequestKind
from flowctl.model.ids import new_id
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database, Repository, snapshot, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, insert, select, server_time, update
from flowctl.state.db.traffic_tables import (
    CLAIMS,
    IS_UNFINISHED,
    DaemonRequestRow,
    LeaseRow,
    OutboxRow,
)
from flowctl.state.requests.message_spool import COLUMNS, outbox_row

LEASE = 120.0
"""Seconds after which nothing is kept for a backup that was killed."""
TABLE = "flowctl_sent_message"
_FORMER_TABLE = "sent_message"
"""Its name in earlier versions, which other applications may use as well."""
_NAME = LeaseRow.name == "backup"
_TO_WORKERS = DaemonRequestRow.kind == RequestKind.RECEIVED_MESSAGES
_BEFORE = timedelta(hours=2)
"""Time by which workers' messages predate the backup: they are sent before those of the queues."""
_NAMES = ", ".join(COLUMNS)
_IS_LEASED = "EXISTS (SELECT 1 FROM lease WHERE name = 'backup' AND expires_at > {now})"
_SQLITE = (
    f"CREATE TABLE IF NOT EXISTS {TABLE} AS SELECT {_NAMES} FROM outbox WHERE 1 = 0",
    f"DELETE FROM {TABLE}",
    "DROP TRIGGER IF EXISTS keep_sent",
    f"""CREATE TRIGGER keep_sent AFTER DELETE ON outbox
    WHEN {_IS_LEASED.format(now="strftime('%s', 'now') * 1000000")}
    BEGIN INSERT INTO {TABLE} VALUES ({", ".join(f"OLD.{name}" for name in COLUMNS)}); END""",
)
_POSTGRES = (
    # Without a replica identity, Postgres refuses to delete from a table that is published.
    f"""DO $$ BEGIN
        IF to_regclass('{TABLE}') IS NULL THEN
            CREATE TABLE {TABLE} AS SELECT {_NAMES} FROM outbox WITH NO DATA;
            ALTER TABLE {TABLE} REPLICA IDENTITY FULL;
        END IF;
    END $$""",
    f"DELETE FROM {TABLE}",
    # Accounts that delete from the outbox have no rights to the copies.
    f"""CREATE OR REPLACE FUNCTION flowctl_keep_sent() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    BEGIN
        INSERT INTO {TABLE} SELECT {_NAMES} FROM deleted WHERE {_IS_LEASED.format(now="@now")};
        RETURN NULL;
    END $$""",
    # Others could add messages with triggers on tables of their own.
    "REVOKE EXECUTE ON FUNCTION flowctl_keep_sent FROM PUBLIC",
    """DO $$ BEGIN
        IF NOT EXISTS (
            SELECT 1 FROM pg_trigger WHERE tgname = 'keep_sent' AND tgrelid = 'outbox'::regclass
        ) THEN
            CREATE TRIGGER keep_sent AFTER DELETE ON outbox REFERENCING OLD TABLE AS deleted
            FOR EACH STATEMENT EXECUTE FUNCTION flowctl_keep_sent();
        END IF;
    END $$""",
    "ALTER TABLE outbox ENABLE TRIGGER keep_sent",
)
# To drop the trigger would lock out all readers, and wait for a `pg_dump` that runs.
_POSTGRES_END = ("ALTER TABLE outbox DISABLE TRIGGER keep_sent", f"DELETE FROM {TABLE}")
_SQLITE_END = ("DROP TRIGGER IF EXISTS keep_sent", f"DELETE FROM {TABLE}")


class SentMessages(Repository):
    """What a backup needs besides the dump itself."""

    @writing
    def keep_sent(self, holder: str) -> None:
        """Keep sent messages from now on, while `holder` renews the lease.

        Raises:
            Refused: another backup is being made.
        """
        now = server_time(self.database)
        for other, until in select(self.database, [LeaseRow.holder, LeaseRow.expires_at], _NAME):
            if until > now and other != holder:
                raise Refused(
                    f"{other} is making a backup",
                    remedy=f"wait until it ends; if it was killed, {LEASE:.0f} seconds",
                )
        delete(self.database, LeaseRow, _NAME)
        until = now + timedelta(seconds=LEASE)
        row = {"name": "backup", "holder": holder, "term": 0, "expires_at": until}
        insert(self.database, LeaseRow, [row])
        self._execute(_POSTGRES if self.database.driver.has_procedures else _SQLITE)

    @writing
    def renew_backup(self, holder: str) -> bool:
        """Renew the lease; return False if it has expired, so that messages may be missing."""
        now = server_time(self.database)
        is_held = [_NAME, LeaseRow.holder == holder, LeaseRow.expires_at > now]
        until = now + timedelta(seconds=LEASE)
        update(self.database, DaemonRequestRow, [_TO_WORKERS], expires_at=until)
        return update(self.database, LeaseRow, is_held, expires_at=until) > 0

    @writing
    def forget_sent(self, holder: str) -> None:
        """Keep sent messages no longer, and delete those that were kept."""
        if delete(self.database, LeaseRow, _NAME, LeaseRow.holder == holder):
            delete(self.database, DaemonRequestRow, _TO_WORKERS)
            self._execute(_POSTGRES_END if self.database.driver.has_procedures else _SQLITE_END)

    @writing
    def keep_received(self, messages: Sequence[Outgoing]) -> None:
        """Add copies of a worker's messages to the running backup, by way of the outbox."""
        at = micros(server_time(self.database) - _BEFORE)
        # Rows that are in the outbox already stay there, and are in the backup, too.
        mark = new_id()
        rows = [outbox_row(outgoing, mark, at + index) for index, outgoing in enumerate(messages)]
        insert_new(self.database, "outbox", COLUMNS, rows)
        ids = [outgoing.message.id for outgoing in messages]
        # The deletion lets the trigger copy them, and nothing publishes them.
        delete(self.database, OutboxRow, OutboxRow.message_id.in_(ids), OutboxRow.owner == mark)

    @snapshot
    def running_elsewhere(self, before: datetime) -> list[str]:
        """Return the running calls, received before a moment, whose message is not in the database.

        Calls of dead workers are omitted: their messages have returned to the queues.
        """
        mark = self.database.driver.parameter
        missing = " AND ".join(
            f"NOT EXISTS (SELECT 1 FROM {table} WHERE {key} = call.id)"
            for table, key in (
                (CLAIMS, "call_id"),
                ("outbox", "message_id"),
                (TABLE, "message_id"),
            )
        )
        is_alive = "EXISTS (SELECT 1 FROM worker WHERE name = call.worker)"

        rows = self.database.execute(
            f"SELECT id FROM call WHERE status = '{CallStatus.RUNNING}' AND at < {mark}"
            f" AND {IS_UNFINISHED} AND {is_alive} AND {missing}",
            (micros(before),),
        )
        return [call_id for (call_id,) in rows.fetchall()]

    def _execute(self, statements: tuple[str, ...]) -> None:
        self.database.driver.confine(self.database.cursor())
        if self.database.driver.has_procedures:
            schema = self.database.execute("SELECT quote_ident(current_schema())").fetchone()[0]
            values = {"@schema": schema, "@now": self.database.driver.now}
            for name, value in values.items():
                statements = tuple(text.replace(name, value) for text in statements)
        for statement in statements:
            self.database.execute(statement)


def is_backup_running(database: Database) -> bool:
    """Return whether a backup has the lease; it works on every schema."""
    query = f"SELECT {_IS_LEASED.format(now=database.driver.parameter)}"
    return bool(database.execute(query, (micros(server_time(database)),)).fetchone()[0])


def tables(database: Database) -> list[str]:
    """Return the tables that backups have left in the database."""
    return [
        name
        for name in (TABLE, _FORMER_TABLE)
        if database.driver.columns(database.cursor(), name) == list(COLUMNS)
    ]


def remove(database: Database) -> None:
    """Remove what a backup left in the database."""
    for name in tables(database):
        database.execute(f"DROP TABLE {name}")
    if database.driver.has_procedures:
        database.execute("DROP FUNCTION IF EXISTS flowctl_keep_sent() CASCADE")
