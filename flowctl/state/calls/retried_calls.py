"""Retries and gives up failed calls, and reopens purged ones whose messages return.

A failure is retried in one of two ways. Either its own message returns, and the same record becomes
`queued` again. Or a new call in the same run names it in `replays`, and the failed record stays.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, NamedTuple

from msgspec import structs
from peewee import SQL

from flowctl.errors import Refused, StateDenied
from flowctl.model.calls.call_events import AWAITED, BY_USER
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.canvas import Breakage, Canvas
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas_transaction import StepEnd
from flowctl.state.calls.call_deletion import CallDeletion
from flowctl.state.calls.call_rows import lock_records
from flowctl.state.calls.call_starts import clear_starts
from flowctl.state.calls.canvas import Canvases
from flowctl.state.calls.canvas_failures import CanvasFailures
from flowctl.state.calls.canvas_rows import CanvasRows
from flowctl.state.calls.dropped import find_cancelled, find_cancelled_scopes
from flowctl.state.calls.kept_places import free_unless_needed, keeping_canvases
from flowctl.state.calls.parked import ParkedMessages
from flowctl.state.calls.run_rows import count_finished
from flowctl.state.calls.settlements import Repair, Settlement, Settlements
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import among, select, write_events
from flowctl.state.db.traffic_tables import HAS_FAILED, IS_UNRUN, CallRow
from flowctl.state.networks.call_ends import record_cancelled, record_reopened
from flowctl.state.records.retention import awaits_dropped_steps
lazy from flowctl.state.calls import former_records, outbox

_AWAITED = f"SELECT object, at FROM event WHERE object = {{0}} AND action = '{AWAITED}'"


class Resend(NamedTuple):
    """A failed call with the message that retries it."""

    call: Call
    outgoing: Outgoing
    is_letter: bool = False
    """Whether the message replaces a dead letter."""
    restarts_canvas: bool = False

    @property
    def is_new_call(self) -> bool:
        """Whether another call does the work, and the failed record stays."""
        return self.outgoing.message.id != self.call.id


class RetriedCalls(Repository):
    """Reopens failed calls."""

    def reopen(self, ids: Sequence[str]) -> int:
        """Reopen these failed calls, so that their next outcome counts; return their number.

        Do this before the messages are sent: outcomes of closed calls are not recorded. Calls that
        did not fail or are not recorded are unchanged.
        """
        return sum(map(self._reopen_failed, chunks(ids)))

    @writing
    def store(self, resends: Sequence[Resend]) -> tuple[list[Resend], list[Outgoing]]:
        """Retry failures: take their dead letters, settle them, and put the messages in the outbox.

        Returns the retries that no other command has made first, and the messages to publish.

        Raises:
            Refused: a call was cancelled; nothing is changed.
        """
        parked = ParkedMessages(self.database)
        calls = {resend.call.id: resend.call for resend in resends}
        # A dead letter may stand for a call that is not recorded as failed.
        failed = [call for call in calls.values() if call.finished_at]
        self._lock_canvases(failed)
        lock_records(self.database, [call.id for call in failed])
        repaired = {call.id for call in failed} - {call.id for call in self.find_pending(failed)}

        pending = [resend for resend in resends if resend.call.id not in repaired]
        taken = parked.delete_letters([one.call.id for one in pending if one.is_letter])
        pending = [one for one in pending if not one.is_letter or one.call.id in taken]

        same = [resend for resend in pending if not resend.is_new_call]
        for chunk in chunks([resend.call for resend in same]):
            self._reopen_uncancelled(chunk)
        outgoing = parked.send([resend.outgoing for resend in same])

        new = [self._in_outer_canvas(resend) for resend in pending if resend.is_new_call]
        new = [resend for resend in new if self._retry_as_new_call(resend.call, resend.outgoing)]
        outgoing += [resend.outgoing for resend in new if not resend.outgoing.delay]
        return [*same, *new], outgoing

    def _lock_canvases(self, calls: Sequence[Call]) -> None:
        """Lock the canvases of steps before their records, as a commit does."""
        pointers = (read_pointer(call.canvas) for call in calls if call.canvas)
        CanvasRows(self.database).lock({pointer.canvas for pointer in pointers if pointer})

    def _in_outer_canvas(self, resend: Resend) -> Resend:
        """Close the reports of a canvas that starts again, and give the new call its position."""
        if not resend.restarts_canvas:
            return resend
        position = self._canvas_failures().abandon(resend.call.id)
        message = structs.replace(resend.outgoing.message, canvas=position)
        return resend._replace(outgoing=structs.replace(resend.outgoing, message=message))

    def _reopen_uncancelled(self, calls: Sequence[Call]) -> None:
        ids = [call.id for call in calls]
        is_failed = among(self.database, CallRow.id, ids), SQL(HAS_FAILED)
        failed = {id_ for (id_,) in select(self.database, [CallRow.id], *is_failed)}
        if failed:  # a call that is open again needs its message, also to end as cancelled
            self._reopen_failed(sorted(failed))
            self._refuse_cancelled([call for call in calls if call.id in failed])

    def _retry_as_new_call(self, call: Call, outgoing: Outgoing) -> bool:
        """Settle a failure with a new call of its run; return whether its message was stored.

        Raises:
            Refused: the call was cancelled, or another command has retried it as another call.
        """
        self._refuse_cancelled([call])

        settlements = Settlements(self.database)
        earlier = settlements.retries([call.id]).get(call.id, set())
        if others := earlier - {outgoing.message.id}:
            remedy = f"flowctl show call {min(others)} shows what became of that retry"
            raise Refused(f"call {call.id} was already retried as {min(others)}", remedy=remedy)

        if not earlier:
            settlements.add([Settlement(call.id, Repair.RETRIED, outgoing.message.id)])
            outbox.put(self.database, [("", outgoing)])
        return not earlier

    def _refuse_cancelled(self, calls: Sequence[Call]) -> None:
        """Raise `Refused` if one of these calls was cancelled since its retry was checked.

        Call this in the transaction that opens the retry. A restart of the key then either sees
        the retry, or has cancelled the call (`restarted_keys.py`).
        """
        lock_records(self.database, [call.id for call in calls])
        # Only a dead letter shows whether the cancellation of a whole run covers a call.
        without_runs = [Cancellable.of_record(call)._replace(cleans_up=True) for call in calls]
        if cancelled := find_cancelled(self.database, without_runs):
            call_id = min(cancelled)
            raise Refused(
                f"call {call_id} was just cancelled, or its key has started again",
                remedy=f"flowctl show call {call_id}",
            )

    def restore(self, ids: Sequence[str], *, sent_at: datetime | None = None) -> int:
        """Reopen those of these calls that ended without a worker, because their messages return.

        `sent_at` is the time of new messages with the same key.
        """
        values = {"sent_at": sent_at, "attempt": 1} if sent_at else {}
        return sum(self._reopen(chunk, SQL(IS_UNRUN), **values) for chunk in chunks(ids))

    @reading
    def find_requeued(self, ids: Sequence[str]) -> set[str]:
        """Return those of these calls that were reopened, and that no worker has received since."""
        is_queued = CallRow.status == CallStatus.QUEUED
        parts = (
            select(self.database, [CallRow.id], CallRow.id.in_(chunk), is_queued)
            for chunk in chunks(ids)
        )
        return {id_ for rows in parts for (id_,) in rows}

    @reading
    def find_finished(self, ids: Sequence[str]) -> set[str]:
        """Return those of these calls that are recorded as finished."""
        query = "SELECT id FROM call WHERE id = {0} AND status || '' = 'finished'"
        return {id_ for (id_,) in look_up(self.database, query, [(id_,) for id_ in ids])}

    def find_retries(self, calls: Sequence[Call]) -> dict[CallId, set[CallId]]:
        """Return the new calls with which these were retried in their runs."""
        return Settlements(self.database).retries([call.id for call in calls])

    @reading
    def find_pending(self, calls: Sequence[Call]) -> list[Call]:
        """Return those of these failed calls that were not retried or reopened since being read."""
        ends = {call.id: call.finished_at for call in calls}
        taken = set(self.find_retries(calls))
        fields = [CallRow.id, CallRow.status, CallRow.finished_at]
        for chunk in chunks(list(ends)):
            named = among(self.database, CallRow.id, chunk)
            for id_, status, end in select(self.database, fields, named):
                if status is not CallStatus.FAILED or end != ends[id_]:
                    taken.add(id_)
        return [call for call in calls if call.id not in taken]

    @reading
    def find_sent_again(self, sent_at: Mapping[CallId, datetime | None]) -> set[str]:
        """Return the calls whose records are of a send with the same key after `sent_at`.

        A later send that has ended without running does not count.
        """
        fields = [CallRow.id, CallRow.sent_at]
        return {
            id_
            for chunk in chunks(list(sent_at))
            for id_, latest in select(
                self.database, fields, CallRow.id.in_(chunk), SQL(f"NOT {IS_UNRUN}")
            )
            if latest and (earlier := sent_at[id_]) and latest > earlier
        }

    @writing
    def give_up(self, ids: Sequence[str]) -> None:
        """Record these failed calls as cancelled, and delete their dead letters.

        For a running canvas, that is final. A map with `omit_cancelled` continues without them.
        """
        canvases = Canvases(self.database)
        rows = canvases.rows
        keeping = rows.lock(keeping_canvases(self.database, ids))  # before their records
        if omitted := CanvasFailures(rows).omitted_steps(ids):
            canvases.end_steps([StepEnd(at.pointer, at.cause, at.cause, BY_USER) for at in omitted])
            count_finished(self.database, (), canvases.finished.elements())
        CanvasFailures(rows).give_up(ids)
        for chunk in chunks(ids):
            failed = [among(self.database, CallRow.id, chunk), SQL(HAS_FAILED)]
            record_cancelled(self.database, failed, BY_USER)
        free_unless_needed(rows, keeping)
        Settlements(self.database).add([Settlement(CallId(id_), Repair.GIVEN_UP) for id_ in ids])
        ParkedMessages(self.database).delete_letters(ids)

    @writing
    def forget(self, ids: Sequence[str]) -> set[str]:
        """Delete failed calls with their dead letters; return the calls that had either."""
        database = self.database
        is_deletable = among(database, CallRow.id, ids), SQL(HAS_FAILED), ~awaits_dropped_steps()
        recorded = {id_ for (id_,) in select(database, [CallRow.id], *is_deletable)}
        CallDeletion(database).delete(is_deletable, len(ids) + 1, chunk=len(ids) + 1)
        return recorded | ParkedMessages(database).delete_letters(ids)

    def find_awaited(self, calls: Sequence[Call]) -> list[Call]:
        """Return those of these calls whose retry a gather or join awaits, in uncancelled runs."""
        ended = [call for call in calls if call.status is CallStatus.FAILED or call.is_unrun]
        with suppress(StateDenied):  # an account that may only call
            return self._find_awaited(ended) if ended else []
        return []

    @reading
    def _find_awaited(self, calls: Sequence[Call]) -> list[Call]:
        # The event has the time at which its call ended, so that of an earlier failure is ignored.
        ends = set(look_up(self.database, _AWAITED, [(call.id,) for call in calls]))
        awaited = [
            call
            for call in calls
            if call.finished_at and (call.id, micros(call.finished_at)) in ends
        ]
        cancelled = find_cancelled_scopes(self.database, map(Cancellable.of_record, awaited))
        return [call for call in awaited if call.id not in cancelled]

    @reading
    def breakages(
        self, *, canvases: Sequence[str] = (), causes: Sequence[str] = ()
    ) -> list[Breakage]:
        """Return where these canvases have failed, and where these calls have failed a canvas."""
        return self._canvas_failures().breakages(canvases, causes)

    @reading
    def failed_canvases(self, calls: Sequence[Call]) -> dict[CallId, CallId]:
        """Return the canvas of each of these calls that has failed with the one that it started.

        A canvas with a final failure has no breakage while its handler is retried.
        """
        ids = [call.id for call in calls if call.status is CallStatus.FAILED]
        query = "SELECT id FROM canvas WHERE id = {0} AND failed"
        failed = [id_ for (id_,) in look_up(self.database, query, [(id_,) for id_ in ids])]
        return former_records.relayed_failures(calls) | {id_: id_ for id_ in failed}

    @reading
    def find_omitted(self, steps: Sequence[Call]) -> set[CallId]:
        """Return those of these failed steps whose failures a canvas omits or keeps."""
        pointers = {step.id: read_pointer(step.canvas) for step in steps}
        omitted = {id_ for id_, pointer in pointers.items() if pointer and pointer.keep}
        others = sorted(pointers.keys() - omitted)
        return omitted | former_records.omitted_steps(CanvasRows(self.database), others)

    @reading
    def find_reports(
        self, canvases: Sequence[CallId], steps: Sequence[str]
    ) -> dict[CallId, Canvas]:
        """Return the canvas of each call that carries the failure of these canvases or steps."""
        return self._canvas_failures().carriers(canvases, steps)

    def _canvas_failures(self) -> CanvasFailures:
        return CanvasFailures(CanvasRows(self.database))

    @writing
    def _reopen_failed(self, ids: Sequence[str]) -> int:
        is_failed = SQL(HAS_FAILED)
        failed = select(self.database, [CallRow.id], CallRow.id.in_(list(ids)), is_failed)
        count = self._reopen(ids, is_failed)
        clear_starts(self.database, [id_ for (id_,) in failed])
        Settlements(self.database).add([Settlement(id_, Repair.RETRIED, id_) for (id_,) in failed])
        return count

    @writing
    def _reopen(self, /, ids: Sequence[str], condition: Any, **values: Any) -> int:
        failed: list[Any] = [CallRow.id.in_(list(ids)), condition]
        fields = (CallRow.id, CallRow.network, CallRow.run_id, CallRow.error)

        now = self.database.clock.now()
        write_events(
            self.database,
            [
                Event(
                    id=0,
                    at=now,
                    kind="call",
                    object=id_,
                    action="sent again",
                    note=f"after {error}",
                    network=network,
                    run_id=run_id,
                )
                for id_, network, run_id, error in select(self.database, fields, *failed)
            ],
        )

        count = record_reopened(self.database, failed, CallStatus.QUEUED, **values)

        # A duplicate of a failed step may move, as during a renaming, but does not run again.
        has_ended = CallRow.status.in_([CallStatus.FAILED, CallStatus.CANCELLED])
        rows = select(self.database, [CallRow.id], CallRow.id.in_(list(ids)), has_ended)
        ended = {id_ for (id_,) in rows}
        self._canvas_failures().reopen([id_ for id_ in ids if id_ not in ended])
        return count
