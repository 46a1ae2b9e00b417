"""Keeps retention from deleting what dead letters need while they move from the broker into rows.

A scheduler of 0.9.0 cannot see parked messages, so it would delete their records and large values.
The migration therefore gives it retention times that never end, and moves the real ones to rows
that it does not know. A further row says that the broker may still have dead letters of 0.9.0.

All these rows are in the table `retention`; a database that 0.9.0 has never used has none of them.
"""

from typing import Any

from peewee import SQL, fn

from flowctl.model.cluster.retention import DAY, VALUES
from flowctl.state.db.database import Database
from flowctl.state.db.rows import count, insert, update
from flowctl.state.db.traffic_tables import RetentionRow

FIRST_SCHEMA = 66
"""The first schema with parked messages."""
AUTHOR = "the upgrade from 0.9.0"
"""The `who` of the rows that are no retention times of this release."""
SUFFIX = " since 0.10.0"
"""Follows the kind in the row that has its real retention time."""

_KINDS = ("calls", VALUES)
_FOR_EVER = 40 * 365 * DAY
_UNPARKED = "unparked dead letters"


def begin(database: Database) -> None:
    """Write the rows, in the transaction of the migration."""
    for kind in _KINDS:
        update(database, RetentionRow, [RetentionRow.kind == kind], kind=kind + SUFFIX)

    rows = [{"kind": kind, "seconds": _FOR_EVER, "who": AUTHOR} for kind in (*_KINDS, _UNPARKED)]
    insert(database, RetentionRow, rows)


def row_of(database: Database, kind: str) -> str:
    """Return the name of the row that has the real retention time of a kind."""
    is_moved = count(database, RetentionRow, RetentionRow.kind == kind, RetentionRow.who == AUTHOR)
    return kind + SUFFIX if is_moved else kind


def has_unparked_letters() -> Any:
    """Return the condition that the broker may still have dead letters of 0.9.0."""
    return fn.EXISTS(RetentionRow.select(SQL("1")).where(*_is_unparked()))


def end_unparked_letters(database: Database) -> None:
    """Record that it has none; a scheduler may not delete the row."""
    update(database, RetentionRow, _is_unparked(), seconds=0)


def _is_unparked() -> list[Any]:
    return [RetentionRow.kind == _UNPARKED, RetentionRow.seconds > 0]
