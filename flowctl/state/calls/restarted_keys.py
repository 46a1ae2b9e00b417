"""Gives keys new calls after their work has failed or was cancelled: `restart_failed` of a send.

The new ID follows from the former one (`reused_keys.py`), so two senders who see the same failure
send the same call. The former work is cancelled in the same transaction: its records stay, but no
retry can run it beside the new call. The new call is on record as a replay of the former one, so
commands warn before they repeat the work once more. In turn, a replay by a user keeps the key from
starting again, unless that replay has failed, too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from peewee import SQL

from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.calls import Event
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.replay_plans import repeat_id, retry_id
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import CallId, RunId, alone
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.calls.call_conditions import NEEDS_NO_ATTENTION
from flowctl.state.calls.call_rows import lock_records
from flowctl.state.calls.canvas_closing import Closing
from flowctl.state.calls.canvas_rows import CANCELLED, CanvasRows
from flowctl.state.calls.dropped import drop, find_cancelled_scopes
from flowctl.state.calls.replayed_calls import replay_runs
from flowctl.state.calls.reused_keys import ReusedKeys
from flowctl.state.calls.runs import Runs
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Repository, idempotent_writing, reading
from flowctl.state.db.rows import bump_revision, select, write_events
from flowctl.state.db.traffic_tables import IS_UNFINISHED, CallRow, EventRow, QueuedCallRow
from flowctl.state.records.retention import awaits_dropped_steps, is_retry_event

_WITHOUT_RESULT = (CallStatus.FAILED, CallStatus.CANCELLED)


class Obstacle(NamedTuple):
    """What keeps a key from starting again, although its work has failed or was cancelled."""

    key_call: CallId
    """The call that has the key."""
    call: CallId
    is_replay: bool
    """Whether `call` is a replay that is open or has succeeded; else it is a failed handler."""


class Restarts(NamedTuple):
    """The outcome of `RestartedKeys.restart`."""

    ids: dict[CallId, CallId]
    """The calls that have the keys now, by the first IDs of the keys."""
    obstacles: Sequence[Obstacle] = ()


class _Work(NamedTuple):
    """What has ended without success: a whole run, or one call that a task has sent in a run."""

    run_id: RunId
    calls: Sequence[CallId]
    """The calls of the keys (each argument may have one), or one call with its failed retries."""
    is_whole_run: bool


class _Failure(NamedTuple):
    id: CallId
    position: str
    needs_no_attention: bool


class RestartedKeys(Repository):
    """Keys that start again."""

    def restart(self, network: str, latest: Mapping[CallId, CallId], delay: float) -> Restarts:
        """Renew the keys whose work has ended without success; `latest` is from `keys.present`."""
        works, obstacles = self._find(list(latest.values()))
        if not (works or obstacles):
            return Restarts(dict(latest))
        # Also for an obstacle, which may be the restart by another sender.
        return self._replace(network, latest, works, delay)

    @reading
    def _find(self, ids: Sequence[CallId]) -> tuple[list[_Work], list[Obstacle]]:
        """Return the work of these calls that may start again, with its failed replays."""
        works: list[_Work] = []
        obstacles: list[Obstacle] = []
        for work in self._unsuccessful(ids):
            replays = self._replays(work)
            failed_replays, _ = self._find(replays) if replays else ([], [])
            live_replays = set(replays).difference(*(replay.calls for replay in failed_replays))
            found = [Obstacle(work.calls[0], id_, is_replay=True) for id_ in sorted(live_replays)]
            # A later retry of a failed handler would undo the work of the new call.
            handlers = self.failed_clean_ups(work.run_id)
            found += [Obstacle(work.calls[0], id_, is_replay=False) for id_ in handlers]
            obstacles += found
            works += [] if found else [work, *failed_replays]
        return works, obstacles

    def _unsuccessful(self, ids: Sequence[CallId]) -> list[_Work]:
        """Return the work of those of these calls that has failed or was cancelled."""
        by_run = defaultdict[RunId, dict[CallId, CallStatus]](dict)
        fields = [CallRow.id, CallRow.run_id, CallRow.status]
        for chunk in chunks(ids):
            rows = select(self.database, fields, CallRow.id.in_(chunk), ~awaits_dropped_steps())
            for id_, run_id, status in rows:
                if status in TERMINAL:
                    by_run[run_id][id_] = status
        states = Runs(self.database).states(by_run)
        works: list[_Work] = []
        for run_id, statuses in by_run.items():
            if CallId(run_id) not in statuses:
                works += self._unsuccessful_sends(run_id, statuses)
            elif self._has_run_failed(states[run_id], statuses):
                works.append(_Work(run_id, list(statuses), True))
        return works

    def _replays(self, work: _Work) -> list[CallId]:
        """Return the first calls of the runs that repeat this work, or one of its failures."""
        failures = self._failures(work.run_id) if work.is_whole_run else []
        ids = sorted({*work.calls, *(failure.id for failure in failures)})
        by_call = replay_runs(self.database, ids)
        return sorted({CallId(run_id) for run_ids in by_call.values() for run_id in run_ids})

    def _unsuccessful_sends(
        self, run_id: RunId, statuses: Mapping[CallId, CallStatus]
    ) -> Iterator[_Work]:
        """Yield the calls that have ended without a result, if all their retries have, too."""
        for call_id in _without_result(statuses):
            retries = self._retries(run_id, call_id)
            works = self._unsuccessful(sorted(retries)) if retries else []
            failed = [id_ for work in works for id_ in work.calls]
            if retries.issubset(failed):
                yield _Work(run_id, [call_id, *failed], False)

    def _retries(self, run_id: RunId, call_id: CallId) -> set[CallId]:
        """Return the new calls of the same run that have taken the place of a failed one."""
        ids = [retry_id(call_id), repeat_id(call_id)]
        is_queued = QueuedCallRow.run_id == run_id, QueuedCallRow.call_id.in_(ids)
        # In this order: a record replaces the queued row, and the event follows the send.
        rows = [
            *select(self.database, [QueuedCallRow.call_id], *is_queued),
            *select(self.database, [CallRow.id], CallRow.id.in_(ids), CallRow.id != CallRow.run_id),
            *select(self.database, [EventRow.note], EventRow.object == call_id, is_retry_event()),
        ]
        return {CallId(text.removeprefix(AS_NEW_CALL)) for (text,) in rows}

    def _has_run_failed(self, state: RunState, statuses: Mapping[CallId, CallStatus]) -> bool:
        """Return whether a run has ended without success; omitted items of a map do not count."""
        if state.status not in (RunStatus.FAILED, RunStatus.CANCELLED):
            return False
        if any(not self._retries(state.id, id_) for id_ in _without_result(statuses)):
            return True
        if state.status is RunStatus.CANCELLED:
            has_lost_work = bool(state.unrecorded) or self._has_cancelled_non_step(state.id)
            return has_lost_work and bool(
                find_cancelled_scopes(self.database, [Cancellable(state.id)])
            )
        pointers = (read_pointer(failure.position) for failure in self._own_failures(state.id))
        return any(not (pointer and pointer.keep) for pointer in pointers)

    def _has_cancelled_non_step(self, run_id: RunId) -> bool:
        """Return whether a call has ended without a result that no composition can omit."""
        is_lost = SQL(IS_UNFINISHED), CallRow.status.in_(_WITHOUT_RESULT), CallRow.canvas == ""
        where = CallRow.run_id == run_id, *is_lost, CallRow.socket.contains(".")
        return bool(select(self.database, [CallRow.id], *where, limit=1))

    def _failures(self, run_id: RunId) -> list[_Failure]:
        fields = [CallRow.id, CallRow.canvas, NEEDS_NO_ATTENTION]
        where = CallRow.run_id == run_id, SQL(IS_UNFINISHED), CallRow.status == CallStatus.FAILED
        query = CallRow.select(*fields).where(*where)
        return [_Failure(*row) for row in self.database.rows(query)]

    def _own_failures(self, run_id: RunId) -> list[_Failure]:
        own = (failure for failure in self._failures(run_id) if not failure.needs_no_attention)
        return [failure for failure in own if not self._retries(run_id, failure.id)]

    @reading
    def failed_clean_ups(self, run_id: RunId) -> list[CallId]:
        """Return the failed handlers of a run, and failed steps that handlers have returned."""
        return [
            failure.id
            for failure in self._own_failures(run_id)
            if (pointer := read_pointer(failure.position)) and pointer.cleans_up
        ]

    @idempotent_writing
    def _replace(
        self, network: str, latest: Mapping[CallId, CallId], works: Sequence[_Work], delay: float
    ) -> Restarts:
        database = self.database
        rows = CanvasRows(database)
        ids = [id_ for work in works for id_ in self._outermost_calls(work)]
        canvases = rows.lock(ids)
        bump_revision(database)  # after the canvases, as in a commit; senders take turns here
        lock_records(database, ids)  # a retry takes turns with this: `refuse_cancelled`
        keys = ReusedKeys(database)
        present = keys.present(network, list(latest))
        # Meanwhile, another sender may have renewed a key, or a user may have retried the work.
        unchanged = {first: last for first, last in latest.items() if present[first] == last}
        found, obstacles = self._find(list(unchanged.values()))
        for work in found:
            # Not the run as a whole: the account of an agent may not cancel one.
            outermost = self._outermost_calls(work)
            drop(database, [alone(id_) for id_ in outermost])
            for id_ in sorted(canvases.keys() & outermost):
                Closing(rows, CANCELLED).cancel(canvases[id_])  # this frees its place in a limit
        runs = {id_: work.run_id for work in found for id_ in work.calls}
        free = {first: last for first, last in unchanged.items() if last in runs}
        renewed = keys.renew(network, free, delay) if free else {}
        now = database.clock.now()
        events = [
            Event(
                id=0,
                at=now,
                kind="call",
                object=last,
                action="replayed",
                note=AS_NEW_CALL + renewed[first],
                network=network,
                run_id=runs[last],
            )
            for first, last in free.items()
        ]
        write_events(database, events)
        return Restarts(present | renewed, obstacles)

    def _outermost_calls(self, work: _Work) -> list[CallId]:
        """Return the calls whose cancellation prevents all retries; steps end with their canvas."""
        failures = self._failures(work.run_id) if work.is_whole_run else []
        return sorted({*work.calls, *(failure.id for failure in failures if not failure.position)})


def _without_result(statuses: Mapping[CallId, CallStatus]) -> list[CallId]:
    return [id_ for id_, status in statuses.items() if status in _WITHOUT_RESULT]
