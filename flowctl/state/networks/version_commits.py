"""The git commits of the versions of a network.

A version that is applied from files has their commit. Any other has the commit that was live
before, or that to which it returns.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from flowctl.model.cluster.journal import KEEP_CODE, Entry
from flowctl.model.networks.commit import Checkout
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import JournalRow

_HAS_OWN = ("apply", "restore", "withdraw")


def recent(database: Database, network: str, limit: int) -> list[Checkout]:
    """Return the checkouts that were applied to a network, newest first."""
    return _select(database, network, JournalRow.checkout.is_null(False), limit=limit)


def live(database: Database, network: str, *where: Any) -> Checkout | None:
    """Return the checkout of the latest version, or of a later apply that changed nothing."""
    counts = (JournalRow.version > 0) | JournalRow.checkout.is_null(False)
    return next(iter(_select(database, network, counts, *where)), None)


def before_version(database: Database, network: str, version: int) -> Checkout | None:
    """Return the checkout that a version has replaced."""
    made = JournalRow.network == network, JournalRow.version == version
    rows = select(database, [JournalRow.id], *made, limit=1)
    return live(database, network, JournalRow.id < rows[0][0]) if rows else None


def of_new_version(database: Database, entry: Entry) -> Checkout | None:
    """Return the checkout of the version that an entry is about to make."""
    if entry.checkout or entry.action in _HAS_OWN:
        return entry.checkout
    present = live(database, entry.network)
    if entry.undoes:
        before = live(database, entry.network, JournalRow.id < entry.undoes)
        after = live(database, entry.network, JournalRow.id == entry.undoes)
        start, end = (after, before) if entry.action == "undo" else (before, after)
        if (start and start.commit) == (present and present.commit):
            return end
    elif any(change.kind == "network" and change.before is None for change in entry.differences):
        return None  # the present one belongs to a deleted network
    return present if entry.action in KEEP_CODE else present and replace(present, is_dirty=True)


def _select(database: Database, network: str, *where: Any, limit: int = 1) -> list[Any]:
    inside, order = JournalRow.network == network, (JournalRow.id.desc(),)
    rows = select(database, [JournalRow.checkout], inside, *where, order=order, limit=limit)
    return [checkout for (checkout,) in rows]
