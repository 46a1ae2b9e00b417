"""Calls as rows of their table, and the rules by which a row replaces an earlier one.

The rules are `ON CONFLICT` clauses, in which `call` is the stored row and `excluded` the new one.
An outcome replaces the row of a call that has none. It also replaces the row of a call that ended
without a worker (`IS_UNRUN`), as by a purge, since that message may return. The column `at` orders
listings and retention.
"""

from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter
from typing import Any

from msgspec.structs import astuple

from flowctl.base.text.approval_links import hide_links
from flowctl.model.addresses import processor_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Failure
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.db.bulk_sql import Row, chunks, insert_new, upsert
from flowctl.state.db.database import Database
from flowctl.state.db.fields import (
    EnumColumn,
    JsonColumn,
    TextColumn,
    TimeColumn,
    clean,
    encode,
    micros,
)
from flowctl.state.db.rows import select
from flowctl.state.db.tables import columns
from flowctl.state.db.traffic_tables import CALL_IS_UNRUN, EXPECTED_MARK, STEP_MARK, CallRow
lazy from flowctl.model.calls.quoted_values import without_values

COLUMNS = (*Call.__struct_fields__, "processor", "at", "error")
WITH_INPUT = (*COLUMNS, "input", "input_type")
times_of = itemgetter(*map(COLUMNS.index, ("received_at", "started_at", "finished_at")))
"""Return the times in a row, as microseconds."""
LISTED_FIELDS = tuple(name for name in Call.__struct_fields__ if name != "output")


def _recorded_text(text: str) -> str:
    return hide_links(clean(text)) if text else text


def _recorded_json(value: object) -> str:
    return hide_links(encode(value.without_original() if isinstance(value, Failure) else value))


_CONVERTERS: dict[type, Callable[[Any], Any]] = {
    TimeColumn: micros,
    EnumColumn: str,
    JsonColumn: _recorded_json,
    TextColumn: _recorded_text,
}
_CONVERSIONS = tuple(
    (index, convert)
    for index, name in enumerate(Call.__struct_fields__)
    if (convert := _CONVERTERS.get(type(getattr(CallRow, name))))
)
_KEPT = {"id", "at"}
_OPEN = ", ".join(f"'{status}'" for status in CallStatus if status not in TERMINAL)
_IS_LAUNCHED = "call.status = 'waiting' AND call.started_at IS NOT NULL"
"""The call has started a canvas, which alone ends it."""
_IS_OPEN = f"(call.status IN ({_OPEN}) AND NOT ({_IS_LAUNCHED})) OR {CALL_IS_UNRUN}"
_IS_UNRECEIVED = "call.status = 'queued' AND call.received_at IS NULL"
_EARLIER_REQUESTS = (
    "CASE WHEN excluded.status = 'cancelled' AND call.status = 'queued'"
    " AND call.received_at IS NOT NULL AND call.started_at IS NULL THEN call.outputs ELSE 0 END"
)
"""The requests of an approval that is cancelled or purged; only its record has their number."""


def _replace(names: Sequence[str], condition: str) -> str:
    new = {name: f"excluded.{name}" for name in names if name not in _KEPT}
    new["outputs"] += f" + {_EARLIER_REQUESTS}"
    values = ", ".join(f"{name} = {value}" for name, value in new.items())
    # A call that a function sent has a record before it is received, perhaps days before.
    at = f"CASE WHEN {_IS_UNRECEIVED} THEN excluded.at ELSE call.at END"
    return f"ON CONFLICT (id) DO UPDATE SET {values}, at = {at} WHERE ({condition})"


_IS_CURRENT = "(excluded.status <> 'retrying' OR excluded.attempt >= call.attempt)"
FIRST = _replace(COLUMNS, CALL_IS_UNRUN)
"""A record replaces only that of a call that ended without a worker."""
PROGRESS = _replace(COLUMNS, _IS_OPEN)
"""A record replaces that of an open call."""
PROGRESS_WITH_INPUT = _replace(WITH_INPUT, _IS_OPEN)
_IS_DROPPED_AGAIN = (
    "call.canvas <> '' AND substr(call.error, 1, 10) = 'cancelled:' "
    "AND excluded.status = 'cancelled'"
)
OUTCOME = f"{PROGRESS_WITH_INPUT} AND {_IS_CURRENT} AND NOT ({_IS_DROPPED_AGAIN})"
"""An outcome replaces the record of an open call; a late retry does not replace a later attempt.

A cancelled step has ended once, even if a worker drops its message later.
"""
OUTCOME_WITHOUT_INPUT = f"{PROGRESS} AND {_IS_CURRENT}"


def call_row(database: Database, call: Call, *more: object) -> Row:
    """Return the values of `COLUMNS` for a call, without links of approvals, then `more`."""
    values = [*astuple(call)]
    for index, convert in _CONVERSIONS:
        if (value := values[index]) is not None:
            values[index] = convert(value)
    received, started, finished = times_of(values)
    at = received or started or finished or micros(database.clock.now())
    failure = call.failure
    error = _recorded_text(error_of(failure))[:500] if failure else ""
    return (*values, processor_of(call.socket), at, error, *more)


def listed_call(row: tuple[Any, ...]) -> Call:
    """Return the call in a row of the `LISTED_FIELDS`."""
    return Call(**dict(zip(LISTED_FIELDS, row, strict=True)))


def list_calls(database: Database, *where: Any) -> list[Call]:
    """Return calls without their printed output, oldest first."""
    order = (CallRow.at, CallRow.seq)
    rows = select(database, columns(CallRow, LISTED_FIELDS), *where, order=order)
    return [listed_call(row) for row in rows]


def write_omissions(database: Database, calls: Iterable[Call]) -> None:
    """Write those of these records that make a run partial; people's accounts may add no others."""
    rows = [call_row(database, call) for call in calls if call.is_omitted]
    insert_new(database, "call", COLUMNS, rows)


def write_calls(database: Database, calls: Iterable[Call], rule: str = PROGRESS) -> set[str]:
    """Write the records of distinct calls, without inputs; return the IDs of those written."""
    # Sorted, so that transactions lock the rows in the same order.
    rows = [call_row(database, call) for call in sorted(calls, key=lambda call: call.id)]
    return upsert(database, "call", COLUMNS, rows, rule)


def error_of(failure: Failure) -> str:
    """Return a failure as the column `error` has it, before it is shortened."""
    kind = failure.reason or f"{failure.type} (raised)"  # queries know a reason by its prefix
    text = f"{kind}: {without_values(failure)}"
    if failure.is_expected:
        return f"{EXPECTED_MARK} {text}"
    return f"{STEP_MARK} {text}" if failure.is_of_step else text


def lock_records(database: Database, ids: Sequence[str]) -> None:
    """Keep others from changing the records of these calls until the transaction ends."""
    for chunk in chunks(sorted(ids)):
        select(database, [CallRow.id], CallRow.id.in_(chunk), order=[CallRow.id], locked=True)
