"""Reads whether the work of a key has ended without success, and what its restart replaces."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from peewee import SQL

from flowctl.base.text.formatting import first_of
from flowctl.model.calls.awaited_events import WAIT_PREFIX
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.planning.descent import Placed
from flowctl.state.calls import call_ancestry
from flowctl.state.calls.call_ancestry import Ancestry
from flowctl.state.calls.call_conditions import NEEDS_NO_ATTENTION
from flowctl.state.calls.dropped import find_cancelled_scopes
from flowctl.state.calls.reused_keys import next_id
from flowctl.state.calls.runs import Runs
from flowctl.state.calls.settlements import Repair, Settlements
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import IS_UNFINISHED, CallRow
from flowctl.state.records.retention import awaits_dropped_steps
lazy from flowctl.state.networks import flow_queries

_WITHOUT_RESULT = (CallStatus.FAILED, CallStatus.CANCELLED)


class Replaced(NamedTuple):
    """The calls of some work that a restart replaces."""

    outermost: list[CallId]
    """Their cancellation prevents all retries; steps end with their canvas."""
    inner_keys: list[CallId]
    """The failed or cancelled calls that functions have sent with keys."""


class Work(NamedTuple):
    """What has ended without success: a whole run, or one call that a task has sent in a run."""

    run_id: RunId
    calls: Sequence[CallId]
    """The calls of the keys (each argument may have one), or one call with its failed retries."""
    is_whole_run: bool


class _Failure(NamedTuple):
    id: CallId
    position: str
    needs_no_attention: bool


class Finding(NamedTuple):
    """What a restart replaces, unless there is an obstacle."""

    works: list[Work]
    """The work of a key, and its failed replays."""
    obstacles: list[str]


class FailedWork:
    """Reads the work of keys, within one unit of work."""

    def __init__(self, database: Database) -> None:
        self.database = database
        self.settlements = Settlements(database)

    def restarted(self, ids: Sequence[CallId]) -> set[CallId]:
        """Return those of these calls whose keys have started again."""
        repairs = self.settlements.of_calls(ids)
        return {row.call_id for row in repairs if row.successor == next_id(row.call_id)}

    def examine(self, work: Work) -> Finding:
        """Return what a restart of this work replaces, or why it does not start."""
        works = [work]
        obstacles = []
        for replay_id in self._replays(work):
            failed = [self.examine(replay) for replay in self.unsuccessful([replay_id])]
            if failed and not failed[0].obstacles:
                works += failed[0].works
            else:
                obstacles.append(
                    f"the key does not start again, because the work of call {work.calls[0]} was "
                    f"replayed; see `flowctl trace {replay_id}`"
                )

        # A later retry of a failed handler would undo the work of the new call.
        obstacles += [
            f"the key does not start again while call {id_}, which cleans up its run, has "
            f"failed; run `flowctl errors retry {id_}` or `flowctl errors rm {id_}`"
            for id_ in self.failed_clean_ups(work.run_id)
        ]
        return Finding(works, obstacles)

    def unsuccessful(self, ids: Sequence[CallId]) -> list[Work]:
        """Return the work of those of these calls that has failed or was cancelled."""
        by_run = defaultdict[RunId, dict[CallId, CallStatus]](dict)
        fields = [CallRow.id, CallRow.run_id, CallRow.status]
        for chunk in chunks(ids):
            rows = select(self.database, fields, CallRow.id.in_(chunk), ~awaits_dropped_steps())
            for id_, run_id, status in rows:
                if status in TERMINAL:
                    by_run[run_id][id_] = status

        states = Runs(self.database).states(by_run)
        works: list[Work] = []
        for run_id, statuses in by_run.items():
            if CallId(run_id) not in statuses:
                works += self._unsuccessful_sends(run_id, statuses)
            elif self._has_run_failed(states[run_id], statuses):
                works.append(Work(run_id, list(statuses), True))
        return works

    def _replays(self, work: Work) -> list[CallId]:
        """Return the first calls of the runs that do what this work has left undone."""
        ancestry = call_ancestry.read(self.database, *is_lost_in(work.run_id))
        lost = [
            record.id
            for record in ancestry.calls
            if work.is_whole_run or not {*work.calls}.isdisjoint(ancestry.repeating(record.id))
        ]
        by_call = self.settlements.repeating_runs(dict.fromkeys(lost or work.calls, work.run_id))
        return sorted({CallId(run_id) for run_ids in by_call.values() for run_id in run_ids})

    def _unsuccessful_sends(
        self, run_id: RunId, statuses: Mapping[CallId, CallStatus]
    ) -> Iterator[Work]:
        """Yield the calls that have ended without a result, if all their retries have, too."""
        for call_id in _without_result(statuses):
            retries = self.settlements.retries([call_id]).get(call_id, set())
            works = self.unsuccessful(sorted(retries)) if retries else []
            failed = [id_ for work in works for id_ in work.calls]
            if retries.issubset(failed):
                yield Work(run_id, [call_id, *failed], False)

    def _has_run_failed(self, state: RunState, statuses: Mapping[CallId, CallStatus]) -> bool:
        """Return whether a run has ended without success; omitted items of a map do not count."""
        if state.status not in (RunStatus.FAILED, RunStatus.CANCELLED):
            return False
        lost = _without_result(statuses)
        if set(lost) - self.settlements.retries(lost).keys():
            return True
        if state.status is RunStatus.CANCELLED:
            has_lost_work = bool(state.unrecorded) or self._has_cancelled_non_step(state.id)
            is_cancelled = find_cancelled_scopes(self.database, [Cancellable(state.id)])
            repairs = {row.kind for row in self.settlements.of_runs([state.id])}
            return has_lost_work and bool(is_cancelled or Repair.GIVEN_UP in repairs)
        pointers = (read_pointer(failure.position) for failure in self._own_failures(state.id))
        return any(not (pointer and pointer.keep) for pointer in pointers)

    def _has_cancelled_non_step(self, run_id: RunId) -> bool:
        """Return whether a call has ended without a result that no composition can omit."""
        where = *is_lost_in(run_id), CallRow.canvas == "", CallRow.socket.contains(".")
        return bool(select(self.database, [CallRow.id], *where, limit=1))

    def _failures(self, run_id: RunId) -> list[_Failure]:
        fields = [CallRow.id, CallRow.canvas, NEEDS_NO_ATTENTION]
        where = CallRow.run_id == run_id, SQL(IS_UNFINISHED), CallRow.status == CallStatus.FAILED
        query = CallRow.select(*fields).where(*where)
        return [_Failure(*row) for row in self.database.rows(query)]

    def _own_failures(self, run_id: RunId) -> list[_Failure]:
        own = [failure for failure in self._failures(run_id) if not failure.needs_no_attention]
        retried = self.settlements.retries([failure.id for failure in own])
        return [failure for failure in own if failure.id not in retried]

    def failed_clean_ups(self, run_id: RunId) -> list[CallId]:
        """Return the failed handlers of a run, and failed steps that handlers have returned."""
        return [
            failure.id
            for failure in self._own_failures(run_id)
            if (pointer := read_pointer(failure.position)) and pointer.cleans_up
        ]

    def outermost_calls(self, ids: Sequence[CallId]) -> list[CallId]:
        """Return the calls that a restart of these calls with keys would cancel."""
        works = [work for own in self.unsuccessful(ids) for work in self.examine(own).works]
        return [id_ for work in works for id_ in self.replaced_calls(work).outermost]

    def replaced_calls(self, work: Work) -> Replaced:
        """Return the calls that a restart of this work cancels, and those with further keys."""
        if not work.is_whole_run:
            return Replaced(list(work.calls), [])

        ancestry = call_ancestry.read(self.database, *is_lost_in(work.run_id), CallRow.canvas == "")
        lost = ancestry.calls
        failed_keys = self.failed_keys(work.run_id, ancestry)

        def runs_again(record: Placed) -> bool:
            path = ancestry.path(record.id)
            return all(id_ in failed_keys for id_ in path if ancestry.descent.has_key(id_))

        repeated = list(filter(runs_again, lost))
        failures = [record.id for record in repeated if record.status is CallStatus.FAILED]
        inner_keys = [record.id for record in repeated if record.id in failed_keys]
        return Replaced(sorted({*work.calls, *failures}), inner_keys)

    def failed_keys(self, run_id: RunId, lost: Ancestry) -> set[CallId]:
        """Return the calls with keys among these whose work no retry in their run has done."""
        keyed = {call.id: call.status for call in lost.calls if lost.descent.has_key(call.id)}
        return {send.calls[0] for send in self._unsuccessful_sends(run_id, keyed)}

    def describe_used_up(self, work: Work) -> Iterator[str]:
        """Yield a warning for each thing that the former run has done, and that is for once."""
        if not work.is_whole_run:
            return
        is_finished = CallRow.run_id == work.run_id, CallRow.status == CallStatus.FINISHED
        ancestry = call_ancestry.read(self.database, *is_finished)
        finished = ancestry.calls
        has_key = ancestry.descent.has_key

        if keyed := [record.id[:12] for record in finished if has_key(record.id)]:
            yield (
                f"the new run leaves out the calls with keys that have succeeded "
                f"({first_of(keyed)}), and all that they have sent; failures of these stay open"
            )

        once = {
            (socket.network, socket.name)
            for socket in flow_queries.sockets(self.database)
            if socket.spec.at_most_once
        }
        if repeated := {
            record.socket
            for record in finished
            if (record.network, record.socket) in once
            and not any(map(has_key, ancestry.path(record.id)))
        }:
            yield (
                f"the new run calls {first_of(sorted(repeated))} again, which has `at_most_once` "
                f"and has succeeded in run {work.run_id}"
            )

    def has_waited(self, run_id: RunId) -> bool:
        """Return whether a wait for an event has ended in a run."""
        where = CallRow.run_id == run_id, CallRow.status == CallStatus.FINISHED
        is_wait = CallRow.socket.contains(f".{WAIT_PREFIX}")
        return bool(select(self.database, [CallRow.id], *where, is_wait, limit=1))


def is_lost_in(run_id: RunId) -> tuple[Any, ...]:
    """Return the conditions for the calls of a run that have ended without a result."""
    return CallRow.run_id == run_id, SQL(IS_UNFINISHED), CallRow.status.in_(_WITHOUT_RESULT)


def _without_result(statuses: Mapping[CallId, CallStatus]) -> list[CallId]:
    return [id_ for id_, status in statuses.items() if status in _WITHOUT_RESULT]
