"""Accounts whose login roles a restoration has created, and which therefore have no password.

Only superusers can see whether a role has a password, so the change log records it.
"""

from flowctl.model.cluster.journal import Entry
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import JournalRow
from flowctl.state.networks.journal import Journal

_RESET = "reset"
_WITH_PASSWORD = ("add", "passwd")
_PREFIX = "user/"


def existing_roles(database: Database) -> list[int]:
    """Return the IDs of all roles of the server."""
    if not database.driver.has_accounts:
        return []
    return [oid for (oid,) in database.execute("SELECT oid FROM pg_roles").fetchall()]


def record_new(database: Database, before: list[int]) -> None:
    """Record the accounts whose roles were created since `existing_roles` returned these."""
    if not database.driver.has_accounts:
        return

    query = (
        "SELECT name, session_user FROM account JOIN pg_roles ON rolname = name"
        " WHERE oid <> ALL (%s::oid[]) ORDER BY name"
    )
    if created := database.execute(query, (before,)).fetchall():
        entry = Entry(
            at=database.clock.now(),
            who=created[0][1],
            interface="cli",
            command="flowctl recover",
            action=_RESET,
            objects=tuple(f"{_PREFIX}{name}" for name, _ in created),
            result="accounts restored without their passwords",
        )
        Journal(database).add(entry)


def without_password(database: Database) -> set[str]:
    """Return the recorded accounts whose password was not set afterwards."""
    names: set[str] = set()
    relevant = JournalRow.action.in_([_RESET, *_WITH_PASSWORD]), JournalRow.network == ""
    fields = [JournalRow.action, JournalRow.objects]
    for action, objects in select(database, fields, *relevant, order=[JournalRow.id]):
        named = {name.removeprefix(_PREFIX) for name in objects if name.startswith(_PREFIX)}
        if action == _RESET:
            names |= named
        else:
            names -= named
    return names
