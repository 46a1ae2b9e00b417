"""Corrects stored transaction IDs after `pg_restore` into another Postgres server, whose IDs begin low again.

Events are ordered by the transaction that wrote them, and are shown when no earlier one can be running. So
those with an ID from the future would not be shown for a long time.
"""

from __future__ import annotations

from flowctl.state.db.database import Database

_STATEMENTS = (
    "UPDATE event SET written_by = pg_current_xact_id() WHERE written_by > pg_current_xact_id()",
    # The positions of readers of events.
    (
        "UPDATE counter SET value = pg_current_xact_id()::text::bigint"
        " WHERE right(name, 7) = '.writer' AND value > pg_current_xact_id()::text::bigint"
    ),
)


def correct(database: Database) -> None:
    """Replace IDs that this server has not given yet by that of the present transaction."""
    if database.driver.has_procedures:
        for statement in _STATEMENTS:
            database.execute(statement)
