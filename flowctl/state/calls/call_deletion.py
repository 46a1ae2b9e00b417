"""Deletes recorded calls with everything that refers to them, in short transactions.

Retention goes through the old calls in periods, each of which one transaction can delete. So the
work of a transaction depends neither on the size of the table nor on the number of calls that are
kept.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import starmap
from typing import Any, NamedTuple

from peewee import SQL

from flowctl.state.calls.cancels import forget_cancelled
from flowctl.state.calls.canvas_rows import patterns_of
from flowctl.state.calls.left_values import delete_values
from flowctl.state.calls.reused_keys import forget_inputs
from flowctl.state.calls.run_rows import forget_calls
from flowctl.state.calls.streams import shorten
from flowctl.state.db.bulk_sql import non_empty
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.rows import among, delete, within
from flowctl.state.db.traffic_tables import IS_UNRUN, CallRow, EventRow
from flowctl.state.records.retention import Period
from flowctl.state.records.tags import forget_tags
lazy from flowctl.state.calls import due_repairs
lazy from flowctl.state.db import catalogue, table_life
lazy from flowctl.state.networks import canvas_deletion

CHUNK = 1000
"""Calls that one transaction deletes; on SQLite, all other writers wait for it."""
LATE_CHUNK = 4000
"""The same for calls that are `_LATE`: several workers, with which it takes turns, commit more."""
_LATE = timedelta(minutes=5)
_TICK = timedelta(microseconds=1)
_FIELDS = (CallRow.id, CallRow.network, CallRow.status, SQL(IS_UNRUN), CallRow.run_id, CallRow.seq)
_OF_CANVASES = ("canvas", "canvas_node", "canvas_slot", "canvas_failure", "held_call")
_OFTEN_EMPTY = (*_OF_CANVASES, "stream_value", "dropped", "slot", "run_tag", "task_entry")


class _Row(NamedTuple):
    """The `_FIELDS` of a call."""

    id: str
    network: str
    status: str
    is_unrun: bool
    run_id: str
    seq: int


class _Step(NamedTuple):
    """The result of one transaction."""

    deleted: int
    is_last: bool


class CallDeletion(Repository):
    """One deletion; each transaction takes an item of `turns`, and it stops at their end."""

    def __init__(
        self,
        database: Database,
        *,
        with_cancellations: bool = False,
        turns: Iterator[float] | None = None,
    ) -> None:
        super().__init__(database)
        self._with_cancellations = with_cancellations
        self._turns = turns
        self._has_stopped = False
        self._is_retention = False

    def delete(self, where: Sequence[Any], limit: int, chunk: int = CHUNK) -> int:
        """Delete at most `limit` of the calls that match all conditions; return their number."""
        total = 0
        while total < limit and self._take_turn():
            step = self._delete_some(where, min(chunk, limit - total))
            total += step.deleted
            if step.is_last:
                break
        return total

    def delete_older(
        self, before: datetime, network: str, where: Callable[[Period], Sequence[Any]], limit: int
    ) -> int:
        """Do the same for the calls before a time, with the conditions for each period."""
        self._is_retention = True
        total = 0
        while True:
            at_start = total
            for period, chunk in self._periods(before, network):
                total += self.delete(where(period), limit - total, chunk)
                if total >= limit or self._has_stopped:
                    return total
            # A call may have been kept for a later one that is gone now.
            if total == at_start:
                return total

    def _take_turn(self) -> bool:
        self._has_stopped = self._turns is not None and next(self._turns, None) is None
        return not self._has_stopped

    def _periods(self, before: datetime, network: str) -> Iterator[tuple[Period, int]]:
        """Yield periods, each with a chunk that exceeds its calls unless they have one time."""
        is_older = [CallRow.at < before, *within(CallRow, network=network)]
        start = self._time_at(0, is_older)
        while start is not None:
            chunk = LATE_CHUNK if before - start > _LATE else CHUNK
            end = self._time_at(chunk - 1, [*is_older, CallRow.at >= start])
            if end == start:
                end = start + _TICK
            yield Period(start, end or before), chunk
            start = end

    @reading
    def _time_at(self, position: int, where: Sequence[Any]) -> datetime | None:
        query = CallRow.select(CallRow.at).where(*where).order_by(CallRow.at)
        return next((at for (at,) in self.database.rows(query.limit(1).offset(position))), None)

    @writing
    def _delete_some(self, where: Sequence[Any], limit: int) -> _Step:
        database = self.database
        query = CallRow.select(*_FIELDS).where(*where).order_by(CallRow.at).limit(limit)
        rows = list(starmap(_Row, database.execute(*database.write(query)).fetchall()))
        if not rows:
            return _Step(0, is_last=True)
        used = set(non_empty(database.unlimited, _OFTEN_EMPTY))
        if "stream_value" in used and shorten(database, [row.id for row in rows]):
            return _Step(0, is_last=False)
        if self._with_cancellations and "dropped" in used:
            # The message of a call that no worker has ended may still be queued.
            forget_cancelled(database, [row[:3] for row in rows if not row.is_unrun])
        if not self._is_retention:
            ids, run_ids = {row.id for row in rows}, {row.run_id for row in rows}
            due_repairs.erase_payloads(database, ids, run_ids)
        patterns = _delete_canvases(database, rows) if used.intersection(_OF_CANVASES) else []
        deleted = _delete_records(database, [*rows, *patterns], used)
        return _Step(deleted, is_last=len(rows) < limit or not deleted)


def _delete_canvases(database: Database, rows: Sequence[_Row]) -> list[_Row]:
    """Delete the state of the canvases of calls; return the further records of their patterns."""
    ids = [row.id for row in rows]
    further = sorted(set[str](patterns_of(database, ids)).difference(ids))
    query = CallRow.select(*_FIELDS).where(among(database, CallRow.id, further))
    patterns = list(starmap(_Row, database.rows(query))) if further else []
    canvas_deletion.forget_canvases(database, ids + [pattern.id for pattern in patterns])
    # The purge of a network leaves the canvases whose steps were in its queues.
    if unrun := [row.id for row in rows if row.is_unrun]:
        canvas_deletion.forget_abandoned(database, among(database, CallRow.id, unrun))
    return patterns


def _delete_records(database: Database, rows: Sequence[_Row], used: Collection[str]) -> int:
    """Delete calls with their rows in other tables, of which those `_OFTEN_EMPTY` are `used`."""
    ids = [row.id for row in rows]
    if "slot" in used:
        delete_values(database, ids)
    forget_calls(database, [(row.run_id, row.id) for row in rows])
    for declared in catalogue.with_fate(table_life.Retention.WITH_CALL):
        delete(database, declared.table, among(database, declared.table.call_id, ids))
    delete(database, EventRow, EventRow.kind == "call", among(database, EventRow.object, ids))
    # Unlike their IDs, the numbers of calls of one time are neighbours in their index.
    deleted = delete(database, CallRow, among(database, CallRow.seq, [row.seq for row in rows]))
    if "run_tag" in used:
        forget_tags(database, {row.run_id for row in rows})
    if "task_entry" in used:
        for network in sorted({row.network for row in rows}):
            forget_inputs(database, network, [row.id for row in rows if row.network == network])
    return deleted
