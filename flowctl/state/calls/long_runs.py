"""Finds the few records that stand for a long run, without reading its finished calls.

If `finished_count` has more than `LONG` calls for a run, only `LongRun.landmarks` are read: the
first call, and the call that each process has counted last. Runs in which 0.6.0 may have taken part
are never long, because their counts are incomplete.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from flowctl.model.ids import CallId, RunId
from flowctl.state.calls.former_records import FormerRuns
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database

LONG = 200

_COUNTS = "SELECT run_id, calls, last_call FROM finished_count WHERE run_id"
_ANY_CALL = "SELECT id FROM call WHERE run_id = {0} LIMIT 1"


class LongRun(NamedTuple):
    """What is stored about the finished calls of a long run."""

    counted: int
    """Their number, without the first call of the run."""
    landmarks: list[CallId]


def find_long(database: Database, run_ids: Sequence[str]) -> dict[RunId, LongRun]:
    """Return those of these runs that are long."""
    counted = defaultdict[RunId, int](int)
    last_calls = defaultdict[RunId, list[CallId]](list)
    among, keys = database.driver.among(run_ids)
    for run_id, calls, last_call in database.execute(f"{_COUNTS} {among}", keys).fetchall():
        counted[run_id] += calls
        last_calls[run_id].append(last_call)
    if not (long := [run_id for run_id, calls in counted.items() if calls > LONG]):
        return {}
    previous = FormerRuns(database).among(long)
    runs = {}
    for run_id in set(long).difference(previous):
        # For a run whose first call was deleted, or is in a network that this account cannot read.
        early = [id_ for (id_,) in look_up(database, _ANY_CALL, [(run_id,)])]
        runs[run_id] = LongRun(counted[run_id], [CallId(run_id), *early, *last_calls[run_id]])
    return runs
