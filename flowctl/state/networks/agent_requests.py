"""The requested status of agents, and the status that follows from it.

An agent reports `running`, or `draining` while it shuts down. Whether it accepts work is decided
here, in the transaction of the request, so the status never lags behind it.
"""

from typing import Any

from peewee import SQL

from flowctl.model.states import AgentStatus, Desired
from flowctl.state.db.database import Database
from flowctl.state.db.rows import record, select, update, write_stamp
from flowctl.state.db.tables import AgentRow

_SERVING = SQL(
    f"CASE WHEN requested_status = '{Desired.PAUSED}'"
    f" THEN '{AgentStatus.DRAINING}' ELSE '{AgentStatus.RUNNING}' END"
)


def request(database: Database, name: str, desired: Desired, *, move: bool = False) -> None:
    """Write the requested status of an agent, and the status that follows from it."""
    where = [AgentRow.name == name]
    for before, status in select(database, [AgentRow.requested_status, AgentRow.status], *where):
        follows = status_after(status, before, desired)
        values = {"requested_status": desired, "moves_work": move, "status": follows}
        update(database, AgentRow, where, **values, **write_stamp(database))
        if follows is not status:
            record(database, "agent", name, "status", f"{status} -> {follows}")


def status_to_store(status: AgentStatus) -> Any:
    """Return the value to store for an agent that reports this status."""
    return _SERVING if status is AgentStatus.RUNNING else status


def status_after(status: AgentStatus, before: Desired, desired: Desired) -> AgentStatus:
    """Return the status of an agent when its request changes from `before` to `desired`."""
    if desired is Desired.PAUSED and status is AgentStatus.RUNNING:
        return AgentStatus.DRAINING
    # An agent that drains without being paused is shutting down, and continues.
    if desired is Desired.RUNNING and (status, before) == (AgentStatus.DRAINING, Desired.PAUSED):
        return AgentStatus.RUNNING
    return status
