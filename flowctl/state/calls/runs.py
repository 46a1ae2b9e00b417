"""Reads the state of runs, at a cost that grows only with their open, failed and cancelled calls.

`run_rows.py` explains the tables beside `call`. Conditions such as `status <> 'finished'` repeat
those of partial indexes. No query names a table twice: a store that is limited to networks would
then read all of it (`db/network_scope.py`).
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from msgspec import structs

from flowctl.errors import StateDenied
from flowctl.model.addresses import NO_QUEUE, QueueName, has_socket, network_of, queue_of
from flowctl.model.calls.call_events import AS_NEW_CALL, AWAITED
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.canvas import node_id
from flowctl.model.calls.messages import OMITTED, REMOVED, Outgoing
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.pointers import is_in_caught_part, read_pointer
from flowctl.model.calls.runs import OF_OPEN_RECORD, OpenCalls, RunState, RunStatus, SentCall
from flowctl.model.calls.wait_reasons import STATUS_OF_HELD
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.stored_schedules import id_in
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.calls.dropped import find_cancelled_scopes, runs_before
from flowctl.state.calls.former_records import FormerRuns
from flowctl.state.calls.kept_places import failed_before
from flowctl.state.db.bulk_sql import Row, delete_keys, look_up
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, snapshot
from flowctl.state.db.traffic_tables import (
    FAILS_WITH_STEP,
    IS_OPEN_CALL,
    IS_UNFINISHED,
    STEP_MARK,
)
lazy from flowctl.state.calls import run_rows

_RunKeys = Sequence[tuple[str]]
"""IDs of runs, as the parameters of `look_up`."""

# Without LIMIT, Postgres may read the whole table for each page of runs.
_FIRST_CALL = "SELECT id, status FROM call WHERE id = {0} AND run_id = id LIMIT 1"
# With MIN, Postgres uses the index although all calls may belong to one run.
_ANY_CALL = "SELECT MIN(run_id) FROM call WHERE run_id >= {0} AND run_id <= {0}"
# With LIMIT in place of MAX, Postgres may read the finished calls of a long run.
_OVERVIEW = f"""SELECT {{0}} AS id,
    (SELECT MAX(status) FROM call WHERE run_id = {{0}} AND {IS_UNFINISHED}),
    (SELECT MIN(call_id) FROM queued_call WHERE run_id = {{0}}),
    (SELECT SUM(calls) FROM finished_count WHERE run_id = {{0}})"""
"""Most runs have neither unfinished nor sent calls, and need no queries for these."""
_FIRST_OPEN_STATUS = min(set(CallStatus) - TERMINAL)
"""A run whose calls have only earlier statuses in the alphabet, such as `failed`, has none open."""


def _wait_columns(call_id: str) -> str:
    """Return the columns that tell whether the message of a call is held or delayed."""
    # The sum keeps the planner from using the index of all timers outside of the trash.
    return f"""
        (SELECT reason FROM held_call WHERE call_id = {call_id} AND reason <> 'ended' LIMIT 1),
        EXISTS (SELECT 1 FROM timer WHERE message_id = {call_id} AND in_trash + 0 = 0)"""


_RECORDED = f"""SELECT COUNT(*), MIN(id), run_id, network, socket, status,
    status = 'waiting' AND started_at IS NOT NULL,
    status = 'waiting' AND EXISTS (SELECT 1 FROM decision WHERE call_id = call.id),
    parent <> '' AND plug = '' AND received_at IS NULL, {_wait_columns("call.id")}
FROM call WHERE run_id = {{0}} AND {IS_OPEN_CALL} GROUP BY 3, 4, 5, 6, 7, 8, 9, 10, 11"""
_WAIT_OF_CALL = f"""SELECT {{0}} AS id, EXISTS (SELECT 1 FROM decision WHERE call_id = {{0}}),
    {_wait_columns("{0}")}"""
_HAS_NO_RECORD = "NOT EXISTS (SELECT 1 FROM call WHERE id = queued_call.call_id)"
_UNRECORDED = f"""SELECT COUNT(*), MIN(call_id), run_id, queue, cleans_up,
    {_wait_columns("queued_call.call_id")}
FROM queued_call WHERE run_id = {{0}} AND {_HAS_NO_RECORD} GROUP BY 3, 4, 5, 6, 7"""
_QUEUED = f"""SELECT call_id, queue, parent, cleans_up FROM queued_call
WHERE run_id = {{0}} AND {_HAS_NO_RECORD} ORDER BY call_id LIMIT {{1}}"""
_UNSUCCESSFUL = f"""SELECT run_id, id, network, socket, status, substr(error, 1, 20), finished_at,
canvas FROM call
WHERE run_id = {{0}} AND {IS_UNFINISHED} AND status IN ('failed', 'cancelled')
AND substr(error, 1, {len(SKIPPED.type) + 1}) <> '{SKIPPED.type}:'"""
_RETRIES = "SELECT replays, run_id FROM call WHERE replays = {0} AND replays <> ''"
_EVENTS = f"""SELECT object, action, at FROM event WHERE object = {{0}} AND (action = '{AWAITED}'
OR action = 'sent again' AND substr(note, 1, {len(AS_NEW_CALL)}) = '{AS_NEW_CALL}')"""
_VISIBLE = f"""SELECT run_id, id, network, socket,
CASE WHEN status = 'waiting' AND started_at IS NOT NULL THEN 'running' ELSE status END,
outputs, {FAILS_WITH_STEP},
CASE WHEN replays = '' THEN parent ELSE '' END, canvas
FROM call WHERE run_id = {{0}}"""
"""A caller sees no steps, so the call that waits for them counts as running."""
_SCHEDULE_OF_RUN = (
    "SELECT socket FROM fire WHERE call_id = opened.run_id AND backfill_id = '' LIMIT 1"
)
"""The runs of backfills hold no schedule."""
# The candidates are the open calls of all runs while these are few, and else the schedule's past.
# The orders keep the planner on indexes, which have no ended calls between the open ones.
# With EXISTS, Postgres may read the open calls of all runs.
_OPEN_SCHEDULED = f"""WITH opened AS (
    SELECT run_id FROM (SELECT run_id FROM queued_call ORDER BY run_id LIMIT {{2}}) AS sent
    UNION ALL SELECT run_id FROM (
        SELECT run_id FROM call WHERE {IS_OPEN_CALL} ORDER BY status, at LIMIT {{2}}
    ) AS recorded
), few AS (SELECT COUNT(*) < {{2}} AS is_all FROM opened)
SELECT run_id FROM (
    SELECT run_id FROM opened WHERE (SELECT is_all FROM few)
    AND ({_SCHEDULE_OF_RUN}) = {{0}}
    UNION ALL SELECT call_id FROM (
        SELECT call_id FROM fire WHERE socket = {{0}} AND call_id <> '' AND backfill_id = ''
        ORDER BY due_at DESC LIMIT (SELECT CASE WHEN is_all THEN 0 ELSE {{1}} END FROM few)
    ) AS fired
) AS candidate
WHERE (SELECT 1 FROM queued_call WHERE run_id = candidate.run_id LIMIT 1) IS NOT NULL
OR (SELECT 1 FROM call WHERE run_id = candidate.run_id AND {IS_OPEN_CALL} LIMIT 1) IS NOT NULL"""
_OPEN_RUNS = f"""SELECT run_id, ({_SCHEDULE_OF_RUN})
FROM (
    SELECT run_id FROM (SELECT run_id FROM queued_call ORDER BY run_id LIMIT {{0}}) AS sent
    UNION ALL SELECT run_id FROM (
        SELECT run_id FROM call WHERE {IS_OPEN_CALL} ORDER BY status, at LIMIT {{0}}
    ) AS recorded
) AS opened"""
_OPEN_CALLS_PER_SCHEDULE = 50
"""To read so many open calls takes as long as to search the runs of one schedule."""
_NO_LIMIT = 2**62
FEW_OPEN_CALLS = 1000
"""Below this number, the open runs of a schedule are found from the open calls of all runs."""


class _Unsuccessful(NamedTuple):
    """A call that has failed or was cancelled."""

    run_id: RunId
    id: CallId
    network: str
    socket: str
    status: str
    error: str
    """Only its beginning."""
    finished_at: int | None
    canvas: str

    @property
    def is_caught(self) -> bool:
        """See `Call.is_caught`."""
        return is_in_caught_part(self.canvas) and not self.error.startswith(f"{REMOVED}:")

    @property
    def ends_with_composition(self) -> bool:
        """Whether a further call lacks its result too, unless `omit_cancelled` prevents that."""
        if pointer := read_pointer(self.canvas):
            return not (pointer.keep or pointer.cleans_up or pointer.is_handler)
        is_pattern = not (has_socket(self.socket) or self.error)
        return is_pattern and str(self.id) != self.run_id


class _SentCalls(NamedTuple):
    """Calls without a record that wait alike: a row of `_UNRECORDED`."""

    calls: int
    example: CallId
    run_id: RunId
    queue: QueueName
    cleans_up: bool = False
    held_for: str | None = None
    has_timer: bool = False


class Runs(Repository):
    """The open work of runs, and the numbers of their calls."""

    def state(self, run_id: str) -> RunState | None:
        """Return the state of one run, as `states` does."""
        return self.states([run_id]).get(RunId(run_id))

    def states(self, run_ids: Iterable[str]) -> dict[RunId, RunState]:
        """Return the states of those runs that have a record or an open call, at one moment.

        So a run that a client has sent has no state until a worker has received its first call.
        """
        run_keys = [(run_id,) for run_id in sorted(set(run_ids))]
        if not run_keys:
            return {}
        try:
            states = self._read(run_keys)
        except StateDenied:  # an account that may only call
            return self._read_visible(run_keys)
        return {run_id: self._with_failed_compositions(state) for run_id, state in states.items()}

    def _with_failed_compositions(self, state: RunState) -> RunState:
        if held := [calls.call for calls in state.waits if calls.status is RunStatus.HELD]:
            with suppress(StateDenied):  # partitions are payloads
                return structs.replace(state, behind=self._failed_before(held))
        return state

    @reading
    def _failed_before(self, calls: Sequence[CallId]) -> tuple[CallId, ...]:
        return failed_before(self.database, calls)

    @snapshot
    def _read(self, run_keys: _RunKeys) -> dict[RunId, RunState]:
        reader = _StateReader(self.database)
        overview = look_up(self.database, _OVERVIEW, run_keys)
        unfinished = [(run_id,) for run_id, status, _, _ in overview if status]
        reader.add_recorded(
            [(run_id,) for run_id, last, _, _ in overview if last and last >= _FIRST_OPEN_STATUS]
        )
        reader.add_unrecorded([(run_id,) for run_id, _, sent_call, _ in overview if sent_call])
        reader.add_unsuccessful(unfinished)
        reader.add_finished(run_keys, {run_id: int(calls or 0) for run_id, _, _, calls in overview})
        reader.add_previous()
        return {run_id: reader.state_of(run_id) for run_id in reader.counts}

    @reading
    def _read_visible(self, run_keys: _RunKeys) -> dict[RunId, RunState]:
        by_run = defaultdict[RunId, list[Row]](list)
        for run_id, *record in look_up(self.database, _VISIBLE, run_keys):
            by_run[run_id].append(tuple(record))
        return {run_id: _visible_state(run_id, records) for run_id, records in by_run.items()}

    @reading
    def unrecorded(self, run_id: str, limit: int = 0) -> list[SentCall]:
        """Return the calls that were sent in a run and have no record yet: some, or all."""
        rows = look_up(self.database, _QUEUED, [(run_id, limit or _NO_LIMIT)])
        previous = FormerRuns(self.database)
        sent = (SentCall(*row) for row in rows)
        return [call for call in sent if not previous.may_leave_rows(call.queue)]

    @reading
    def statuses(self, calls: Iterable[Call]) -> dict[str, RunStatus]:
        """Return the statuses of the open calls among these, unless they wait for their steps."""
        open_calls = {
            call.id: call
            for call in calls
            if call.status not in TERMINAL
            and not (call.status is CallStatus.WAITING and call.started_at)
        }
        rows = look_up(self.database, _WAIT_OF_CALL, [(id_,) for id_ in open_calls])
        statuses = {}
        for id_, has_decision, held_for, has_timer in rows:
            recorded = open_calls[id_].status
            is_decided = has_decision and recorded is CallStatus.WAITING
            status = refine(OF_OPEN_RECORD[recorded], held_for, has_timer=has_timer)
            statuses[id_] = RunStatus.QUEUED if is_decided else status
        return statuses

    @snapshot
    def open_scheduled(self, socket: QueueName, newest: int = 0) -> list[RunId]:
        """Return the runs of a schedule that may have open calls.

        With `newest`, the search may end after this number of its runs.
        """
        # The views of a store that is limited to networks would read whole tables.
        parameters = (socket, newest or _NO_LIMIT, FEW_OPEN_CALLS)
        rows = look_up(self.database.unlimited, _OPEN_SCHEDULED, [parameters])
        of_previous_release = FormerRuns(self.database).last_scheduled(socket)
        return [*dict.fromkeys([*(run_id for (run_id,) in rows), *of_previous_release])]

    @snapshot
    def open_of_schedules(
        self, names: Collection[QueueName], newest: int = 0
    ) -> dict[QueueName, list[RunId]]:
        """Return `open_scheduled` for many schedules, for which the open calls are read once."""
        most = len(names) * _OPEN_CALLS_PER_SCHEDULE
        if most <= FEW_OPEN_CALLS:
            return {name: self.open_scheduled(name, newest) for name in names}

        database = self.database.unlimited
        opened = look_up(database, _OPEN_RUNS, [(most,)])
        if len(opened) >= most:
            looks = [(name, newest or _NO_LIMIT, 0) for name in names]
            run_ids = look_up(database, _OPEN_SCHEDULED, looks)
            opened = look_up(
                database, "SELECT call_id, socket FROM fire WHERE call_id = {0}", run_ids
            )

        previous = FormerRuns(self.database)
        found = {name: [] if id_in(name) else previous.last_scheduled(name) for name in names}
        for run_id, name in dict.fromkeys(map(tuple, opened)):
            if name in found:
                found[name].append(run_id)
        return found

    def expect(self, messages: Iterable[Outgoing]) -> None:
        """Count messages in their runs before they are published without the outbox."""
        if chosen := [sent for sent in messages if run_rows.may_have_row(sent.message)]:
            self._open(chosen)

    @idempotent_writing
    def _open(self, messages: Sequence[Outgoing]) -> None:
        run_rows.open_calls(self.database, messages)

    @idempotent_writing
    def withdraw(self, messages: Sequence[Outgoing]) -> None:
        """Undo `expect` for messages that could not be published."""
        calls = [(sent.message.run_id, sent.message.id) for sent in messages]
        run_rows.close_calls(self.database, calls)

    @idempotent_writing
    def forget_cancelled(self, before: datetime) -> None:
        """Close the rows of the runs that were cancelled earlier, before that is forgotten."""
        delete_keys(self.database, "queued_call", "run_id", runs_before(self.database, before))


class _StateReader:
    """Collects the states of some runs from one snapshot."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._previous = FormerRuns(database)
        self.counts = defaultdict[RunId, dict[str, int]](lambda: defaultdict(int))
        """For each run that was found, the counts of its `RunState` by their field names."""
        self._waits = defaultdict[RunId, list[OpenCalls]](list)
        self._awaited = defaultdict[RunId, list[CallId]](list)
        self._failed_with_step: set[RunId] = set()
        self._with_other_losses: set[RunId] = set()
        """The runs in which not only steps of maps with `omit_cancelled` may lack a result."""

    def add_finished(self, run_keys: _RunKeys, counted: Mapping[RunId, int]) -> None:
        """Count the finished calls. Call it after the other counts: it searches the runs left."""
        for run_id, status in look_up(self._database, _FIRST_CALL, run_keys):
            self.counts[run_id]["finished"] += status == CallStatus.FINISHED
        others = [run_key for run_key in run_keys if run_key[0] not in self.counts]
        for (run_id,) in look_up(self._database, _ANY_CALL, others):
            if run_id:
                self.counts[run_id]["finished"] = 0
        for run_id, counts in self.counts.items():
            counts["finished"] += counted[run_id]

    def add_previous(self) -> None:
        """Correct the runs in which 0.6.0 may have taken part. Call it last."""
        for run_id in self._previous.among(list(self.counts)):
            self.counts[run_id]["finished"] = self._previous.count_finished(run_id)
            presumed = self._previous.presumed_calls(run_id)
            self._add_sent(
                [_SentCalls(calls.count, calls.call, run_id, calls.queue) for calls in presumed]
            )

    def add_recorded(self, run_keys: _RunKeys) -> None:
        for row in look_up(self._database, _RECORDED, run_keys):
            count, call_id, run_id, network, socket, recorded, *marks = row
            is_composition, is_decided, is_sent_by_task, held_for, has_timer = marks
            counts = self.counts[run_id]
            if is_composition:
                counts["compositions"] += count
                continue

            status = refine(OF_OPEN_RECORD[CallStatus(recorded)], held_for, has_timer=has_timer)
            if is_decided:  # it stays held until the scheduler releases it
                status = RunStatus.QUEUED

            is_delayed_send = status is RunStatus.DELAYED and bool(is_sent_by_task)
            calls = OpenCalls(
                status=status,
                queue=queue_of(network, socket),
                count=count,
                call=call_id,
                is_exempt=is_delayed_send or status in (RunStatus.JOIN, RunStatus.KEPT),
                held_for="" if is_decided else held_for or "",
            )
            self._waits[run_id].append(calls)

    def add_unrecorded(self, run_keys: _RunKeys) -> None:
        rows = look_up(self._database, _UNRECORDED, run_keys)
        sent = [
            row
            for row in map(_SentCalls._make, rows)
            if not self._previous.may_leave_rows(row.queue)
        ]
        for calls in sent:
            self.counts[calls.run_id]["unrecorded"] += calls.calls
        self._add_sent(sent)

    def _add_sent(self, rows: Sequence[_SentCalls]) -> None:
        cancelled = self._find_cancelled(
            Cancellable(call_id, Recipient(network_of(queue)), run_id, cleans_up=bool(cleans_up))
            for _, call_id, run_id, queue, cleans_up, *_ in rows
        )
        for count, call_id, run_id, queue, _, held_for, has_timer in rows:
            counts = self.counts[run_id]
            if call_id in cancelled:  # then so are the other calls of the row
                counts["cancelled"] += count
                continue
            status = refine(RunStatus.QUEUED, held_for, has_timer=has_timer)
            calls = OpenCalls(
                status=status, queue=queue, count=count, call=call_id, held_for=held_for or ""
            )
            self._waits[run_id].append(calls)

    def add_unsuccessful(self, run_keys: _RunKeys) -> None:
        unsuccessful = [
            _Unsuccessful(*row) for row in look_up(self._database, _UNSUCCESSFUL, run_keys)
        ]

        ids = [(call.id,) for call in unsuccessful]
        retries = set(look_up(self._database, _RETRIES, ids))
        events = look_up(self._database, _EVENTS, ids)
        # A retry that is queued, untracked or deleted has no record, but the failure has an event.
        sent_again = {call_id for call_id, action, _ in events if action != AWAITED}

        # The event has the time at which its call ended, so that of an earlier failure is ignored.
        awaited_ends = {(call_id, at) for call_id, action, at in events if action == AWAITED}
        awaited = [call for call in unsuccessful if (call.id, call.finished_at) in awaited_ends]
        cancelled = self._find_cancelled(Cancellable(call.id) for call in awaited)
        for call in awaited:
            if call.id not in cancelled:
                self._awaited[call.run_id].append(call.id)

        for call in unsuccessful:
            if not (call.is_caught or call.ends_with_composition):
                self._with_other_losses.add(call.run_id)
            if call.id not in sent_again and (call.id, call.run_id) not in retries:
                self._count_unsuccessful(call)

    def _count_unsuccessful(self, call: _Unsuccessful) -> None:
        counts = self.counts[call.run_id]
        fails_with_step = call.error.startswith(STEP_MARK)
        if call.is_caught:
            counts["caught"] += has_socket(call.socket) and not fails_with_step
        elif fails_with_step:
            # As in `own_failures`, an inner pattern never stands for its step.
            if has_socket(call.socket) or str(call.id) == call.run_id:
                self._failed_with_step.add(call.run_id)
        elif call.status == CallStatus.FAILED:
            counts["failed"] += 1
        elif call.error.startswith(f"{OMITTED}:"):
            counts["omitted"] += 1
        elif call.error or has_socket(call.socket):  # else it is a pattern around such a call
            counts["cancelled"] += 1
            counts["cancelled_records"] += 1

    def _find_cancelled(self, calls: Iterable[Cancellable]) -> set[str]:
        return find_cancelled_scopes(self._database, calls, confirmed=True)

    def state_of(self, run_id: RunId) -> RunState:
        counts = self.counts[run_id]
        has_other_losses = run_id in self._with_other_losses or run_id in self._failed_with_step
        state = RunState(
            id=run_id,
            finished=counts["finished"],
            failed=counts["failed"],
            cancelled=counts["cancelled"],
            left_out=0 if has_other_losses else counts["cancelled_records"],
            omitted=counts["omitted"],
            caught=counts["caught"],
            waits=tuple(sorted(self._waits[run_id], key=lambda calls: (calls.queue, calls.call))),
            compositions=counts["compositions"],
            unrecorded=counts["unrecorded"],
            awaited=tuple(sorted(self._awaited[run_id])),
        )

        if run_id in self._failed_with_step and state.status is RunStatus.DONE:
            return structs.replace(state, failed=1)  # the record of that step was deleted
        return state


def refine(status: RunStatus, held_for: str | None, *, has_timer: bool) -> RunStatus:
    """Return the status of open calls whose messages may be held or delayed."""
    if held_for and status is not RunStatus.RUNNING:
        return STATUS_OF_HELD.get(held_for, RunStatus.HELD)
    return RunStatus.DELAYED if has_timer and status is RunStatus.QUEUED else status


def _broken_compositions(records: Sequence[Row]) -> set[CallId]:
    """Return the calls that ended without a result, and whose outputs include unstarted steps."""
    ids = {call_id for call_id, *_ in records}
    return {
        call_id
        for call_id, _, socket, status, _, fails_with_step, *_ in records
        if status in (CallStatus.FAILED, CallStatus.CANCELLED)
        and (fails_with_step or not has_socket(socket) or node_id(call_id, (0,)) in ids)
    }


def _visible_state(run_id: RunId, records: Sequence[Row]) -> RunState:
    """Return a run as a caller sees it; what its calls have sent to other sockets stays open."""
    statuses = Counter[CallStatus]()
    waits = []
    unseen_outputs = 0
    caught = 0
    broken = _broken_compositions(records)

    for call_id, network, socket, recorded, outputs, fails_with_step, parent, canvas in records:
        status = CallStatus(recorded)
        if status in (CallStatus.FAILED, CallStatus.CANCELLED) and is_in_caught_part(canvas):
            caught += has_socket(socket) and not fails_with_step
        else:
            statuses[status] += 1

        if call_id not in broken:
            unseen_outputs += outputs
        if parent and parent not in broken:
            unseen_outputs -= 1

        queue = queue_of(network, socket)
        if status not in TERMINAL:
            waits.append(
                OpenCalls(status=OF_OPEN_RECORD[status], queue=queue, count=1, call=call_id)
            )

    if unseen_outputs > 0:
        unseen = OpenCalls(
            status=RunStatus.UNKNOWN, queue=NO_QUEUE, count=unseen_outputs, call=CallId("")
        )
        waits.append(unseen)

    return RunState(
        id=run_id,
        finished=statuses[CallStatus.FINISHED],
        failed=statuses[CallStatus.FAILED],
        cancelled=statuses[CallStatus.CANCELLED],
        caught=caught,
        waits=tuple(waits),
    )
