"""Cancellation of calls, canvases and runs: requested here, polled by the workers.

Queued calls may not be recorded yet, so only IDs are stored. Workers end matching calls that run,
and drop matching deliveries. They confirm that in `worker_reports.py`.

A cancellation is a row of the table `dropped`. Workers read the rows in the order of their numbers
(positions). The key of the row says what is cancelled:

- `ID` cancels a run, which has the ID of its first call; but not the calls that clean up.
- `steps/ID` and `part/PATH/ID` (`steps_of`) cancel the steps of a canvas or of a part of it, except
  its handlers (`canvas_closing.py`).
- `closed/ID` (`with_dropped_steps`) keeps a later send from using that ID (`reused_keys.py`).
- `returning/ID` (`with_returning_steps`) only marks a run (`returning_steps.py`).
- `call/ID` (`alone`) cancels one call.
- `spared/ID` lets its running attempt finish, unless `not-spared/ID` exists too.
- `tagged/...` (`TagRule`) cancels the calls of earlier runs with some tags, before they start.
- `withheld/ID` lets a tagged step fail at its start, if other work would end with its cancellation.
- With a prefix such as `shop:` (`in_network`), a key applies only to that network.

`find_cancelled` alone decides what these keys mean for a call (`dropped.py`).
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from datetime import datetime
from typing import Any

from msgspec.structs import replace
from peewee import SQL

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.addresses import QueueName, network_of, split_queue
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.failed_tickets import Aftermath, after_cancellation
from flowctl.model.calls.joining import FIELD_KEY
from flowctl.model.calls.messages import Message
from flowctl.model.calls.pointers import HANDLER_MARK
from flowctl.model.calls.tickets import Tickets
from flowctl.model.ids import CallId, RunId, alone, in_network
from flowctl.model.networks.collectors import Collectors
from flowctl.model.states import ACTIVE, TERMINAL, CallStatus
from flowctl.state.calls.approvals import released_ids
from flowctl.state.calls.call_rows import write_omissions
from flowctl.state.calls.canvas_closing import Closing, close_for_handlers, has_succeeded
from flowctl.state.calls.canvas_rows import CANCELLED, CanvasRows, patterns_of
from flowctl.state.calls.dropped import Cancellation, cancelled_names, drop, keys_to_cancel
from flowctl.state.calls.event_matching import withdraw_event
from flowctl.state.calls.gathers import forget_progress
from flowctl.state.calls.join_values import load_values, take
from flowctl.state.calls.outbox import put
from flowctl.state.calls.tag_requests import with_present_networks
from flowctl.state.calls.waits import Waits
from flowctl.state.db.advisory_locks import lock_joins
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.rows import among, announce_cancellation, select, update, write_events
from flowctl.state.db.traffic_tables import (
    IS_OPEN_CALL,
    IS_UNRUN,
    WAITS_UNSTARTED,
    CallRow,
    HeldCallRow,
    SlotRow,
)
from flowctl.state.networks.call_ends import record_cancelled
from flowctl.state.networks.collectors import read_collectors
from flowctl.state.networks.removal import reopen_left_values
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.calls import dropped

_KEEPS_RESULT = "its composition keeps its result; any other calls are cancelled by a user"
_CLEANS_UP_PATTERN = '%"cleans_up":true%'
"""Matches a stored `Message` with that flag; `**` is peewee's ILIKE."""
_WAITING_VALUES = f"""SELECT id, network FROM call WHERE run_id = {{0}} AND {IS_OPEN_CALL}
AND {WAITS_UNSTARTED} AND (SELECT 1 FROM slot WHERE call_id = call.id LIMIT 1) = 1"""


class Cancels(Repository):
    """Requests to cancel calls, canvases and runs."""

    @writing
    def cancel(self, call_id: CallId, *, interrupts: bool = True) -> None:
        """Cancel a call that runs, is queued or held, or waits in a join by a field.

        A queued or held call may not be recorded yet.
        Without `interrupts`, an attempt that runs may finish.

        Raises:
            Refused: it has ended, or does not wait for a worker.
        """
        announce_cancellation(self.database)
        now = self.database.clock.now()
        reopen_left_values(self.database, [call_id])

        # A purged message may be restored.
        is_not_purged = ~(SQL(IS_UNRUN) & (CallRow.status == CallStatus.CANCELLED))
        rows = select(self.database, [CallRow.status], CallRow.id == call_id, is_not_purged)
        # A call without a record may be queued, so it counts as active.
        status = next((status for (status,) in rows), CallStatus.RECEIVED)
        if status is CallStatus.WAITING and self._end_wait(call_id, now):
            status = CallStatus.QUEUED

        if status not in ACTIVE:
            raise Refused(
                f"call {call_id} is {status}: there is nothing to cancel",
                remedy=f"use `flowctl cancel --run {call_id}` to cancel its whole run with all "
                "queued calls",
            )

        drop(self.database, keys_to_cancel(self.database, call_id, interrupts=interrupts))

    @writing
    def revoke(self, call_id: CallId, interrupts: bool, network: str) -> None:
        """Cancel a call for Celery's `revoke`, unless it has ended or is in another network."""
        announce_cancellation(self.database)
        has_ended = CallRow.id == call_id, CallRow.status.in_(sorted(TERMINAL))
        if not select(self.database, [CallRow.id], *has_ended):
            keys = keys_to_cancel(self.database, call_id, interrupts=interrupts)
            drop(self.database, [in_network(network, key) for key in keys])

    def _end_wait(self, call_id: CallId, now: datetime) -> bool:
        """Let a call no longer wait for a decision or for an answer; return whether it did."""
        if Waits(self.database).queue_of(call_id):
            withdraw_event(self.database, call_id)
            return True  # the scheduler returns it to its queue
        # Other joins would pair the values behind it wrongly, or never complete.
        of_call = SlotRow.call_id == call_id, SlotRow.key.startswith(FIELD_KEY)
        if not (rows := select(self.database, [SlotRow.socket], *of_call)):
            return False
        aftermath = self._aftermath_of_value(call_id, rows[0][0], now)
        if not self._delete_join_values([call_id]):
            return False
        self._cancel_waiting([CallRow.id == call_id])
        if aftermath:
            self._write_aftermath(call_id, aftermath)
            update(self.database, CallRow, [CallRow.id == call_id], outputs=aftermath.outputs)
        return True

    def _write_aftermath(self, call_id: CallId, aftermath: Aftermath) -> None:
        put(self.database, [(call_id, sent) for sent in aftermath.outgoing])
        write_omissions(self.database, aftermath.records)

    def _aftermath_of_value(
        self, call_id: CallId, queue: QueueName, now: datetime
    ) -> Aftermath | None:
        """Return what follows for the gathers and joins that wait for a value in a join by a field.

        Raises:
            Refused: a gather or join may wait, and this account cannot read the value.
        """
        collectors = read_collectors(self.database, network_of(queue))
        if not collectors.reach(queue):
            return None
        if (account := Accounts(self.database).current()) and account.hides_payloads:
            raise Refused(
                f"{account.name} may not read the value of call {call_id}, "
                "for which a gather or join may wait",
                remedy=f"use `flowctl cancel --run {call_id}` to cancel its whole run",
            )
        for _, slot in load_values(self.database, SlotRow.call_id == call_id):
            return _aftermath(collectors, queue, slot.message, now)
        return None

    @writing
    def cancel_canvas(self, canvas_id: CallId) -> bool:
        """Close a canvas and those nested in it; return whether it exists.

        Raises:
            Refused: only its clean-up after a success is left.
        """
        rows = CanvasRows(self.database)
        canvas = rows.lock([canvas_id]).get(canvas_id)
        announce_cancellation(self.database)  # after the lock of the canvas, as in a commit
        if canvas is None:
            return False
        if has_succeeded(rows, canvas):
            raise Refused(
                f"it is too late to cancel call {canvas_id}: only `always` handlers are left",
                remedy=f"to stop a handler, cancel its own call: flowctl trace {canvas_id}",
            )
        Closing(rows, CANCELLED).cancel(canvas)
        return True

    def cancel_run(self, run_id: RunId) -> Cancelled:
        """Cancel a run: canvases and waiting joins now, other calls when workers reach them.

        Canvases with handlers are only closed, and end after these.
        """
        return self.cancel_runs([run_id])[0]

    @writing
    def cancel_runs(self, run_ids: Sequence[RunId]) -> list[Cancelled]:
        """Do the same as `cancel_run` for some hundred runs."""
        in_runs = among(self.database, CallRow.run_id, run_ids)
        ids = CallRow.select(CallRow.id).where(in_runs)
        canvases = self._lock_canvases(CanvasRow.id.in_(ids))
        announce_cancellation(self.database)  # after the locks of the canvases, as in a commit
        reopen_left_values(self.database, ids)

        in_scope = [in_runs, *self._outside_of_clean_up(in_runs)]
        values = self._delete_join_values(CallRow.select(CallRow.id).where(*in_scope))
        drop(self.database, run_ids)

        rows = CanvasRows(self.database)
        trees = rows.trees(canvases).values()
        outermost = {tree.id for tree in trees if not (tree.nest or tree.cleans_up)}
        kept_canvases = close_for_handlers(rows, canvases)
        rows.forget(sorted(set(canvases) - kept_canvases))
        self._end_waiting(in_scope, kept_canvases)

        succeeded = _succeeded(rows, outermost & kept_canvases)
        too_late = {tree.run_id for tree in trees if tree.id in succeeded}
        ending = outermost - succeeded
        too_late -= {tree.run_id for tree in trees if tree.id in ending}

        calls_by_run = self._count_by_run(in_runs, CallRow.status.in_(list(ACTIVE)))
        values_by_run = self._count_by_run(among(self.database, CallRow.id, values))
        canvases_by_run = Counter(tree.run_id for tree in trees)
        cancelled = [
            Cancelled(
                run_id=run_id,
                calls=calls_by_run[run_id],
                values=values_by_run[run_id],
                canvases=canvases_by_run[run_id],
                had_succeeded=run_id in too_late,
            )
            for run_id in run_ids
        ]

        write_events(self.database, list(map(self._event_of, cancelled)))
        return cancelled

    def _count_by_run(self, *where: Any) -> Counter[str]:
        return Counter(run_id for (run_id,) in select(self.database, [CallRow.run_id], *where))

    def _event_of(self, cancelled: Cancelled) -> Event:
        return Event(
            id=0,
            at=self.database.clock.now(),
            kind="run",
            object=cancelled.run_id,
            action=cancelled.outcome,
            note=_KEEPS_RESULT if cancelled.had_succeeded else BY_USER.message,
            run_id=cancelled.run_id,
        )

    @writing
    def find_succeeded(self, ids: Collection[CallId]) -> set[CallId]:
        """Return those of these calls whose canvases it is too late to cancel."""
        return _succeeded(CanvasRows(self.database), ids)

    def _outside_of_clean_up(self, in_runs: Any) -> list[Any]:
        """Return the conditions that exclude the held calls and values that follow from handlers.

        Raises:
            Refused: a run has handlers, and this account cannot read its waiting messages.
        """
        database = self.database
        is_handler = CallRow.canvas.contains(HANDLER_MARK)
        with_handlers = sorted(self._count_by_run(in_runs, is_handler))
        if not with_handlers:
            return []
        ids = CallRow.select(CallRow.id).where(among(database, CallRow.run_id, with_handlers))
        tables: tuple[Any, ...] = (SlotRow, HeldCallRow)
        account = Accounts(database).current()
        if account is None or not account.hides_payloads:
            return [CallRow.id.not_in(_cleaning_up(table, ids)) for table in tables]
        if any(select(database, [row.call_id], row.call_id.in_(ids), limit=1) for row in tables):
            raise Refused(
                f"{account.name} may not read which waiting calls of run "
                f"{first_of(with_handlers)} clean up",
                remedy="cancel its calls by their IDs, or use an account that reads payloads",
            )
        return []

    def _end_waiting(self, in_scope: Sequence[Any], kept_canvases: set[CallId]) -> None:
        """End the waiting calls of runs, except those of the canvases that their clean-up needs."""
        if not kept_canvases:
            self._cancel_waiting(in_scope)
            return
        is_waiting = [*in_scope, CallRow.status == CallStatus.WAITING]
        ids = {id_ for (id_,) in select(self.database, [CallRow.id], *is_waiting)}
        for some in chunks(sorted(kept_canvases)):
            ids -= {*some, *patterns_of(self.database, some)}
        ids -= released_ids(self.database, ids)  # decided approvals end like queued calls
        for some in chunks(sorted(ids)):
            # The others are held, and end as steps must: when the scheduler has released them.
            self._cancel_waiting([CallRow.id.in_(some), ~_is_held(some)])

    def end_late_values(self, keys: Sequence[str]) -> int:
        """Cancel the values that have reached joins after `cancel_run`; return their number.

        Workers store such values until they have confirmed these keys of the table `dropped`.
        """
        return sum(map(self._end_values, chunks(self._find_waiting_values(keys))))

    @reading
    def _find_waiting_values(self, keys: Sequence[str]) -> list[CallId]:
        ids = []
        for names in cancelled_names(keys):
            rows = look_up(self.database, _WAITING_VALUES, [(run_id,) for run_id in names.runs])
            ids += [id_ for id_, network in rows if names.network in ("", network)]
        parts = (self.database.rows(_cleaning_up(SlotRow, some)) for some in chunks(ids))
        cleaning_up = {id_ for rows in parts for (id_,) in rows}
        return [id_ for id_ in ids if id_ not in cleaning_up]

    @writing
    def _end_values(self, ids: Sequence[CallId]) -> int:
        count = len(self._delete_join_values(list(ids)))
        self._cancel_waiting([CallRow.id.in_(list(ids))])
        return count

    def _delete_join_values(self, ids: Any) -> list[str]:
        """Delete the values that calls of these ids have in joins; return the call of each."""
        query = SlotRow.select(SlotRow.call_id, SlotRow.socket, SlotRow.key)
        query = query.where(SlotRow.call_id.in_(ids))
        joins = sorted({(socket, key) for _, socket, key in self.database.rows(query)})
        lock_joins(self.database, joins)
        with_values = [id_ for id_, *_ in self.database.rows(query)]
        take(self.database, with_values)
        for socket, key in joins:
            forget_progress(self.database, socket, key)
        return with_values

    def _lock_canvases(self, where: Any) -> list[CallId]:
        # The outermost ones first, as in a commit.
        order = (CanvasRow.outer_step != "", CanvasRow.id)
        rows = select(self.database, [CanvasRow.id], where, order=order, locked=True)
        return [CallId(id_) for (id_,) in rows]

    def _cancel_waiting(self, where: Sequence[Any]) -> None:
        """Record the waiting calls that meet these conditions as cancelled."""
        record_cancelled(self.database, [*where, CallRow.status == CallStatus.WAITING], BY_USER)

    @reading
    def last_cancellation(self) -> int:
        """Return the position of the newest cancellation; 0 if there is none."""
        return dropped.last_position(self.database)

    @reading
    def cancelled_after(self, after: int, network: str = "") -> tuple[int, list[str]]:
        """Return the cancelled ids after a position in their order, and the new position.

        Those that apply only to another network than `network` still begin with its name.
        """
        rows = dropped.keys_after(self.database, after)
        keys = with_present_networks(self.database, [key for _, key in rows])
        ids = [key.removeprefix(in_network(network, "")) for key in keys]
        return max([after, *(seq for seq, _ in rows)]), ids

    @reading
    def find_cancelled(
        self, calls: Sequence[Cancellable], *, confirmed: bool = False
    ) -> dict[str, Cancellation]:
        """Return the calls that will not run again; see `dropped.find_cancelled`."""
        return dropped.find_cancelled(self.database, calls, confirmed=confirmed)

    @reading
    def find_cleaning_up(self, calls: Sequence[Call]) -> set[str]:
        """Return those of these calls that are handlers, or follow from one."""
        return dropped.find_cleaning_up(self.database, map(Cancellable.of_record, calls))

    @writing
    def forget_dropped(self, before: datetime) -> int:
        """Delete older cancellations, and return their number."""
        return dropped.forget_before(self.database, before)


def _succeeded(rows: CanvasRows, ids: Collection[CallId]) -> set[CallId]:
    return {id_ for id_, canvas in rows.lock(ids).items() if has_succeeded(rows, canvas)}


def _cleaning_up(table: Any, ids: Any) -> Any:
    """Return the query for those of these calls whose messages in a table follow from handlers."""
    return table.select(table.call_id).where(
        table.call_id.in_(ids), table.message**_CLEANS_UP_PATTERN
    )


def _is_held(ids: Sequence[str]) -> Any:
    """Return the condition that the message of one of these calls is held."""
    held = HeldCallRow.select(HeldCallRow.call_id).where(HeldCallRow.call_id.in_(ids))
    return CallRow.id.in_(held.where(SQL("reason <> 'ended'")))


def forget_cancelled(database: Database, calls: Iterable[tuple[str, str, str]]) -> None:
    """Delete the cancellations of calls (ID, network, status), but not of steps and runs.

    An idempotency key that is sent again makes the same ID. The cancellations of failed calls
    remain, too: their dead letters must not run. The message of an ended step may still be in a
    paused queue.
    """
    keys = []
    for id_, network, status in calls:
        if status != CallStatus.FAILED:
            keys += [alone(id_), in_network(network, alone(id_))]
    dropped.forget_keys(database, keys)


def _aftermath(
    collectors: Collectors, queue: QueueName, message: Message, now: datetime
) -> Aftermath:
    """Return what follows for the gathers and joins that await a socket's cancelled message."""
    network, socket = split_queue(queue)
    call = call_of(
        message,
        network=network,
        socket=socket,
        status=CallStatus.CANCELLED,
        worker="",
        agent="",
        outputs=0,
    )
    tickets = Tickets.of(collectors, queue, message.gathers)
    return after_cancellation(tickets, message, replace(call, finished_at=now))
