"""The commit: records outcomes of many calls in one transaction; the first writer of a call wins.

`write_commit` is the only code that decides what a commit writes. On Postgres it first runs against
`DeferredWrites`, and again in a transaction if it needs more than one statement can do.

A worker repeats a commit whose answer was lost. So `won` has the outcomes that are on record, also
by an earlier try, and `new` has those that this try wrote. A call that `track` omits gets no new
record, but its messages are stored.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter, itemgetter

from msgspec import structs
from peewee import SQL

from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.model.addresses import is_dead
from flowctl.model.calls.call_events import BATCH, Attempt, Link, pack
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import CallNotes, Committed, Finished, Known
from flowctl.model.calls.inputs import StoredInput
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.separate_runs import started_events
from flowctl.model.ids import CallId
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.planning.canvas import calls_below_root
from flowctl.portable.tasks.derived_ids import vendor_state
from flowctl.state.calls.app_requests import write_requests
from flowctl.state.calls.call_owners import (
    end_claims,
    lease_calls,
    note_interruptions,
    release_calls,
)
from flowctl.state.calls.call_rows import (
    COLUMNS,
    OUTCOME,
    OUTCOME_WITHOUT_INPUT,
    PROGRESS,
    PROGRESS_WITH_INPUT,
    WITH_INPUT,
    call_row,
    times_of,
    write_calls,
)
from flowctl.state.calls.canvas import KEEP_ROW, Canvases, are_sent_canvases
from flowctl.state.calls.canvas_rows import CanvasCache
from flowctl.state.calls.outbox import forget, load_unsent, put
from flowctl.state.calls.places import commit_places
from flowctl.state.calls.run_rows import close_calls, count_finished
from flowctl.state.calls.sent_calls import add_outputs, count_sent_earlier, record_sent_calls
from flowctl.state.calls.task_entries import chord_joined, chord_of_part, commit_entries
from flowctl.state.db.bulk_sql import (
    Row,
    chunks,
    delete_keys,
    insert_new,
    look_up,
    non_empty,
    upsert,
)
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading
from flowctl.state.db.deferred_writes import DeferredWrites
from flowctl.state.db.fields import encode
from flowctl.state.db.rows import select, write_events
from flowctl.state.db.traffic_tables import (
    CLAIMS,
    DEPENDENT_TABLES,
    IS_UNRUN,
    CallOwnerRow,
    CallRow,
)
lazy from flowctl.model.calls.quoted_values import without_values
lazy from flowctl.planning import canvas_links
lazy from flowctl.state.db.postgres_commit import SingleStatement

MAX_ONE_STATEMENT = 1000
"""Maximum messages of a commit in one statement."""

_origin = itemgetter(*map(COLUMNS.index, ("network", "processor", "worker", "agent")))
_call = attrgetter("call")
_failed_canvas = attrgetter("failed_canvas")
_launch = attrgetter("launch")
_pointer = attrgetter("pointer")
_sent_calls = attrgetter("sent")
_id = itemgetter(COLUMNS.index("id"))
_may_have_sent = attrgetter("may_have_sent")
_requests = attrgetter("requests")
_place = attrgetter("place")
_entries = attrgetter("entries")
_STATUS = COLUMNS.index("status")
_KNOWN_STATUSES = ", ".join(
    f"'{status}'" for status in sorted(TERMINAL | {CallStatus.RETRYING, CallStatus.RUNNING})
)
_IS_REOPENED_RETRY = "status = 'queued' AND attempt > 1"
_IS_LAUNCHED = "status = 'waiting' AND started_at IS NOT NULL"
_PREVENTS_RUN = f"attempt > 1 OR status || '' = 'failed' OR NOT {IS_UNRUN}"
_KNOWN = f"""SELECT id, status, attempt, {IS_UNRUN} FROM "call" WHERE id = {{0}}
AND (status || '' IN ({_KNOWN_STATUSES}) OR {_IS_REOPENED_RETRY} OR {_IS_LAUNCHED})
AND ({_PREVENTS_RUN})"""
_RUNNING = """SELECT id, attempt, worker FROM "call" WHERE id = {0} AND status || '' = 'running'"""


class Recorder(Repository):
    """Records the starts and outcomes of calls."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self._canvas_cache = CanvasCache()
        self._single_statement = None
        if database.driver.has_procedures:
            self._single_statement = SingleStatement(database)

    def commit(
        self,
        batch: Sequence[Finished],
        *,
        sent: Sequence[Outgoing] = (),
        notes: CallNotes | None = None,
    ) -> Committed:
        """Record outcomes with their results, events and messages, and advance their canvases.

        A call with an outcome keeps it, and nothing of the later one is written. Repeating a batch
        is safe. `sent` has earlier messages that the broker has confirmed; they leave the outbox.
        With `notes`, the batch may be empty.
        """
        cache = self._canvas_cache
        write = partial(write_commit, batch=batch, confirmed=sent, cache=cache, notes=notes)
        if self._single_statement and self._fits_one_statement(batch, sent, notes):
            committed = self._single_statement.attempt(write)
            if committed is not None:
                return committed
        return self._commit_in_transaction(write)

    def _fits_one_statement(
        self, batch: Sequence[Finished], sent: Sequence[Outgoing], notes: CallNotes | None
    ) -> bool:
        if not _may_be_one_statement(batch, sent, notes):
            return False

        # Most redelivered calls were only returned by a full worker, and have sent nothing.
        return not (any(map(_may_have_sent, batch)) and self._count_sent_earlier(batch))

    @reading
    def _count_sent_earlier(self, batch: Sequence[Finished]) -> Mapping[str, int]:
        return count_sent_earlier(self.database, batch)

    @idempotent_writing
    def _commit_in_transaction(self, write: Callable[[Database], Committed]) -> Committed:
        return write(self.database)

    @idempotent_writing
    def begin(
        self, calls: Sequence[Call], inputs: Mapping[CallId, StoredInput] | None = None
    ) -> None:
        """Record running calls, and the inputs of some; a call with an outcome keeps it."""
        _write_running(self.database, calls, inputs or {})

    @reading
    def known_calls(self, ids: Sequence[str]) -> dict[CallId, Known]:
        """Return the records of those calls that run, have ended or will be retried."""
        return known_calls(self.database, ids)


def known_calls(database: Database, ids: Sequence[str]) -> dict[CallId, Known]:
    """Read records in the present transaction; see `Recorder.known_calls`."""
    rows = look_up(database, _KNOWN, [(id_,) for id_ in set(ids)])
    unsent = load_unsent(database, [row[0] for row in rows])

    return {
        id_: Known(
            status=CallStatus(status),
            attempt=attempt,
            outgoing=tuple(unsent.get(id_, ())),
            is_unrun=bool(unrun),
        )
        for id_, status, attempt, unrun in rows
    }


def _may_be_one_statement(
    batch: Sequence[Finished], confirmed: Sequence[Outgoing], notes: CallNotes | None
) -> bool:
    """Return whether a statement can write the notes, and an attempt is worth its time."""
    if notes and notes.released:  # the statement writes each row once
        begun = {*notes.leased, *(call.id for call in notes.running)}
        if not begun.isdisjoint(notes.released):
            return False

    messages = len(confirmed)
    for outcome in batch:
        if (
            outcome.sent
            or (outcome.may_have_sent and outcome.call.attempt > 1)  # it has a record already
            or outcome.has_claim
            or outcome.requests
            or outcome.place
            or outcome.entries
            or outcome.failed_canvas
            or not outcome.record
            or (outcome.pointer and len(batch) > 1)
        ):
            return False

        messages += len(outcome.outgoing)
    return messages <= MAX_ONE_STATEMENT


def write_commit(
    database: Database,
    batch: Sequence[Finished],
    confirmed: Sequence[Outgoing] = (),
    cache: CanvasCache | None = None,
    notes: CallNotes | None = None,
) -> Committed:
    """Write a commit in the present transaction; see `Recorder.commit`."""
    if confirmed:
        forget(database, confirmed)
    if queued := _queued_calls(batch):
        close_calls(database, queued)
    if notes and notes.running:  # before the outcomes, since one of the calls may have ended
        _write_running(database, notes.running, notes.inputs)

    committed = _write_batch(database, batch, cache)
    if notes and notes.leased:
        committed.leased = lease_calls(database, notes.worker, notes.leased, notes.lease_seconds)
    if notes and notes.released:  # after the end of their claims
        release_calls(database, notes.worker, notes.released)
    if any(map(_place, batch)):  # last, since all held calls of the network wait for it
        commit_places(database, batch, committed.won)
    return committed


def _write_batch(
    database: Database, batch: Sequence[Finished], cache: CanvasCache | None
) -> Committed:
    if not batch:
        return Committed(set())
    if reports := list(filter(_failed_canvas, batch)):
        Canvases(database, cache).supersede_outdated(reports)

    if not (any(map(_pointer, batch)) or any(map(_launch, batch))):
        new, won, closed = _write_outcomes(database, batch, _no_canvas)
        committed = Committed(won)
        count_finished(database, chain(map(_call, new), closed))
    else:
        canvases = Canvases(database, cache)
        accepted, repeated = canvases.create(batch)
        pointers = filter(None, map(read_pointer, filter(None, map(_pointer, accepted))))
        canvases.rows.trees(pointer.canvas for pointer in pointers)  # in one query
        new, won, closed = _write_outcomes(database, accepted, canvases.rows.tree)
        committed = canvases.advance(batch, new, won | repeated)
        count_finished(database, chain(map(_call, new), closed), canvases.finished.elements())

    if with_entries := list(filter(_entries, batch)):
        recorded = set(map(id, new))
        with_entries = [
            outcome for outcome in with_entries if id(outcome) in recorded or not outcome.record
        ]
        commit_entries(database, with_entries, committed)

    if any(map(_requests, batch)):  # after the locks of canvases, as in a cancellation
        write_requests(database, [*new, *(outcome for outcome in batch if not outcome.record)])
    return committed


def _write_running(
    database: Database, calls: Sequence[Call], inputs: Mapping[CallId, StoredInput]
) -> None:
    # Sorted, so that transactions lock the rows in the same order.
    by_id = {call.id: call for call in sorted(calls, key=attrgetter("id"))}
    if isinstance(database, DeferredWrites):  # all rows are new, and need the same columns
        resumed = set()
        inputs = dict.fromkeys(by_id, StoredInput()) | dict(inputs)
    else:
        resumed = _note_resumed(database, by_id)

    rows = {id_: call_row(database, call) for id_, call in by_id.items()}
    with_input = [
        (*row, given.text, given.type) for id_, row in rows.items() if (given := inputs.get(id_))
    ]
    without_input = [row for id_, row in rows.items() if id_ not in inputs]
    written = upsert(database, "call", WITH_INPUT, with_input, PROGRESS_WITH_INPUT)
    written |= upsert(database, "call", COLUMNS, without_input, PROGRESS)

    reported = written - resumed
    starts = [Finished(call=call) for id_, call in by_id.items() if id_ in reported]
    write_events(database, _events(database, starts, rows, _no_canvas))


def _note_resumed(database: Database, calls: Mapping[CallId, Call]) -> set[str]:
    """Note which calls have lost their worker; return those whose start has an event already."""
    earlier = look_up(database, _RUNNING, [(id_,) for id_ in calls])
    if taken_over := [id_ for id_, _, worker in earlier if worker != calls[id_].worker]:
        note_interruptions(database, CallRow.id.in_(taken_over))
    return {id_ for id_, attempt, _ in earlier if attempt == calls[id_].attempt}


def _queued_calls(batch: Sequence[Finished]) -> list[tuple[str, str]]:
    """Return the run and ID of the calls that may have counted as queued, and no longer do."""
    return [
        (outcome.call.run_id, outcome.call.id)
        for outcome in batch
        # The message with which a client starts a run has no row in `queued_call`.
        if (str(outcome.call.id) != outcome.call.run_id or outcome.is_scheduled)
        and (outcome.record or outcome.call.status in TERMINAL)
    ]


def _write_outcomes(
    database: Database, batch: Sequence[Finished], find_canvas: canvas_links.FindCanvas
) -> tuple[list[Finished], set[CallId], list[Call]]:
    """Return the newly recorded outcomes, and the calls that won now or in a repeated commit.

    The third result has the records that untracked outcomes have closed.
    """
    tracked: dict[CallId, Finished] = {}
    untracked = []
    for outcome in batch:
        if outcome.record:
            tracked.setdefault(outcome.call.id, outcome)
        else:
            untracked.append(outcome)

    # If this batch is repeated, its timers may have fired meanwhile.
    timers_stored = _recorded_earlier(database, tracked, _with_delays(tracked))

    rows = _call_rows(database, tracked)
    on_conflict = KEEP_ROW if are_sent_canvases(batch) else OUTCOME
    # Sorted, so that transactions lock the rows in the same order.
    written = upsert(database, "call", WITH_INPUT, sorted(rows.values(), key=_id), on_conflict)
    written -= timers_stored  # the row of a retry is not final, so a repeated batch writes it again

    new = winners = list(tracked.values())
    if len(written) < len(tracked):
        won = written | _recorded_earlier(database, tracked, tracked.keys() - written)
        tracked = {id_: outcome for id_, outcome in tracked.items() if id_ in won}
        winners = list(tracked.values())
        new = [outcome for outcome in winners if outcome.call.id in written]

    sent_earlier = count_sent_earlier(database, new)
    if senders := list(filter(_sent_calls, (*new, *untracked))):
        record_sent_calls(database, senders)
        write_events(database, started_events(senders, database.clock.now()))
    add_outputs(database, sent_earlier)

    _write_results(database, winners)
    write_events(database, _events(database, new, rows, find_canvas))

    outgoing = [
        (outcome.call.id, message)
        for outcome in (*winners, *untracked)
        for message in outcome.outgoing
        if not (message.delay and outcome.call.id in timers_stored)
        # A user may have purged the dead letter that an earlier try of this batch has parked.
        if outcome.call.id in written or not (outcome.record and is_dead(message.queue))
    ]
    if outgoing:
        put(database, outgoing, recorded={call.id for sender in senders for call in sender.sent})

    _delete_dependents(database, winners, untracked)
    closed = _close_untracked(database, untracked) if untracked else []
    return new, set(tracked), closed


def _with_delays(outcomes: Mapping[CallId, Finished]) -> set[CallId]:
    return {
        id_ for id_, outcome in outcomes.items() for message in outcome.outgoing if message.delay
    }


def _call_rows(database: Database, outcomes: Mapping[CallId, Finished]) -> dict[CallId, Row]:
    rows = {}
    for id_, outcome in outcomes.items():
        call = outcome.call
        if launch := outcome.launch:
            started = calls_below_root(launch.canvas.program, launch.input)
            call = structs.replace(call, outputs=call.outputs + started)
        rows[id_] = call_row(database, call, outcome.given.text, outcome.given.type)
    return rows


def _recorded_earlier(
    database: Database, outcomes: Mapping[CallId, Finished], ids: Collection[str]
) -> set[str]:
    """Return the calls that an earlier try of this batch has recorded, whose answer was lost."""
    if not ids:
        return set()
    fields = (CallRow.id, CallRow.worker, CallRow.finished_at, CallRow.status)
    has_ended = CallRow.finished_at.is_null(False)
    recorded = set()
    for id_, *record in select(database, fields, CallRow.id.in_(sorted(ids)), has_ended):
        call = outcomes[id_].call
        if record == [call.worker, call.finished_at, call.status]:
            recorded.add(id_)
    return recorded


def _write_results(database: Database, outcomes: Sequence[Finished]) -> None:
    rows = [
        (outcome.call.id, outcome.result.content_type, hide_links_in_body(outcome.result.body))
        for outcome in outcomes
        if outcome.result is not None
    ]
    insert_new(database, "result", ("call_id", "content_type", "body"), rows)


def _delete_dependents(
    database: Database, winners: Sequence[Finished], untracked: Sequence[Finished]
) -> None:
    """End claims, and delete join values that a call has used.

    Values of a failed or purged call are kept with its record, since its message may return.
    """
    if isinstance(database, DeferredWrites):
        return  # the statement writes nothing if one of its calls has a row in `DEPENDENT_TABLES`

    tables = non_empty(database, DEPENDENT_TABLES)
    if not tables:
        return

    calls = [outcome.call for outcome in (*winners, *untracked)]
    ended = [call.id for call in calls if call.status in TERMINAL]
    if CLAIMS in tables:
        for chunk in chunks([call.id for call in calls]):
            end_claims(database, CallOwnerRow.call_id.in_(chunk))

    if "firing" in tables:
        may_return = {
            call.id for call in calls if call.status is CallStatus.FAILED or not call.worker
        }
        delete_keys(database, "firing", "call_id", [id_ for id_ in ended if id_ not in may_return])


def _close_untracked(database: Database, outcomes: Sequence[Finished]) -> list[Call]:
    """Close and return the records that exist despite `track`: of joins, long and unrun calls."""
    calls = {outcome.call.id: outcome.call for outcome in outcomes}
    is_open = CallRow.status.not_in(sorted(TERMINAL)) | SQL(IS_UNRUN)
    rows = select(database, [CallRow.id], CallRow.id.in_(list(calls)), is_open)
    written = write_calls(database, [calls[id_] for (id_,) in rows], OUTCOME_WITHOUT_INPUT)
    return [call for call in calls.values() if call.id in written]


def _events(
    database: Database,
    outcomes: Sequence[Finished],
    rows: Mapping[CallId, Row],
    find_canvas: canvas_links.FindCanvas,
) -> list[Event]:
    """Return all events that follow from outcomes, given the rows of their calls.

    One event reports all calls of the commit: one per call would halve the throughput.
    """
    attempts: defaultdict[tuple[str, str, str, str], list[Attempt]] = defaultdict(list)
    for outcome in outcomes:
        if outcome.call.started_at is not None:
            row = rows[outcome.call.id]
            attempts[_origin(row)].append(_attempt(outcome, row, find_canvas))

    now = database.clock.now()
    batches = [
        Event(
            id=0,
            at=now,
            kind=BATCH,
            object=processor,
            action="",
            network=network,
            note=encode(pack(worker, agent, group)),
        )
        for (network, processor, worker, agent), group in attempts.items()
    ]

    return batches + [event for outcome in outcomes for event in outcome.events]


def _attempt(outcome: Finished, row: Row, find_canvas: canvas_links.FindCanvas) -> Attempt:
    """Return the report of a call that has started; its row has the times as microseconds."""
    call = outcome.call
    (received, started, finished) = times_of(row)
    status = row[_STATUS]
    if outcome.launch and outcome.launch.canvas.is_returned:  # its function has finished
        status = CallStatus.FINISHED.value
        finished = started + round((call.duration or 0.0) * 1e6)

    return Attempt(
        call.id,
        call.run_id,
        call.socket,
        status,
        call.attempt,
        call.parent,
        call.plug,
        call.replays,
        started if received is None else received,
        started,
        0 if finished is None or status == "running" else finished,
        call.duration or 0.0,
        call.outputs,
        call.size,
        f"{call.failure.type}: {without_values(call.failure)}"[:500] if call.failure else "",
        outcome.is_reported,
        outcome.traceparent,
        outcome.input_size,
        call.version,
        bool(outcome.pointer or (outcome.launch and outcome.launch.canvas.outer)),
        is_caught=call.is_caught,
        is_poll=outcome.is_poll,
        tracestate=outcome.tracestate and vendor_state(outcome.tracestate),
        is_retried=outcome.is_retried,
        is_expected=bool(call.failure and call.failure.is_expected),
        links=_links(outcome, find_canvas)
        if outcome.pointer or outcome.launch or outcome.sent
        else (),
        part_of=chord_of_part(outcome.entries) if outcome.entries else "",
        joins=chord_joined(outcome.entries) if outcome.entries else "",
    )


def _links(outcome: Finished, find_canvas: canvas_links.FindCanvas) -> list[Link]:
    """Return `Attempt.links`."""
    call = outcome.call
    separate = Counter(first.socket for first in outcome.separate_calls) if outcome.sent else {}
    links = [Link(socket, calls) for socket, calls in separate.items()]
    if outcome.launch and outcome.launch.canvas.is_returned:
        return links + canvas_links.of_launch(call, outcome.launch.canvas, find_canvas)
    pointer = read_pointer(outcome.pointer) if outcome.pointer else None
    if call.status is CallStatus.FAILED or outcome.reraises:
        return links + canvas_links.of_failure(call, pointer, find_canvas)
    if call.status is CallStatus.FINISHED:
        return links + canvas_links.of_result(call, pointer, find_canvas)
    return links


def _no_canvas(_: CallId) -> None:
    """Find no canvas, for a commit without steps."""
