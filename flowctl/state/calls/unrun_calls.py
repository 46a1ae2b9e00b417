"""Records the end of calls whose messages expired, were purged, or lost their consumer.

Such a message may return: by `undo`, by a retry, or with its socket. So these records (`IS_UNRUN`)
keep no worker from running the call, and its outcome replaces them. Only the resent copy of an
expired message is dropped (`Known.has_ended`).
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec import structs

from flowctl.model.calls.call_events import LOST_START
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.calls.failed_tickets import Aftermath
from flowctl.model.calls.joining import ExpiredValue
from flowctl.model.calls.messages import BROKER_REASONS, PURGED, Message, Outgoing
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId
from flowctl.model.networks.collectors import Collectors
from flowctl.model.networks.flow import Plug
from flowctl.model.states import CallStatus
from flowctl.planning.unrun_calls import UnrunCall, outcome
from flowctl.state.calls.approvals import released_ids
from flowctl.state.calls.call_owners import attended_ids
from flowctl.state.calls.call_rows import write_omissions
from flowctl.state.calls.call_starts import started_calls
from flowctl.state.calls.canvas import Canvases
from flowctl.state.calls.canvas_rows import CanvasRows
from flowctl.state.calls.commit import write_commit
from flowctl.state.calls.join_values import find_answered
from flowctl.state.calls.joins import Joins, take_expired
from flowctl.state.calls.outbox import forget, put
from flowctl.state.calls.run_rows import close_calls, count_finished, may_have_row
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import load
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.networks.collectors import read_collectors
lazy from flowctl.state.calls import former_records
lazy from flowctl.state.networks import network_links

_LEFT_QUEUE = (PURGED, LOST_START.type, *BROKER_REASONS)
"""The types of failure after which a message is no longer in its queue."""
_SENT_AT = "SELECT id, sent_at FROM call WHERE id = {0}"
_HELD_ATTEMPTS = "SELECT call_id, attempt FROM held_call WHERE call_id = {0} AND reason <> 'ended'"

_SendTimes = dict[CallId, int | None]
"""`sent_at` in microseconds, for each call that has a record."""


class Consequences(NamedTuple):
    """What is to be sent after the commit."""

    outgoing: list[Outgoing]
    """These are in the outbox; those with a delay are timers."""
    answers: list[tuple[Message, Answer]]
    """The reply for each message, in case its sender waits for one."""


class UnrunCalls(Repository):
    """Ends of calls that no worker records."""

    @reading
    def plugs_from(self, network: str) -> list[Plug]:
        """Return the plugs of other networks that begin in this one, as its workers use them."""
        return network_links.from_network(self.database, network)

    @reading
    def collectors(self, network: str) -> Collectors:
        """Return the gathers and joins of a network."""
        return read_collectors(self.database, network)

    @writing
    def end_unrun(self, calls: Sequence[UnrunCall]) -> Consequences:
        """Record these ends; messages of calls that have ended or run are ignored as duplicates."""
        # Nearly all have no record, and peewee is slow with long lists.
        ids = [(unrun.message.id,) for unrun in calls]
        recorded: _SendTimes = dict(look_up(self.database, _SENT_AT, ids))
        leased = {id_ for (id_,) in self.database.rows(attended_ids(self.database))}
        unrun_by_id = _one_per_call(self._without_duplicates(calls, recorded, leased), recorded)

        queued = [unrun.message for unrun in unrun_by_id.values() if may_have_row(unrun.message)]
        close_calls(self.database, [(message.run_id, message.id) for message in queued])

        unrun_by_id |= self._as_lost_starts(list(unrun_by_id.values()))
        for id_, unrun in unrun_by_id.items():
            unrun_by_id[id_] = unrun.with_possible_copy(is_leased=id_ in leased)

        records = self._lock_records(unrun_by_id.keys() & recorded)
        for record in records:
            unrun_by_id[record.id] = unrun_by_id[record.id].with_interruption(record)

        ended, corrected = self._ending_and_corrected(unrun_by_id, records)
        ended = [id_ for id_ in unrun_by_id if id_ not in recorded] + ended
        self._forget_in_outbox([unrun_by_id[id_] for id_ in ended])
        join_inputs = find_answered(self.database, sorted(Joins(self.database).find_fired(ended)))

        now = self.database.clock.now()
        outcomes = [outcome(unrun_by_id[id_], now, join_inputs.get(id_) or ()) for id_ in ended]
        batch = [finished for finished, _ in outcomes]
        # Only the reason changes: what follows from the end was sent with the earlier one.
        corrections = [
            _without_consequences(outcome(unrun_by_id[id_], now)[0]) for id_ in corrected
        ]

        committed = write_commit(self.database, [*batch, *corrections])
        outgoing = _outgoing(batch, committed)

        arrivals = [arrival for _, arrival in outcomes if arrival]
        inputs = Joins(self.database).arrive(arrivals) if arrivals else {}
        # A worker runs a complete gather when it receives the last value.
        completing = [
            Outgoing(
                queue=unrun_by_id[CallId(arrival.call.parent)].destination.queue,
                message=arrival.slot.message,
            )
            for arrival in arrivals
            if inputs[arrival.call.id]
        ]

        completing_ids = {sent.message.id for sent in completing}
        put(
            self.database,
            [(sent.message.parent, sent) for sent in completing],
            recorded=completing_ids,
        )

        answers = [(unrun_by_id[finished.call.id].message, _answer(finished)) for finished in batch]
        return Consequences([*outgoing, *completing], [*answers, *committed.answers])

    @writing
    def end_values(
        self, calls: Sequence[str], end: Callable[[ExpiredValue], Finished]
    ) -> Consequences:
        """Take these values out of their joins, and record the outcomes that `end` gives them."""
        values = take_expired(self.database, calls)
        batch = [end(value) for value in values]
        committed = write_commit(self.database, batch)
        answers = [
            (value.slot.message, _answer(ended)) for value, ended in zip(values, batch, strict=True)
        ]
        return Consequences(_outgoing(batch, committed), [*answers, *committed.answers])

    @writing
    def give_up(self, ends: Mapping[CallId, Aftermath]) -> None:
        """Write what follows from failed calls that a user deletes."""
        put(
            self.database,
            [(id_, sent) for id_, aftermath in ends.items() for sent in aftermath.outgoing],
        )
        write_omissions(
            self.database, [call for aftermath in ends.values() for call in aftermath.records]
        )

    @reading
    def stalled_canvases(self) -> list[CallId]:
        """See `former_records.stalled_canvases`."""
        return former_records.stalled_canvases(self.database)

    @writing
    def end_stalled(self, canvas: CallId) -> None:
        """End the parts of a canvas in which no step is left to run."""
        canvases = Canvases(self.database)
        canvases.end_stalled(canvas)
        count_finished(self.database, (), canvases.finished.elements())

    def _without_duplicates(
        self, calls: Sequence[UnrunCall], recorded: _SendTimes, leased: set[CallId]
    ) -> list[UnrunCall]:
        """Omit the messages whose calls continue without them, because they are held or leased."""
        gone = {(unrun.message.id,) for unrun in calls if unrun.failure.type in _LEFT_QUEUE}
        held = set(look_up(self.database, _HELD_ATTEMPTS, sorted(gone)))

        # Other leases do not count: if the host is lost, only a record lets the call end later.
        repeats = (unrun.message.id for unrun in calls if unrun.is_purged_repeat)
        continuing = leased & {*recorded, *repeats}

        def is_duplicate(unrun: UnrunCall) -> bool:
            message = unrun.message
            is_leased = message.id in continuing and not unrun.awaits_backoff
            return is_leased or (message.id, message.attempt) in held

        return [unrun for unrun in calls if not is_duplicate(unrun)]

    def _as_lost_starts(self, calls: Sequence[UnrunCall]) -> dict[CallId, UnrunCall]:
        """Return the expired calls that have started with `at_most_once`, with `LOST_START`."""
        expired = [unrun for unrun in calls if unrun.failure.type in BROKER_REASONS]
        attempts = [(unrun.message.id, unrun.message.attempt) for unrun in expired]
        started = started_calls(self.database, attempts)
        return {
            unrun.message.id: structs.replace(unrun, failure=LOST_START)
            for unrun in expired
            if unrun.message.id in started
        }

    def _forget_in_outbox(self, calls: Sequence[UnrunCall]) -> None:
        """Delete purged and expired messages from the outbox, where a dead sender leaves them."""
        gone = [
            Outgoing(queue=unrun.destination.queue, message=unrun.message)
            for unrun in calls
            if unrun.failure.type in _LEFT_QUEUE
        ]
        if gone:
            forget(self.database, gone)

    def _lock_records(self, ids: set[CallId]) -> list[Call]:
        chosen = CallRow.id.in_(sorted(ids))
        records = load(self.database, Call, CallRow, chosen, order=(CallRow.id,), locked=True)
        return self._with_decided_as_queued(records)

    def _ending_and_corrected(
        self, calls: dict[CallId, UnrunCall], records: Sequence[Call]
    ) -> tuple[list[CallId], list[CallId]]:
        """Return the recorded calls that end now, and the cancelled ones that get a new reason."""
        ended = [record.id for record in records if calls[record.id].ends(record)]
        corrected = [record for record in records if calls[record.id].corrects(record)]
        awaited = {record.id for record in corrected if self._is_awaited_handler(record)}
        return [*ended, *sorted(awaited)], [call.id for call in corrected if call.id not in awaited]

    def _is_awaited_handler(self, record: Call) -> bool:
        """Return whether a cancelled canvas still waits for a handler whose task was removed."""
        step = read_pointer(record.canvas)
        if step is None or not step.is_handler:
            return False
        return not CanvasRows(self.database).has_failure(step.canvas, step.path)

    def _with_decided_as_queued(self, records: Sequence[Call]) -> list[Call]:
        """Return the records, with decided approvals as `queued`; they are stored as `waiting`."""
        waiting = [record.id for record in records if record.status is CallStatus.WAITING]
        decided = released_ids(self.database, waiting)
        return [
            structs.replace(record, status=CallStatus.QUEUED) if record.id in decided else record
            for record in records
        ]


def _one_per_call(calls: Sequence[UnrunCall], recorded: _SendTimes) -> dict[CallId, UnrunCall]:
    """Choose among the messages of each call: its last attempt, in the send that counts.

    That is the first send of a key since its record: an earlier send counts as outdated.
    """

    def precedence(unrun: UnrunCall) -> tuple[int, bool, int]:
        message = unrun.message
        sent_at = micros(message.sent_at) if message.sent_at else 0
        return message.attempt, sent_at >= (recorded.get(message.id) or 0), -sent_at

    chosen: dict[CallId, UnrunCall] = {}
    for unrun in calls:
        call_id = unrun.message.id
        chosen[call_id] = max(unrun, chosen.get(call_id, unrun), key=precedence)
    return chosen


def _outgoing(batch: Sequence[Finished], committed: Committed) -> list[Outgoing]:
    return [
        sent
        for finished in batch
        for sent in (*finished.outgoing, *committed.next_steps.get(finished.call.id, ()))
    ]


def _without_consequences(finished: Finished) -> Finished:
    """Return an outcome that sends nothing and advances no canvas."""
    return structs.replace(finished, outgoing=(), sent=(), pointer="")


def _answer(finished: Finished) -> Answer:
    call = finished.call
    return Answer(id=call.id, socket=call.socket, status=call.status, failure=call.failure)
