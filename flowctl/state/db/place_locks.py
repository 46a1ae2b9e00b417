"""Locks of joins and of held calls, until the end of the transaction.

Held calls wait in the database for a limit, their turn or a decision (`calls/held_calls.py`).
SQLite has one writer, and needs no locks.
"""

from __future__ import annotations

from collections.abc import Iterable

from flowctl.state.db.database import Database

HELD = "held"
"""With a network, the place of all its held calls."""


def lock_places(database: Database, places: Iterable[tuple[str, str]]) -> None:
    """Lock joins (socket and key) in a fixed order, which prevents deadlocks."""
    names = sorted(f"{socket}\x1f{key}" for socket, key in places)
    if database.driver.lock and names:
        database.execute(
            "SELECT pg_advisory_xact_lock(hashtextextended(place, 0))"
            " FROM unnest(%s) WITH ORDINALITY AS places (place, n) ORDER BY n",
            (names,),
        )


def lock_socket_names(database: Database, *, is_changing: bool) -> None:
    """Keep a renaming of waiting values apart from arrivals, which do not wait for each other."""
    if database.driver.lock:
        function = "pg_advisory_xact_lock" if is_changing else "pg_advisory_xact_lock_shared"
        database.execute(f"SELECT {function}(hashtextextended('names of sockets', 0))")
