"""Settles the failures whose work a new run does again, in the transaction that stores that run.

For example, `order` has sent `pay`, which has failed, and `order` is replayed. The failure of `pay`
then leaves `flowctl errors`, its dead letter is deleted, and its key starts again.

A failure stays open if the new run does not repeat it: behind a call with a key that has succeeded,
and in the clean-up of the former run.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from typing import NamedTuple

from flowctl.model.addresses import has_socket
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.planning.descent import Placed
from flowctl.state.calls import call_ancestry
from flowctl.state.calls.call_ancestry import Ancestry
from flowctl.state.calls.canvas_closing import Closing
from flowctl.state.calls.canvas_rows import CANCELLED, CanvasRows
from flowctl.state.calls.failed_work import FailedWork, is_lost_in
from flowctl.state.calls.parked_rows import delete_letters
from flowctl.state.calls.reused_keys import ReusedKeys
from flowctl.state.calls.runs import Runs
from flowctl.state.calls.settlements import Repair, Settlement, Settlements
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.traffic_tables import IS_UNFINISHED

_RUN_WITH_LOSS = f"""SELECT run_id FROM "call"
WHERE run_id = (SELECT run_id FROM "call" WHERE id = {{0}})
AND {IS_UNFINISHED} AND status IN ('failed', 'cancelled') LIMIT 1"""


class Redone(NamedTuple):
    """A call without a result, whose work a new call does again."""

    call: Placed
    successor: CallId
    has_key: bool
    is_awaited: bool
    """Whether a gather, a join or a running composition still waits for its retry."""


def record_replays(database: Database, successors: Mapping[CallId, CallId]) -> None:
    """Record the replays of calls, and settle the failures that these do again."""
    redone = find(database, successors)
    _free_places(database, redone)

    repairs = [Settlement(old, Repair.REPLAYED, new) for old, new in successors.items()]
    Settlements(database).add(repairs)
    record(database, redone, Repair.REPLAYED)
    _renew_keys(database, redone)


def find(database: Database, successors: Mapping[CallId, CallId]) -> list[Redone]:
    """Return what the new calls do again; they are given by the calls that they repeat."""
    rows = look_up(database, _RUN_WITH_LOSS, [(id_,) for id_ in successors])
    run_ids = sorted({run_id for (run_id,) in rows})
    states = Runs(database).states(run_ids)
    return [
        redone
        for run_id in run_ids
        for redone in _find_in_run(database, run_id, successors, set(states[run_id].awaited))
    ]


def _find_in_run(
    database: Database, run_id: RunId, successors: Mapping[CallId, CallId], awaited: set[CallId]
) -> Iterator[Redone]:
    ancestry = call_ancestry.read(database, *is_lost_in(run_id))
    failed_keys = FailedWork(database).failed_keys(run_id, ancestry)
    calls = ancestry.descent.calls

    for call in ancestry.calls:
        path = [CallId(id_) for id_ in ancestry.path(call.id)]
        below = list(takewhile(lambda id_: id_ not in successors, path))
        if len(below) == len(path) or any(_cleans_up(ancestry, id_) for id_ in below):
            continue
        if any(ancestry.descent.has_key(id_) and id_ not in failed_keys for id_ in below):
            continue

        is_running = any(calls[id_].status is CallStatus.WAITING for id_ in path if id_ in calls)
        yield Redone(
            call,
            successors[path[len(below)]],
            has_key=bool(below) and call.id in failed_keys,
            is_awaited=is_running or not awaited.isdisjoint(path),
        )


def _cleans_up(ancestry: Ancestry, call_id: str) -> bool:
    call = ancestry.descent.calls.get(call_id)
    pointer = read_pointer(call.canvas) if call else None
    return pointer is not None and pointer.cleans_up


def record(database: Database, redone: Sequence[Redone], kind: Repair) -> None:
    """Record the successors of the failures, and delete the dead letters that nothing awaits."""
    failures = [one for one in redone if _is_failure(one.call)]
    settlements = Settlements(database)
    earlier = settlements.of_calls([one.call.id for one in failures])
    repaired = {row.call_id for row in earlier if row.has_new_call}

    unsettled = [one for one in failures if one.call.id not in repaired]
    settlements.add([Settlement(one.call.id, kind, one.successor) for one in unsettled])
    if ended := [one.call.id for one in failures if not one.is_awaited]:
        delete_letters(database, ended)


def _is_failure(call: Placed) -> bool:
    """Return whether a call has failed, and is no pattern inside a composition."""
    is_listed = has_socket(call.socket) or str(call.id) == call.run_id
    return call.status is CallStatus.FAILED and is_listed


def _free_places(database: Database, redone: Sequence[Redone]) -> None:
    """Close the failed compositions that keep places in limits, which their repeats need."""
    rows = CanvasRows(database)
    ended = [one.call.id for one in redone if _is_failure(one.call) and not one.is_awaited]
    keeping = [tree.id for tree in rows.trees(ended).values() if tree.keeps_place] if ended else []
    for _, canvas in sorted(rows.lock(keeping).items()) if keeping else ():
        Closing(rows, CANCELLED).cancel(canvas)


def _renew_keys(database: Database, redone: Sequence[Redone]) -> None:
    """Let the new run send the calls with keys again that have started without a result."""
    by_network = defaultdict[str, list[CallId]](list)
    for call, _, has_key, _ in redone:
        # The key of a call that never started is free, and its message may still return.
        if has_key and (call.started_at or call.status is CallStatus.FAILED):
            by_network[call.network].append(call.id)

    keys = ReusedKeys(database)
    for network, ids in sorted(by_network.items()):
        if holders := keys.holders(network, ids, set(ids)):
            keys.renew(network, holders, 0.0)
