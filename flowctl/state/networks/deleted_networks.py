"""Separates a deleted network from the next network of its name.

The new network gets other key scopes, and another ID, by which hosts name its files. Only a network
that returns, by an undo or a restore, gets both back.

No record is deleted or moved. The rules of accounts and `network_scope.py` hide the records, the
history and the trash that are marked here from accounts and tokens that are limited to networks.
"""

from datetime import datetime

from flowctl.model.addresses import name_in_prefix, queue_prefix
from flowctl.state.db.database import Database
from flowctl.state.db.fields import EPOCH
from flowctl.state.db.rows import count, insert, select, update
from flowctl.state.db.tables import DeletedNetworkRow, NetworkRow, SocketIdentityRow
from flowctl.state.db.traffic_tables import CallRow, JournalRow
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.networks import name_changes


def is_name_of_deleted(database: Database, name: str) -> bool:
    """Return whether the last network of a name was deleted, however long ago."""
    return bool(
        count(database, SocketIdentityRow, SocketIdentityRow.network == name)
        and not count(database, NetworkRow, NetworkRow.name == name)
        and name_changes.history(database).present(queue_prefix(name)) == queue_prefix(name)
    )


def keep_id(database: Database, name: str) -> None:
    """Store the ID of a network that is about to be deleted."""
    scope = name_changes.history(database).key_scope(queue_prefix(name))
    row = SocketIdentityRow
    for id_, at in select(
        database, [NetworkRow.id, NetworkRow.created_at], NetworkRow.name == name
    ):
        if not count(database, row, row.id == id_):  # else it was deleted before
            insert(database, row, [{"id": id_, "network": name, "key_scope": scope, "at": at}])


def return_id(database: Database, name: str) -> None:
    """Give a network that has just returned, and has its key scopes, its former ID."""
    scope = name_changes.history(database).key_scope(queue_prefix(name))
    row = SocketIdentityRow
    where = row.network == name, row.key_scope == scope
    for (id_,) in select(database, [row.id], *where, order=[row.at.desc()], limit=1):
        update(database, NetworkRow, [NetworkRow.name == name], id=id_)


def has_records(database: Database, name: str) -> bool:
    """Return whether a deleted network has left records under a name that no network has."""
    if name_changes.history(database).present(queue_prefix(name)) != queue_prefix(name):
        return False  # its network was renamed, and the history of names keeps their records apart
    tables = (JournalRow, CallRow)
    return any(select(database, [table.id], table.network == name, limit=1) for table in tables)


def close_records(database: Database, name: str) -> bool:
    """Mark the records before another network gets the name, and return whether there are any.

    A user who is limited to this name continues the deleted network instead.
    """
    if not has_records(database, name):
        return False
    if database is not database.unlimited or Accounts(database).limits():
        return False
    now = database.clock.now()
    periods = (
        {
            "name": name_in_prefix(span.name),
            "since": span.since or EPOCH,
            "until": span.until or now,
        }
        for span in name_changes.history(database).spans(queue_prefix(name))
    )
    insert(database, DeletedNetworkRow, periods)
    update(database, JournalRow, [JournalRow.network == name], is_of_deleted=True)
    return True


def name_taken_at(database: Database, name: str) -> datetime | None:
    """Return when a network got its name from a deleted or renamed one; None if it did not."""
    ends = select(database, [DeletedNetworkRow.until], DeletedNetworkRow.name == name)
    changes = name_changes.history(database).changes
    taken = (change.at for change in changes if change.old == queue_prefix(name) and not change.new)
    return max([*(until for (until,) in ends), *taken], default=None)
