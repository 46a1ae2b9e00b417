"""Deletes a network, and with a purge its records, also those under its former names."""

from typing import Any

from peewee import SQL, fn

from flowctl.model.addresses import queue_prefix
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
    CallStartRow,
    FinishedCountRow,
    HeldCallRow,
    PartCountRow,
    RunTagRow,
    SlotRow,
    TimerRow,
)
from flowctl.state.networks.queue_traits import keep_hidden
from flowctl.state.networks.removal import IS_LEFT, end_waits
lazy from flowctl.state.db import catalogue, table_life
lazy from flowctl.state.networks import canvas_deletion, deleted_networks, name_changes

_REPORTED: tuple[Any, ...] = (
    ProcessorRow,
    TaskRow,
    SocketRow,
    PlugRow,
    AgentSpecRow,
    DeploymentRow,
    WorkerRow,
)
"""The objects whose numbers a deletion reports. Foreign keys delete them, and more."""


def delete_network(database: Database, name: str, *, purge: bool) -> dict[str, int]:
    """Delete a network with all its objects and return the number of rows by table."""
    counts = {
        table_name(table): count(database, table, table.network == name) for table in _REPORTED
    }
    for (socket,) in select(database, [SocketRow.queue], SocketRow.network == name):
        end_waits(database, socket)
    if purge:
        counts |= _purge(database, name)
    keep_hidden(database, SocketRow.network == name)
    deleted_networks.keep_id(database, name)
    counts["network"] = delete(database, NetworkRow, NetworkRow.name == name)
    return counts


def _purge(database: Database, network: str) -> dict[str, int]:
    """Delete records, and used values of joins; the others go to the trash with their queues."""
    is_at_socket = name_changes.is_covered(SlotRow.socket, queue_prefix(network))
    delete(database, SlotRow, is_at_socket, SQL(f"NOT {IS_LEFT}"))

    is_own = name_changes.calls_under_all_names(database, network, "", "")
    if is_own is None:
        is_own = CallRow.network == network

    counts: dict[str, int] = {}
    for declared in _purged(table_life.InFullName):
        delete(database, declared.table, name_changes.rows_of_network(declared, network))
    for declared in _purged(table_life.OfCall):
        calls = CallRow.select(CallRow.id).where(is_own)
        counts[declared.name] = delete(database, declared.table, declared.table.call_id.in_(calls))
    for declared in _purged(table_life.InColumn):
        delete(database, declared.table, name_changes.rows_of_network(declared, network))
    is_own_tag = _is_of_network(database, RunTagRow, network)
    delete(database, RunTagRow, is_own_tag, ~_has_stored_message())
    for declared in _purged(table_life.InRecord):
        is_own_record = _is_of_network(database, declared.table, network)
        counts[declared.name] = delete(database, declared.table, is_own_record)

    # The calls of purged messages end now, and whoever waits for them reads these records.
    is_purged = SQL(IS_UNRUN) & CallRow.error.startswith(f"{PURGED}:")
    is_left = CallRow.id.in_(SlotRow.select(SlotRow.call_id))
    is_deleted = is_own, ~is_purged, ~is_left
    canvas_deletion.forget_abandoned(database, *is_deleted)
    _forget_counts(database, is_own & ~is_purged & ~is_left)
    deleted_calls = delete(database, CallRow, *is_deleted)

    has_record = fn.EXISTS(CallRow.select(SQL("1")).where(CallRow.id == CallStartRow.call_id))
    delete(database, CallStartRow, CallStartRow.network == network, ~has_record)
    return {"call": deleted_calls, "result": counts["result"], "event": counts["event"]}


def _forget_counts(database: Database, is_deleted: Any) -> None:
    """Delete the counts of the runs that are about to lose all their records."""
    runs = CallRow.select(CallRow.run_id).where(is_deleted)
    for table in (FinishedCountRow, PartCountRow):
        kept = CallRow.select(SQL("1")).where(CallRow.run_id == table.run_id, ~is_deleted)
        delete(database, table, table.run_id.in_(runs), ~fn.EXISTS(kept))


def _purged(kind: type) -> list[table_life.Declaration]:
    """Return the tables that are purged without special code, and find their network this way."""
    tables = catalogue.with_fate(table_life.Deletion.PURGED)
    return [declared for declared in tables if isinstance(declared.network, kind)]


def _is_of_network(database: Database, table: Any, network: str) -> Any:
    """Return the condition for the events or tags under a network's name, since it has had it."""
    spans = name_changes.history(database).spans(queue_prefix(network))
    present = (span for span in spans if span.name == queue_prefix(network) and not span.until)
    since = next((span.since for span in present), None)
    is_named = table.network == network
    return is_named & (table.at >= since) if since else is_named


def _has_stored_message() -> Any:
    """Return the condition that a tag's run has a delayed or held message, for `undo` to return."""
    timers = TimerRow.select(SQL("1")).where(TimerRow.run_id == RunTagRow.run_id)
    held = HeldCallRow.select(SQL("1")).where(HeldCallRow.run_id == RunTagRow.run_id)
    return fn.EXISTS(timers) | fn.EXISTS(held)
