"""Finds the few records that stand for a long run, without reading its finished calls.

A run is *long* if `finished_count` has more than `LONG` calls for it. Its *landmarks* are its first
call, and the call that each process has counted last. Runs in which 0.6.0 may have taken part are
never long, because their counts are incomplete.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from flowctl.model.ids import CallId, RunId
from flowctl.state.calls.previous_release import PreviousRuns
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.traffic_tables import IS_UNFINISHED

LONG = 200
_MANY_ROUNDS = 20
_EARLY_CALLS = 3
"""Of the calls directly below a long loop, those that are kept from its beginning."""

_COUNTS = "SELECT run_id, calls, last_call FROM finished_count WHERE run_id = {0}"
_ANY_CALL = "SELECT id FROM call WHERE run_id = {0} LIMIT 1"
_RECORD = """SELECT seq, id, parent, processor, socket, at, finished_at,
status = 'finished' AND outputs > 0 AND size = 0 FROM call WHERE """
_BY_ID = _RECORD + "id = {0}"
_UNFINISHED = _RECORD + f"run_id = {{0}} AND {IS_UNFINISHED}"
_BELOW = _RECORD + "parent = {0} AND parent <> ''"
_SOME_BELOW = f"{_BELOW} LIMIT {_MANY_ROUNDS + 1}"
# The concatenation keeps the planner from reading all rounds by the index of parents.
_LAST_ROUND = (
    _RECORD
    + """processor = {0} AND at BETWEEN {1} AND {2} AND parent || '' = {3} AND socket = {4}
ORDER BY at DESC, seq DESC LIMIT 1"""
)


class LongRun(NamedTuple):
    """What is stored about the finished calls of a long run."""

    counted: int
    """Their number, without the first call of the run."""
    landmarks: list[CallId]


class _Record(NamedTuple):
    seq: int
    id: CallId
    parent: CallId
    processor: str
    socket: str
    at: int
    finished_at: int | None
    may_be_replaced_round: bool


def find_long(database: Database, run_ids: Sequence[str]) -> dict[RunId, LongRun]:
    """Return those of these runs that are long."""
    counted = Counter[RunId]()
    last_calls = defaultdict[RunId, list[CallId]](list)
    for run_id, calls, last_call in look_up(database, _COUNTS, [(id_,) for id_ in set(run_ids)]):
        counted[run_id] += calls
        last_calls[run_id].append(last_call)
    if not (long := [run_id for run_id, calls in counted.items() if calls > LONG]):
        return {}
    previous = PreviousRuns(database).among(long)
    runs = {}
    for run_id in set(long).difference(previous):
        # For a run whose first call was deleted, or is in a network that this account cannot read.
        early = [id_ for (id_,) in look_up(database, _ANY_CALL, [(run_id,)])]
        runs[run_id] = LongRun(counted[run_id], [CallId(run_id), *early, *last_calls[run_id]])
    return runs


def without_middle_rounds(database: Database, run_id: RunId, run: LongRun) -> list[CallId] | None:
    """Return the calls of a run, except most finished rounds of its long loops; None without one.

    The first rounds and the last one are kept, and each that has an unfinished call.
    """
    unfinished = _read(database, _UNFINISHED, [run_id])
    level = _with_ancestors(database, [*_read(database, _BY_ID, run.landmarks), *unfinished])
    kept = set(level)
    has_long_loop = False
    while level:
        below = defaultdict[CallId, list[_Record]](list)
        for record in _read(database, _SOME_BELOW, level):
            below[record.parent].append(record)
        following = []
        for parent, some in below.items():
            if len(some) <= _MANY_ROUNDS:
                following += some
            elif any(_is_round(record, level[parent]) for record in some):
                has_long_loop = True
                following += [*sorted(some)[:_EARLY_CALLS], *_last_round(database, level[parent])]
            else:
                following += _read(database, _BELOW, [parent])
        level = {record.id: record for record in following if record.id not in kept}
        kept.update(level)
    return sorted(kept) if has_long_loop else None


def _read(database: Database, query: str, keys: Iterable[str]) -> list[_Record]:
    return [_Record(*row) for row in look_up(database, query, [(key,) for key in keys])]


def _with_ancestors(database: Database, records: Sequence[_Record]) -> dict[CallId, _Record]:
    known: dict[CallId, _Record] = {}
    while records:
        known |= {record.id: record for record in records}
        parents = {record.parent for record in records if record.parent not in known}
        records = _read(database, _BY_ID, parents)
    return known


def _is_round(record: _Record, loop: _Record) -> bool:
    return bool(record.may_be_replaced_round) and record.socket == loop.socket


def _last_round(database: Database, loop: _Record) -> list[_Record]:
    """Return the last round of a loop that has ended; that of another is unfinished."""
    if loop.finished_at is None:
        return []
    look = (loop.processor, loop.at, loop.finished_at, loop.id, loop.socket)
    return [_Record(*row) for row in look_up(database, _LAST_ROUND, [look])]
