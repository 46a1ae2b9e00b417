"""Deletes a network, and with a purge its records, also those under its former names."""

from __future__ import annotations

from typing import Any

from peewee import SQL, fn

from flowctl.model.calls.messages import PURGED
from flowctl.state.db.database import Database
from flowctl.state.db.rows import count, delete, select
from flowctl.state.db.tables import (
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
    CallRow,
    EventRow,
    FireRow,
    FiringRow,
    GatheringRow,
    HeldCallRow,
    ResultRow,
    RunTagRow,
    SlotRow,
    StreamValueRow,
    TaskEntryRow,
    TimerRow,
)
from flowctl.state.networks import name_changes
from flowctl.state.networks.removal import IS_LEFT, end_waits

_IN_NETWORK: tuple[Any, ...] = (
    ProcessorRow,
    TaskRow,
    SocketRow,
    PlugRow,
    AgentSpecRow,
    DeploymentRow,
    WorkerRow,
)


def delete_network(database: Database, name: str, *, purge: bool) -> dict[str, int]:
    """Delete a network with all its objects and return the number of rows by table."""
    counts = {
        table_name(table): count(database, table, table.network == name) for table in _IN_NETWORK
    }
    for (socket,) in select(database, [SocketRow.queue], SocketRow.network == name):
        end_waits(database, socket)
    if purge:
        counts |= _purge(database, name)
    counts["network"] = delete(database, NetworkRow, NetworkRow.name == name)
    return counts


def _purge(database: Database, network: str) -> dict[str, int]:
    """Delete records, and the values of joins that were used; the others go to the trash with their queues."""
    prefix = f"{network}."
    delete(
        database, SlotRow, name_changes.is_covered(SlotRow.socket, prefix), SQL(f"NOT {IS_LEFT}")
    )
    for table in (GatheringRow, FiringRow, FireRow):
        delete(database, table, name_changes.is_covered(table.socket, prefix))
    is_own = name_changes.calls_under_all_names(database, network, "", "")
    if is_own is None:
        is_own = CallRow.network == network
    calls = CallRow.select(CallRow.id).where(is_own)
    results = delete(database, ResultRow, ResultRow.call_id.in_(calls))
    delete(database, StreamValueRow, StreamValueRow.call_id.in_(calls))
    delete(database, TaskEntryRow, TaskEntryRow.network == network)
    delete(
        database, RunTagRow, _is_of_network(database, RunTagRow, network), ~_has_stored_message()
    )
    events = delete(database, EventRow, _is_of_network(database, EventRow, network))
    # The calls of purged messages end now, and whoever waits for them reads these records.
    is_purged = SQL(IS_UNRUN) & CallRow.error.startswith(f"{PURGED}:")
    is_left = CallRow.id.in_(SlotRow.select(SlotRow.call_id))
    gone = delete(database, CallRow, is_own, ~is_purged, ~is_left)
    return {"call": gone, "result": results, "event": events}


def _is_of_network(database: Database, table: Any, network: str) -> Any:
    """Return the condition for the events or tags under the name of a network, since it has that name."""
    spans = name_changes.history(database).spans(f"{network}.")
    present = (span for span in spans if span.name == f"{network}." and not span.until)
    since = next((span.since for span in present), None)
    is_named = table.network == network
    return is_named & (table.at >= since) if since else is_named


def _has_stored_message() -> Any:
    """Return the condition that the run of a tag has a delayed or held message, which `undo` can return."""
    timers = TimerRow.select(SQL("1")).where(TimerRow.run_id == RunTagRow.run_id)
    held = HeldCallRow.select(SQL("1")).where(HeldCallRow.run_id == RunTagRow.run_id)
    return fn.EXISTS(timers) | fn.EXISTS(held)
