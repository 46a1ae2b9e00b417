"""Which runs are open: a call of the run is on its way, or a repair can still continue it.

For example, a run whose step has a dead letter is open. One that has missed its deadline, was
undone or was restarted is not, although it has failed too.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress

from peewee import SQL

from flowctl.errors import StateDenied
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.messages import PURGED, REJECTED, REMOVED
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.runs import RunState
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
from flowctl.state.calls.call_conditions import NEEDS_NO_ATTENTION
from flowctl.state.calls.call_rows import list_calls
from flowctl.state.calls.dropped import find_cancelled
from flowctl.state.calls.runs import Runs
from flowctl.state.calls.settlements import Settlements
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.traffic_tables import IS_UNFINISHED, IS_UNRUN, CallRow
from flowctl.state.db.unsettled_calls import IS_FINAL, is_repeated

_DECIDED = (REJECTED, BY_USER.type)


class OpenRuns(Repository):
    """Runs in which calls may yet run."""

    def among(
        self, run_ids: Collection[str], states: Mapping[RunId, RunState] | None = None
    ) -> set[str]:
        """Return those of these runs that are open; pass their `states` if they were read.

        A run without a state is open, because its first message may be queued.
        """
        known = Runs(self.database).states(run_ids) if states is None else states
        ended = [state for id_ in run_ids if (state := known.get(RunId(id_))) and state.has_ended]
        with_losses = [state.id for state in ended if state.ended > state.finished]

        returning = {state.id for state in ended if state.failed}
        with suppress(StateDenied):  # an account that may only call
            returning = self._with_returning_calls(with_losses) if with_losses else set()
        return set(run_ids) - ({state.id for state in ended} - returning)

    @reading
    def _with_returning_calls(self, run_ids: list[RunId]) -> set[RunId]:
        """Return the runs with a failure that can be retried, or a message that can return."""
        has_failed = (CallRow.status == CallStatus.FAILED) & ~NEEDS_NO_ATTENTION & ~SQL(IS_FINAL)
        is_left = CallRow.error.startswith(f"{PURGED}:") | CallRow.error.startswith(f"{REMOVED}:")
        where = SQL(IS_UNFINISHED), has_failed | (SQL(IS_UNRUN) & is_left), ~is_repeated()
        lost = [
            call
            for chunk in chunks(run_ids)
            for call in list_calls(self.database, CallRow.run_id.in_(chunk), *where)
            if not _is_passed_over(call)
        ]

        cancelled = find_cancelled(self.database, map(Cancellable.of_record, lost))
        replayed = Settlements(self.database).repeating_runs({c.id: c.run_id for c in lost})
        return {
            call.run_id
            for call in lost
            if call.id not in cancelled and (call.id not in replayed or call.is_clean_up_step)
        }


def _is_passed_over(call: Call) -> bool:
    """Return whether a composition has ended by a decision, or takes no retry of a failed step."""
    if call.status is not CallStatus.FAILED or call.failure is None:
        return False
    if call.failure.call_id not in ("", call.id) and call.failure.reason in _DECIDED:
        return True

    pointer = read_pointer(call.canvas)
    return pointer is not None and (pointer.keep or call.failure.reason == REJECTED)
