"""Locks of joins, of held calls and of lists, until the end of the transaction.

SQLite has one writer, and needs no locks.
"""

from collections.abc import Iterable

from flowctl.state.db.database import Database


def lock_joins(database: Database, joins: Iterable[tuple[str, str]]) -> None:
    """Lock joins, each given by its socket and key."""
    _lock_in_order(database, joins)


def lock_held_calls(database: Database, networks: Iterable[str]) -> None:
    """Lock all held calls of these networks."""
    _lock_in_order(database, {("held", network) for network in networks})


def lock_list(database: Database, list_id: str) -> None:
    """Lock the values of a list with a key, as `flowctl_admit_list` does."""
    _lock_in_order(database, [("list", list_id)])


def _lock_in_order(database: Database, pairs: Iterable[tuple[str, str]]) -> None:
    """Take the locks in a fixed order, which prevents deadlocks."""
    names = sorted(f"{scope}\x1f{key}" for scope, key in pairs)
    if database.driver.lock and names:
        database.execute(
            "SELECT pg_advisory_xact_lock(hashtextextended(name, 0))"
            " FROM unnest(%s) WITH ORDINALITY AS names (name, n) ORDER BY n",
            (names,),
        )


def lock_socket_names(database: Database, *, is_changing: bool) -> None:
    """Keep a renaming of waiting values apart from arrivals, which do not wait for each other."""
    if database.driver.lock:
        function = "pg_advisory_xact_lock" if is_changing else "pg_advisory_xact_lock_shared"
        database.execute(f"SELECT {function}(hashtextextended('names of sockets', 0))")
