"""Counts the work of a database, which unlike its time does not depend on the machine."""

from collections.abc import Callable

from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store

_READ_SO_FAR = """SELECT SUM(pg_stat_get_xact_tuples_returned(oid))
FROM pg_class WHERE relnamespace = current_schema()::regnamespace"""


def work_of(store: Store, act: Callable[[], object]) -> int:
    """Return the steps of SQLite's virtual machine, or the rows and entries that Postgres reads.

    `act` runs in one transaction. Postgres analyzes the calls and events before it.
    """
    database = store._database
    steps = 0

    def count_step() -> None:
        nonlocal steps
        steps += 1

    def on_sqlite() -> int:
        connection = database.cursor().connection
        connection.set_progress_handler(count_step, 1)
        act()
        connection.set_progress_handler(None, 0)
        return steps

    def on_postgres() -> int:
        database.execute("ANALYZE call, event")
        before = database.execute(_READ_SO_FAR).fetchone()[0]
        act()
        return int(database.execute(_READ_SO_FAR).fetchone()[0] - before)

    return database.run(on_postgres if database.driver.shared else on_sqlite, Mode.WRITE)
