"""The git commits of the versions of a network.

A version that is applied from files has their commit. Any other has the commit that was live
before, or that to which it returns.
"""

from itertools import pairwise
from typing import Any

from msgspec.structs import replace
from peewee import Select, fn

from flowctl.model.cluster.journal import KEEP_CODE, RELEASING, SAME_FILES, Entry
from flowctl.model.networks.commit import Checkout
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import JournalRow


def recent(database: Database, network: str, limit: int) -> list[Checkout]:
    """Return the checkouts that were applied to a network, newest first."""
    return _select(database, network, JournalRow.checkout.is_null(False), limit=limit)


def live(database: Database, network: str, *where: Any) -> Checkout | None:
    """Return the checkout of the latest version, or of a later apply that changed nothing."""
    return next(iter(_select(database, network, _counts(JournalRow), *where)), None)


def after_withdrawal(database: Database, network: str, version: int) -> Checkout | None:
    """Return the checkout that a version has replaced; as modified if there were edits since."""
    made = JournalRow.network == network, JournalRow.version == version
    rows = select(database, [JournalRow.id], *made, limit=1)
    checkout = live(database, network, JournalRow.id < rows[0][0]) if rows else None

    later = JournalRow.network == network, JournalRow.version > version
    actions = select(database, [JournalRow.action], *later)
    return checkout if all(action in KEEP_CODE for (action,) in actions) else _modified(checkout)


def of_new_version(database: Database, entry: Entry) -> Checkout | Select | None:
    """Return the checkout of the version that an entry is about to make, or a query for it."""
    if entry.checkout or entry.action in RELEASING:
        return entry.checkout
    if entry.undoes:
        return _of_reversal(database, entry)
    if any(change.kind == "network" and change.before is None for change in entry.differences):
        return None  # the present one belongs to a deleted network
    if entry.action in KEEP_CODE:
        return _latest("checkout", entry.network)
    return _modified(live(database, entry.network))


def _of_reversal(database: Database, entry: Entry) -> Checkout | None:
    """Return the checkout after an undo or a redo."""
    since = fn.COALESCE(_latest("id", entry.network, before=entry.undoes), 0)
    where = JournalRow.network == entry.network, _counts(JournalRow), JournalRow.id >= since
    fields = JournalRow.id, JournalRow.action, JournalRow.checkout
    rows = select(database, fields, *where, order=(JournalRow.id,))
    checkouts: dict[int, Checkout | None] = {id_: checkout for id_, _, checkout in rows}

    present = checkouts[max(checkouts)] if checkouts else None
    before = next((checkout for id_, checkout in checkouts.items() if id_ < entry.undoes), None)
    after = checkouts.get(entry.undoes)
    if before == after:  # as for `scale`
        return present

    start, end = (after, before) if entry.action == "undo" else (before, after)
    same_files = {start and start.commit}
    for (_, _, former), (_, action, later) in pairwise(rows):
        if action == SAME_FILES and former and not former.is_dirty and former.commit in same_files:
            same_files.add(later.commit)
    return end if (present and present.commit) in same_files else _modified(present)


def _modified(checkout: Checkout | None) -> Checkout | None:
    return checkout and replace(checkout, is_dirty=True)


def _counts(row: Any) -> Any:
    """Return the condition that a row is a version, or an apply that changed nothing."""
    return (row.version > 0) | row.checkout.is_null(False)


def _latest(column: str, network: str, before: int = 0) -> Select:
    """Return the query for a column of the latest row that counts."""
    row: Any = JournalRow.alias()
    query = row.select(getattr(row, column)).where(row.network == network, _counts(row))
    latest: Select = (query.where(row.id < before) if before else query).order_by(row.id.desc())
    return latest.limit(1)


def _select(database: Database, network: str, *where: Any, limit: int = 1) -> list[Any]:
    inside, order = JournalRow.network == network, (JournalRow.id.desc(),)
    rows = select(database, [JournalRow.checkout], inside, *where, order=order, limit=limit)
    return [checkout for (checkout,) in rows]
