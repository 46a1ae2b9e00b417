"""The earliest due time of each kind of work that waits in the database for the scheduler.

One statement reads the first entry of an index for each kind. Code that adds a timer, a deadline, a
timeout or a decision calls `Database.announce_due`. The other kinds are due so late that the
scheduler finds them in time without that.
"""

from collections.abc import Collection
from math import inf

from flowctl.model.addresses import QueueName
from flowctl.model.cluster.agenda import Agenda
from flowctl.state.calls.event_matching import RESERVED
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.fields import micros

_FIRST = (
    "SELECT due_at FROM timer WHERE in_trash = 0 ORDER BY due_at",
    "SELECT due_at FROM canvas_node WHERE due_at IS NOT NULL ORDER BY due_at",
    "SELECT created_at FROM outbox ORDER BY created_at",
    "SELECT expires_at FROM call_owner WHERE queue <> '' ORDER BY expires_at",
    "SELECT check_at FROM schedule WHERE check_at IS NOT NULL ORDER BY check_at",
    "SELECT 1 FROM decision WHERE is_released = 0 ORDER BY call_id",
    f"SELECT 1 FROM decision WHERE is_released = {RESERVED} ORDER BY comment",
)
_COLUMNS = ", ".join(f"({query} LIMIT 1)" for query in _FIRST)
_FIRST_TIMEOUT = (
    "SELECT due_at FROM held_call WHERE socket = {0} AND due_at IS NOT NULL"
    " AND reason || '' IN ('approval', 'event', 'kept') ORDER BY due_at LIMIT 1"
)


class Agendas(Repository):
    """Reads the agenda."""

    @reading
    def read(self, holding: Collection[QueueName] = ()) -> Agenda:
        """Return the present agenda, with the timeouts at the sockets `holding`."""
        database = self.database
        statement = f"SELECT {database.driver.now or 'NULL'}, {_COLUMNS}"
        server_now, *times, new, reserved = database.execute(statement).fetchone()
        timeouts = look_up(database, _FIRST_TIMEOUT, [(socket,) for socket in holding])
        times.append(min((due_at for (due_at,) in timeouts), default=None))

        now = server_now or micros(database.clock.now())
        left = [inf if time is None else (time - now) / 1e6 for time in times]
        return Agenda._make([*left, bool(new or reserved)])
