"""Deletes objects together with everything that refers to them.

Rows with foreign keys are deleted by cascades of the database. This module handles the rest.
Waiting messages and the due times of schedules are never deleted here: they continue if their
socket returns.
"""

from collections.abc import Sequence
from typing import Any

from peewee import SQL, fn

from flowctl.model.addresses import QueueName, named_queue
from flowctl.model.calls.held_calls import UNTIL_DECIDED
from flowctl.model.calls.messages import REMOVED, Failure
from flowctl.model.states import ALIVE, CallStatus, Desired
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import count, delete, exactly, record, select, update, write_stamp
from flowctl.state.db.tables import (
    AgentRow,
    DeploymentRow,
    PlugRow,
    ProcessorRow,
    SocketRow,
)
from flowctl.state.db.traffic_tables import (
    WAITS_UNSTARTED,
    CallRow,
    GatheringRow,
    HeldCallRow,
    SlotRow,
)
from flowctl.state.networks.call_ends import record_cancelled, record_reopened
from flowctl.state.networks.locks import remove_lock
from flowctl.state.networks.queue_traits import keep_hidden

_NO_SOCKET = Failure(type=REMOVED, message="its socket was removed")
IS_LEFT = (
    "EXISTS (SELECT 1 FROM call WHERE call.id = call_id AND call.worker = '' "
    "AND call.started_at IS NULL"
    f" AND call.status || '' IN ('{CallStatus.CANCELLED}', '{CallStatus.QUEUED}'))"
)
"""The SQL condition that a row of `slot` was unused when its socket was removed.

`end_waits` has cancelled its call and emptied `worker`. The call is `queued` while a user moves the
value to another queue.
"""


def end_waits(database: Database, socket: QueueName) -> None:
    """End the calls that wait in a removed socket's join or approval, like those in its queue."""
    for ids in (_value_ids(socket), _approval_ids(socket)):
        where = [SQL(WAITS_UNSTARTED), CallRow.id.in_(ids)]
        record_cancelled(database, where, _NO_SOCKET, worker="")


def reopen_waits(database: Database, socket: QueueName) -> None:
    """Let the calls wait again that `end_waits` has ended.

    The values of a gather wait again only when its plug returns.
    """
    # Most new sockets have no such rows, and the SQL below takes long to generate.
    if not any(
        select(database, [row.socket], row.socket == socket, limit=1)
        for row in (SlotRow, HeldCallRow)
    ):
        return
    is_counted = (GatheringRow.socket == SlotRow.socket) & (GatheringRow.key == SlotRow.key)
    is_gathered = fn.EXISTS(GatheringRow.select(SQL("1")).where(is_counted))
    left = _value_ids(socket).where(SQL(IS_LEFT), ~is_gathered)
    for ids in (left, _approval_ids(socket)):
        where = [CallRow.id.in_(ids), CallRow.status != CallStatus.WAITING]
        record_reopened(database, where, CallStatus.WAITING)


def reopen_left_values(database: Database, ids: Any) -> None:
    """Let calls with values in joins of removed sockets wait again, so they can be cancelled."""
    left = select(database, [SlotRow.call_id], SlotRow.call_id.in_(ids), SQL(IS_LEFT))
    for chunk in chunks([call_id for (call_id,) in left]):
        record_reopened(database, [CallRow.id.in_(chunk)], CallStatus.WAITING)


def forget_used_values(database: Database, is_chosen: Any) -> None:
    """Delete what `latest` joins of removed sockets have kept for further calls."""
    is_waiting = CallRow.id == SlotRow.call_id, SQL(WAITS_UNSTARTED)
    has_waiting_call = fn.EXISTS(CallRow.select(SQL("1")).where(*is_waiting))
    delete(database, SlotRow, is_chosen, SQL(f"NOT {IS_LEFT}"), ~has_waiting_call)


def _approval_ids(socket: QueueName) -> Any:
    row = HeldCallRow
    return row.select(row.call_id).where(row.socket == socket, row.reason.in_(UNTIL_DECIDED))


def _value_ids(socket: QueueName) -> Any:
    return SlotRow.select(SlotRow.call_id).where(SlotRow.socket == socket)


def detach_held_calls(database: Database, queues: Sequence[QueueName]) -> None:
    """Let held calls whose plug was removed belong to the queue of the socket that they reached."""
    row = HeldCallRow
    has_socket = row.socket.in_(SocketRow.select(SocketRow.queue))
    has_no_plug = row.queue.not_in(PlugRow.select(PlugRow.queue))
    for chunk in chunks(queues):
        where = [row.queue.in_(chunk), SQL("reason <> 'ended'"), has_socket, has_no_plug]
        update(database, row, where, queue=row.socket)


def retire(database: Database, *where: Any) -> None:
    """Request that agents end these deployments; those of dead agents are deleted at once."""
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
    keep_hidden(database, *inside)
    if not delete(database, ProcessorRow, *where):
        return False

    for name in names:
        end_waits(database, named_queue(network, name))
    remove_lock(database, network, processor)
    record(database, "processor", processor, "removed", network=network)
    return True
