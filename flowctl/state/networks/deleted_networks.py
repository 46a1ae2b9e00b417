"""Hides a deleted network's records and history from users of the next network of its name.

Nothing is deleted or moved. The rules of accounts and `network_scope.py` hide what is marked here
from accounts and tokens that are limited to networks.
"""

from datetime import datetime

from flowctl.model.addresses import name_in_prefix, queue_prefix
from flowctl.state.db.database import Database
from flowctl.state.db.fields import EPOCH
from flowctl.state.db.rows import insert, select, update
from flowctl.state.db.tables import DeletedNetworkRow
from flowctl.state.db.traffic_tables import CallRow, JournalRow
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.networks import name_changes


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
