"""Stored values: their rows, their content if the database stores it, and what refers to them.

A large value is kept in a value store, and messages have only a reference to it. Its row is written
first (`begin`), and `is_complete` after its content. `unused_since` is null while it is in use,
else the time since which searches have found no reference (`services/values/collection.py`).
`EPOCH` there means that it was given up: its content is to be deleted, and no reference revives it.

`networks` has the IDs of the networks whose accounts may read it, each followed by a space, and
`@NAME ` for the caller that stored it, an account that may only call some sockets.
"""

import re
from base64 import b64decode, b64encode
from collections.abc import Collection, Iterator, Sequence
from datetime import datetime
from pathlib import Path

from msgspec import structs
from peewee import SQL, fn

from flowctl.model.cluster.stored_values import (
    CHUNK,
    DATABASE,
    StoredValue,
    StoreSetting,
    StoreUsage,
)
from flowctl.portable.formats.references import MARK, ids_in
from flowctl.state.accounts.accounts import Accounts
from flowctl.state.db.bulk_sql import chunks, delete_keys, look_up
from flowctl.state.db.database import (
    Repository,
    idempotent_writing,
    reading,
    snapshot,
    telemetry_writing,
    writing,
)
from flowctl.state.db.fields import EPOCH
from flowctl.state.db.rows import (
    bump_revision,
    count,
    delete,
    insert,
    load,
    select,
    server_time,
    update,
)
from flowctl.state.db.tables import NetworkRow
from flowctl.state.db.traffic_tables import LeaseRow
from flowctl.state.db.value_tables import StoredValueRow, ValueChunkRow, ValueStoreRow, contains
lazy from flowctl.state.db import catalogue

_IN_BASE64 = [b64encode(MARK[skip:][: (len(MARK) - skip) // 3 * 3]).decode() for skip in range(3)]
"""A stored message has its body as base64; with a reference, that contains one of these texts."""
_BODY = re.compile(rb'"body":"([A-Za-z0-9+/]+)')


class StoredValues(Repository):
    """Stored values and their stores."""

    @property
    def home(self) -> Path:
        """The folder of the store `home`, beside the SQLite file."""
        return Path(self.database.driver.location).with_name("values")

    @reading
    def settings(self) -> list[StoreSetting]:
        """Return the configured stores, the current one first."""
        return load(self.database, StoreSetting, ValueStoreRow, order=[ValueStoreRow.set_at.desc()])

    @writing
    def configure(self, setting: StoreSetting) -> None:
        """Make a store the current one, and wake the workers that keep apps from it."""
        bump_revision(self.database)
        delete(self.database, ValueStoreRow, ValueStoreRow.url == setting.url)
        insert(self.database, ValueStoreRow, [structs.asdict(setting)])

    @reading
    def usage(self) -> list[StoreUsage]:
        """Return the number and size of the values in each store that has any."""
        row = StoredValueRow
        query = row.select(row.store, fn.COUNT(SQL("*")), fn.SUM(row.size)).group_by(row.store)
        return [
            StoreUsage(store=store, values=values, size=int(size))
            for store, values, size in sorted(self.database.rows(query))
        ]

    @reading
    def find(self, ids: Sequence[str]) -> dict[str, StoredValue]:
        """Return those of these values that exist."""
        return {
            value.id: value
            for chunk in chunks(ids)
            for value in self._load(StoredValueRow.id.in_(chunk))
        }

    @reading
    def list_values(self) -> list[StoredValue]:
        """Return all values."""
        return self._load()

    def _load(self, *where: object) -> list[StoredValue]:
        return load(self.database, StoredValue, StoredValueRow, *where, order=[StoredValueRow.id])

    @idempotent_writing
    def begin(self, value: StoredValue, network: str) -> None:
        """Record a value before its content is written; this replaces an incomplete one."""
        self.discard(value.id)
        self._insert_row(value, network)

    def _insert_row(self, value: StoredValue, network: str) -> None:
        account = Accounts(self.database).current()
        # A caller does not see all values of its network.
        caller = f"@{account.name} " if account and account.sockets else ""
        row = structs.asdict(value) | {"networks": self._network_id(network) + caller}
        insert(self.database, StoredValueRow, [row])

    @writing
    def add(self, value_id: str, content: bytes, network: str) -> None:
        """Store a new value in the database, all in one transaction."""
        self._insert_row(StoredValue(id=value_id, store=DATABASE, size=len(content)), network)
        for position, start in enumerate(range(0, len(content), CHUNK)):
            self._insert_chunk(value_id, position, content[start : start + CHUNK])
        # Only now: accounts cannot add chunks to a complete value.
        update(self.database, StoredValueRow, [StoredValueRow.id == value_id], is_complete=True)

    @idempotent_writing
    def complete(self, value: StoredValue) -> bool:
        """Record that a value's content is written; False if a collection or crash removed some."""
        parts = count(self.database, ValueChunkRow, ValueChunkRow.value_id == value.id)
        if value.store == DATABASE and parts * CHUNK < value.size:
            return False
        is_kept = StoredValueRow.unused_since.is_null() | (StoredValueRow.unused_since > EPOCH)
        where = [StoredValueRow.id == value.id, is_kept]
        update(self.database, StoredValueRow, where, is_complete=True, unused_since=None)
        return bool(count(self.database, StoredValueRow, *where))

    @idempotent_writing
    def discard(self, value_id: str) -> None:
        """Delete an incomplete value with its chunks."""
        is_incomplete = StoredValueRow.id == value_id, ~StoredValueRow.is_complete
        if count(self.database, StoredValueRow, *is_incomplete):
            delete_keys(self.database, "value_chunk", "value_id", [value_id])
            delete(self.database, StoredValueRow, *is_incomplete)

    @idempotent_writing
    def share(self, ids: Sequence[str], network: str) -> None:
        """Let the accounts of a network read values that have reached it."""
        network_id = self._network_id(network)
        networks = StoredValueRow.networks
        for chunk in chunks(ids):
            where = [StoredValueRow.id.in_(chunk), ~networks.contains(network_id)]
            self.database.change(
                StoredValueRow.update(networks=networks.concat(network_id)).where(*where)
            )

    def _network_id(self, name: str) -> str:
        rows = select(self.database, [NetworkRow.id], NetworkRow.name == name)
        return f"{rows[0][0]} " if rows else ""

    @telemetry_writing
    def add_chunk(self, value_id: str, position: int, content: bytes) -> None:
        """Write a part of the content of a value; `complete` makes all parts durable at once."""
        self._insert_chunk(value_id, position, content)

    def _insert_chunk(self, value_id: str, position: int, content: bytes) -> None:
        marks = ", ".join([self.database.driver.parameter] * 3)
        sql = f"INSERT INTO value_chunk VALUES ({marks}) ON CONFLICT DO NOTHING"
        self.database.execute(sql, (value_id, position, content))

    @reading
    def chunk(self, value_id: str, position: int) -> bytes:
        """Return a part of the content of a value; empty after the last one."""
        where = ValueChunkRow.value_id == value_id, ValueChunkRow.position == position
        rows = select(self.database, [ValueChunkRow.content], *where)
        return rows[0][0] if rows else b""

    @idempotent_writing
    def delete_chunks(self, value_id: str, below: int) -> None:
        """Delete the first parts of the content of a value."""
        where = ValueChunkRow.value_id == value_id, ValueChunkRow.position < below
        delete(self.database, ValueChunkRow, *where)

    @idempotent_writing
    def mark_used(self, ids: Collection[str]) -> None:
        """Record that something refers to these values."""
        for chunk in chunks(sorted(ids)):
            where = [StoredValueRow.id.in_(chunk), StoredValueRow.unused_since > EPOCH]
            update(self.database, StoredValueRow, where, unused_since=None)

    @idempotent_writing
    def mark_unused(self, ids: Collection[str], now: datetime) -> None:
        """Record that no reference to these values was found; an earlier time stays."""
        for chunk in chunks(sorted(ids)):
            where = [StoredValueRow.id.in_(chunk), StoredValueRow.unused_since.is_null()]
            update(self.database, StoredValueRow, where, unused_since=now)

    @idempotent_writing
    def expire(self, ids: Collection[str], before: datetime) -> None:
        """Give up those of these values that are unused since `before`; this cannot be undone."""
        for chunk in chunks(sorted(ids)):
            where = [StoredValueRow.id.in_(chunk), StoredValueRow.unused_since <= before]
            update(self.database, StoredValueRow, where, is_complete=False, unused_since=EPOCH)

    @reading
    def expired(self) -> list[StoredValue]:
        """Return the values that were given up, and whose content is still to be deleted."""
        return self._load(StoredValueRow.unused_since == EPOCH)

    @reading
    def is_backup_running(self) -> bool:
        """Return whether a backup is being made."""
        is_valid = LeaseRow.expires_at > server_time(self.database)
        return bool(count(self.database, LeaseRow, LeaseRow.name == "backup", is_valid))

    @snapshot
    def referenced(self) -> set[str]:
        """Return the IDs in all payloads of the database.

        The catalogue declares them, so a new table needs no code here.
        """
        value_ids: set[str] = set()
        for table, declared in catalogue.TABLES.items():
            payloads = declared.payloads
            if payloads.indexed:
                value_ids.update(self._ids(table, payloads.indexed, [MARK.decode()]))
            elif declared.table is not ValueChunkRow:  # the values themselves
                for column in payloads.columns:
                    value_ids.update(self._ids(table, column, [MARK.decode(), *_IN_BASE64]))
        return value_ids

    def _ids(self, table: str, column: str, signs: Sequence[str]) -> Iterator[str]:
        driver = self.database.driver
        where = " OR ".join(contains(driver, column, sign) for sign in signs)
        query = f'SELECT {column} FROM "{table}" WHERE {where}'
        for page in driver.pages(self.database.cursor(), query, 200):
            for (payload,) in page:
                text = payload.encode() if isinstance(payload, str) else bytes(payload)
                yield from ids_in(text)
                for body in _BODY.findall(text):
                    if len(body) % 4 != 1:  # else it is no base64, but a user's text
                        yield from ids_in(b64decode(body + b"=="))

    @reading
    def results_with_references(self, ids: Sequence[str]) -> dict[str, bytes]:
        """Return the results of these calls that contain references, by their call."""
        refers = contains(self.database.driver, "body")
        sql = f"SELECT call_id, body FROM result WHERE call_id = {{0}} AND {refers}"
        rows = look_up(self.database, sql, [(id_,) for id_ in ids])
        return {name: bytes(body) for name, body in rows}
