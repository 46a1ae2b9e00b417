"""Gives keys new calls after their work has failed or was cancelled: `restart_failed` of a send.

The new ID follows from the former one (`reused_keys.py`), so two senders who see the same failure
send the same call. The former work is cancelled in the same transaction: its records stay, but no
retry can run it beside the new call.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from peewee import SQL

from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.runs import RunStatus
from flowctl.model.ids import CallId, RunId, alone
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.calls.call_conditions import NEEDS_NO_ATTENTION
from flowctl.state.calls.canvas_closing import Closing
from flowctl.state.calls.canvas_rows import CANCELLED, CanvasRows
from flowctl.state.calls.dropped import drop, find_cancelled_scopes
from flowctl.state.calls.reused_keys import ReusedKeys
from flowctl.state.calls.runs import Runs
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Repository, idempotent_writing, reading
from flowctl.state.db.rows import bump_revision, select
from flowctl.state.db.traffic_tables import IS_UNFINISHED, CallRow, EventRow
from flowctl.state.records.retention import awaits_dropped_steps

_WITHOUT_RESULT = (CallStatus.FAILED, CallStatus.CANCELLED)


class Restarts(NamedTuple):
    """The outcome of `RestartedKeys.restart`."""

    ids: dict[CallId, CallId]
    """The calls that have the keys now, by the first IDs of the keys."""
    failed_clean_ups: Sequence[CallId] = ()
    """The handlers whose failures have kept keys from starting again."""


class _Work(NamedTuple):
    """What has ended without success: a whole run, or one call that a task has sent in a run."""

    run_id: RunId
    calls: Sequence[CallId]
    """The calls of the keys; the arguments of one call may have one each."""
    is_whole_run: bool


class _Failure(NamedTuple):
    id: CallId
    position: str
    needs_no_attention: bool


class RestartedKeys(Repository):
    """Keys that start again."""

    def restart(self, network: str, latest: Mapping[CallId, CallId], delay: float) -> Restarts:
        """Renew the keys whose work has ended without success; `latest` is from `keys.present`."""
        unsuccessful, clean_ups = self._find(list(latest.values()))
        ids = self._replace(network, latest, unsuccessful, delay) if unsuccessful else dict(latest)
        return Restarts(ids, clean_ups)

    @reading
    def _find(self, ids: Sequence[CallId]) -> tuple[list[_Work], list[CallId]]:
        """Return the work of these calls that may start again, and the failed clean-ups of more."""
        by_run = defaultdict[RunId, dict[CallId, CallStatus]](dict)
        fields = [CallRow.id, CallRow.run_id, CallRow.status]
        for chunk in chunks(ids):
            rows = select(self.database, fields, CallRow.id.in_(chunk), ~awaits_dropped_steps())
            for id_, run_id, status in rows:
                if status in TERMINAL:
                    by_run[run_id][id_] = status
        states = Runs(self.database).states(by_run)
        unsuccessful: list[_Work] = []
        clean_ups: list[CallId] = []
        for run_id, statuses in by_run.items():
            if CallId(run_id) not in statuses:
                works = [_Work(run_id, [id_], False) for id_ in self._without_result(statuses)]
            elif self._has_run_failed(run_id, states[run_id].status, statuses):
                works = [_Work(run_id, list(statuses), True)]
            else:
                works = []
            # A later retry of such a handler would undo the work of the new call.
            failed_handlers = self._failed_clean_ups(run_id) if works else []
            clean_ups += failed_handlers
            unsuccessful += [] if failed_handlers else works
        return unsuccessful, clean_ups

    def _without_result(self, statuses: Mapping[CallId, CallStatus]) -> list[CallId]:
        ended = [id_ for id_, status in statuses.items() if status in _WITHOUT_RESULT]
        return [id_ for id_ in ended if not self._is_retried(id_)]

    def _is_retried(self, call_id: CallId) -> bool:
        """Return whether a new call of the same run has taken the place of a failed one."""
        is_retry = EventRow.action == "sent again", EventRow.note.startswith(AS_NEW_CALL)
        where = EventRow.object == call_id, *is_retry
        return bool(select(self.database, [EventRow.object], *where, limit=1))

    def _has_run_failed(
        self, run_id: RunId, status: RunStatus, statuses: Mapping[CallId, CallStatus]
    ) -> bool:
        """Return whether a run has ended without success; omitted items of a map do not count."""
        if status not in (RunStatus.FAILED, RunStatus.CANCELLED):
            return False
        if self._without_result(statuses):
            return True
        if status is RunStatus.CANCELLED:
            return bool(find_cancelled_scopes(self.database, [Cancellable(run_id)]))
        pointers = (read_pointer(failure.position) for failure in self._own_failures(run_id))
        return any(not (pointer and pointer.keep) for pointer in pointers)

    def _failures(self, run_id: RunId) -> list[_Failure]:
        fields = [CallRow.id, CallRow.canvas, NEEDS_NO_ATTENTION]
        where = CallRow.run_id == run_id, SQL(IS_UNFINISHED), CallRow.status == CallStatus.FAILED
        query = CallRow.select(*fields).where(*where)
        return [_Failure(*row) for row in self.database.rows(query)]

    def _own_failures(self, run_id: RunId) -> list[_Failure]:
        own = (failure for failure in self._failures(run_id) if not failure.needs_no_attention)
        return [failure for failure in own if not self._is_retried(failure.id)]

    def _failed_clean_ups(self, run_id: RunId) -> list[CallId]:
        return [
            failure.id
            for failure in self._own_failures(run_id)
            if (pointer := read_pointer(failure.position)) and pointer.cleans_up
        ]

    @idempotent_writing
    def _replace(
        self, network: str, latest: Mapping[CallId, CallId], works: Sequence[_Work], delay: float
    ) -> dict[CallId, CallId]:
        rows = CanvasRows(self.database)
        canvases = rows.lock([id_ for work in works for id_ in self._outermost_calls(work)])
        bump_revision(self.database)  # after the canvases, as in a commit; senders take turns here
        keys = ReusedKeys(self.database)
        present = keys.present(network, list(latest))
        # Meanwhile, another sender may have renewed a key, or a user may have retried the work.
        unchanged = [last for first, last in latest.items() if present[first] == last]
        works, _ = self._find(unchanged)
        for work in works:
            # Not the run as a whole: the account of an agent may not cancel one.
            outermost = self._outermost_calls(work)
            drop(self.database, [alone(id_) for id_ in outermost])
            for id_ in sorted(canvases.keys() & outermost):
                Closing(rows, CANCELLED).cancel(canvases[id_])  # this frees its place in a limit
        ended = {id_ for work in works for id_ in work.calls}
        free = {first: last for first, last in latest.items() if last in ended}
        return present | (keys.renew(network, free, delay) if free else {})

    def _outermost_calls(self, work: _Work) -> list[CallId]:
        """Return the calls whose cancellation prevents all retries; steps end with their canvas."""
        failures = self._failures(work.run_id) if work.is_whole_run else []
        return sorted({*work.calls, *(failure.id for failure in failures if not failure.position)})
