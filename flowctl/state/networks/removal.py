"""Deletes objects together with everything that refers to them.

Rows with foreign keys are deleted by cascades of the database. This module handles the rest: values
in joins, due times, and messages and claims of deleted queues.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from peewee import SQL

from flowctl.model.calls.messages import PURGED, REMOVED, Failure
from flowctl.model.states import ALIVE, CallStatus, Desired
from flowctl.state.db.database import Database
from flowctl.state.db.rows import count, delete, exactly, record, select, update, write_stamp
from flowctl.state.db.tables import (
    AgentRow,
    AgentSpecRow,
    DeploymentRow,
    NetworkRow,
    PlugRow,
    ProcessorRow,
    SocketRow,
    TaskRow,
    WorkerRow,
    table_name,
)
from flowctl.state.db.traffic_tables import (
    IS_UNRUN,
    CallOwnerRow,
    CallRow,
    EventRow,
    FireRow,
    FiringRow,
    GatheringRow,
    HeldCallRow,
    OutboxRow,
    ResultRow,
    RunTagRow,
    SlotRow,
    StreamValueRow,
    TaskEntryRow,
)
from flowctl.state.networks.locks import remove_lock

_NO_SOCKET = Failure(type=REMOVED, message="its socket was removed")
_IN_NETWORK: tuple[Any, ...] = (
    ProcessorRow,
    TaskRow,
    SocketRow,
    PlugRow,
    AgentSpecRow,
    DeploymentRow,
    WorkerRow,
)


def forget_sockets(database: Database, network: str, names: Iterable[str]) -> None:
    """Cancel the calls that wait at these sockets, and delete their values and due times."""
    for name in names:
        full = f"{network}.{name}"
        update(
            database,
            CallRow,
            [
                CallRow.status == CallStatus.WAITING,
                CallRow.id.in_(SlotRow.select(SlotRow.call_id).where(SlotRow.socket == full)),
            ],
            status=CallStatus.CANCELLED,
            finished_at=database.clock.now(),
            failure=_NO_SOCKET,
            error=f"{_NO_SOCKET.type}: {_NO_SOCKET.message}",
        )
        for table in (SlotRow, GatheringRow, FiringRow, FireRow):
            delete(database, table, table.socket == full)


def retire(database: Database, *where: Any) -> None:
    """Retire deployments: their hosts finish them; on a dead host the claim is released at once."""
    alive = AgentRow.select(AgentRow.name).where(AgentRow.status.in_(sorted(ALIVE)))
    delete(database, DeploymentRow, *where, DeploymentRow.agent.not_in(alive))
    update(
        database,
        DeploymentRow,
        [*where, DeploymentRow.requested_status != Desired.REMOVED],
        requested_status=Desired.REMOVED,
        pinned=False,
        **write_stamp(database),
    )


def remove_if_idle(database: Database, network: str, processor: str) -> bool:
    """Delete a processor that is to be removed and has no deployments; return whether it was."""
    deployments = exactly(DeploymentRow, network=network, processor=processor)
    if count(database, DeploymentRow, *deployments):
        return False
    inside = exactly(SocketRow, network=network, processor=processor)
    names = [name for (name,) in select(database, [SocketRow.name], *inside)]
    where = exactly(ProcessorRow, network=network, name=processor)
    where.append(ProcessorRow.requested_status == Desired.REMOVED)
    if not delete(database, ProcessorRow, *where):
        return False
    forget_sockets(database, network, names)
    remove_lock(database, network, processor)
    record(database, "processor", processor, "removed", network=network)
    return True


def delete_network(database: Database, name: str, *, purge: bool) -> dict[str, int]:
    """Delete a network with all its objects and return the number of rows by table."""
    counts = {
        table_name(table): count(database, table, table.network == name) for table in _IN_NETWORK
    }
    sockets = select(database, [SocketRow.name], SocketRow.network == name)
    forget_sockets(database, name, [socket for (socket,) in sockets])
    counts["outbox"] = delete(database, OutboxRow, _inside(OutboxRow.queue, name))
    delete(database, HeldCallRow, _inside(HeldCallRow.socket, name))
    claims = [_inside(CallOwnerRow.queue, name)]
    counts["claim"] = update(database, CallOwnerRow, claims, queue="", message=None)
    if purge:
        counts |= _purge(database, name)
    counts["network"] = delete(database, NetworkRow, NetworkRow.name == name)
    return counts


def _purge(database: Database, network: str) -> dict[str, int]:
    calls = CallRow.select(CallRow.id).where(CallRow.network == network)
    results = delete(database, ResultRow, ResultRow.call_id.in_(calls))
    delete(database, StreamValueRow, StreamValueRow.call_id.in_(calls))
    delete(database, TaskEntryRow, TaskEntryRow.network == network)
    delete(database, RunTagRow, RunTagRow.network == network)
    events = delete(database, EventRow, EventRow.network == network)
    # The calls of purged messages have just ended, and whoever waits for them reads these records.
    is_purged = SQL(IS_UNRUN) & CallRow.error.startswith(f"{PURGED}:")
    gone = delete(database, CallRow, CallRow.network == network, ~is_purged)
    return {"call": gone, "result": results, "event": events}


def _inside(column: Any, network: str) -> Any:
    """Return the condition that a queue belongs to a network (`.` is followed by `/`)."""
    return (column >= f"{network}.") & (column < f"{network}/")
