"""The hot path: records outcomes of many calls in one transaction; the first writer of a call wins."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Any

from peewee import SQL

from flowctl.clock import SystemClock
from flowctl.model.calls.call_events import BATCH, Attempt, packed
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.ids import CallId
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.calls.outbox import forget, keys, posted, put
from flowctl.state.db.bulk_sql import Row, delete_keys, insert_new, non_empty, upsert
from flowctl.state.db.database import (
    Database,
    Repository,
    idempotent_writing,
    representable,
    single_statement,
)
from flowctl.state.db.drivers import Rows
from flowctl.state.db.fields import clean, encode, micros, perhaps_micros
from flowctl.state.db.rows import event_rows, select, write_events
from flowctl.state.db.traffic_tables import CALL_IS_UNRUN, IS_UNRUN, CallRow

COLUMNS = (
    "id",
    "run_id",
    "parent",
    "network",
    "processor",
    "socket",
    "plug",
    "argument",
    "status",
    "attempt",
    "worker",
    "agent",
    "at",
    "sent_at",
    "received_at",
    "started_at",
    "finished_at",
    "duration",
    "outputs",
    "failure",
    "error",
    "output",
    "size",
    "replays",
)
_WITH_INPUT = (*COLUMNS, "input", "input_type")
_origin = itemgetter(*map(COLUMNS.index, ("network", "processor", "worker", "agent")))
_times = itemgetter(*map(COLUMNS.index, ("received_at", "started_at", "finished_at")))
_STATUS = COLUMNS.index("status")
_NO_ROWS = Rows((), ())
_KEPT = {"id", "at"}
_OPEN = ", ".join(f"'{status}'" for status in CallStatus if status not in TERMINAL)


def _open_calls_take(names: Sequence[str]) -> str:
    taken = ", ".join(f"{name} = excluded.{name}" for name in names if name not in _KEPT)
    return f"ON CONFLICT (id) DO UPDATE SET {taken} WHERE (call.status IN ({_OPEN}) OR {CALL_IS_UNRUN})"


BEGINNING = _open_calls_take(COLUMNS)
_ATTEMPT = "(excluded.status <> 'retrying' OR excluded.attempt >= call.attempt)"
_UNRECORDED = f"{BEGINNING} AND {_ATTEMPT}"
OUTCOME = f"{_open_calls_take(_WITH_INPUT)} AND {_ATTEMPT}"
"""An outcome replaces the record of an open call; a late retry does not replace a later attempt."""

FRESH_ATTEMPTS = 3
FRESH_RETRY_DELAY = 1.0
"""Seconds without single-statement commits after `FRESH_ATTEMPTS` in a row have failed."""
MAX_ONE_STATEMENT = 1000
"""Maximum messages of a single-statement commit."""


class CommitRepository(Repository):
    """Writes by workers."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self._clock = SystemClock()
        self._fresh_from = 0.0
        """When a single-statement commit may be tried again."""
        self._fresh_failures = 0

    def commit(self, batch: Sequence[Finished], *, sent: Sequence[Outgoing] = ()) -> set[CallId]:
        """Record outcomes with their results, events and messages; return the calls that won.

        A call with an outcome keeps it, and nothing of the later one is written. Repeating a batch
        is safe.
        """
        won = self._commit_fresh(batch, sent) if self._tries_fresh() else None
        return won or self._commit_any(batch, sent)

    def _tries_fresh(self) -> bool:
        """Return whether a single-statement commit is worth an attempt."""
        return self.database.driver.has_procedures and self._clock.monotonic() >= self._fresh_from

    @single_statement
    def _commit_fresh(
        self,
        batch: Sequence[Finished],
        sent: Sequence[Outgoing],
        canvas: str = "",
        steps: Sequence[tuple[CallId, Outgoing]] = (),
    ) -> set[CallId]:
        """Record calls without any earlier record; return none if there is one.

        With a `canvas`, it must be running without a failure, and its next `steps` go into the outbox.
        """
        items = {outcome.call.id: outcome for outcome in batch if outcome.record}
        outgoing = [(outcome.call.id, out) for outcome in batch for out in outcome.outgoing]
        outgoing += steps
        if len(items) < len(batch) or len(outgoing) + len(sent) > MAX_ONE_STATEMENT:
            return set()
        if any(message.delay for _, message in outgoing):
            return set()  # the procedure writes no timers
        ordered = [items[id_] for id_ in sorted(items)]
        rows = [self._row(outcome) for outcome in ordered]
        groups = (
            Rows(_WITH_INPUT, rows),
            _results(ordered),
            event_rows(self._told(ordered, rows)),
            posted(self.database, outgoing) if outgoing else _NO_ROWS,
            keys(sent) if sent else _NO_ROWS,
        )
        with representable():
            is_new = self.database.driver.record_fresh(self.database.cursor(), groups, canvas)
        self._fresh_failures = 0 if is_new else self._fresh_failures + 1
        if self._fresh_failures >= FRESH_ATTEMPTS:  # the next would probably fail, too
            self._fresh_from = self._clock.monotonic() + FRESH_RETRY_DELAY
        return set(items) if is_new else set()

    @idempotent_writing
    def _commit_any(self, batch: Sequence[Finished], sent: Sequence[Outgoing]) -> set[CallId]:
        return self._commit(batch, sent)[1]

    def _commit(
        self, batch: Sequence[Finished], sent: Sequence[Outgoing]
    ) -> tuple[list[Finished], set[CallId]]:
        """Do as `commit` does; return the newly recorded calls, and the calls that won."""
        if sent:
            forget(self.database, sent)
        recorded = {outcome.call.id: outcome for outcome in reversed(batch) if outcome.record}
        rows = {id_: self._row(recorded[id_]) for id_ in sorted(recorded)}
        # If this batch is repeated, its timers may have fired meanwhile.
        delaying = [id_ for id_, outcome in recorded.items() if _has_delay(outcome)]
        timed = self._written_before(recorded, delaying)
        won = upsert(self.database, "call", _WITH_INPUT, list(rows.values()), OUTCOME)
        mine = won | self._written_before(recorded, recorded.keys() - won)
        kept = [
            outcome
            for outcome in batch
            if recorded.get(outcome.call.id) is outcome and outcome.call.id in mine
        ]
        insert_new(self.database, "result", *_results(kept))
        told = [outcome for outcome in kept if outcome.call.id in won]
        write_events(self.database, self._told(told, [rows[e.call.id] for e in told]))
        loose = [outcome for outcome in batch if not outcome.record]
        outgoing = [
            (outcome.call.id, message)
            for outcome in (*kept, *loose)
            for message in outcome.outgoing
            if not (message.delay and outcome.call.id in timed)
        ]
        if outgoing:
            put(self.database, outgoing)
        self._release(kept, loose)
        return told, {CallId(id_) for id_ in mine}

    @idempotent_writing
    def begun(self, calls: Sequence[Call]) -> None:
        """Record running calls; a call with an outcome keeps it."""
        known = {call.id: call for call in calls}
        shown = self._running(list(known))
        rows = {id_: call_row(self.database, known[id_]) for id_ in sorted(known)}
        written = upsert(self.database, "call", COLUMNS, list(rows.values()), BEGINNING)
        fresh = [known[CallId(id_)] for id_ in sorted(written)]
        items = [Finished(call=call) for call in fresh if (call.id, call.attempt) not in shown]
        write_events(self.database, self._told(items, [rows[item.call.id] for item in items]))

    def _running(self, ids: Sequence[str]) -> set[tuple[str, int]]:
        """Return the attempts recorded as running: their worker died, and they run again."""
        running = [CallRow.id.in_(list(ids)), CallRow.status == CallStatus.RUNNING]
        return set(select(self.database, [CallRow.id, CallRow.attempt], *running))

    def _told(self, items: Sequence[Finished], rows: Sequence[Row]) -> list[Event]:
        """Return all events that follow from outcomes, given the rows of their calls.

        One event reports all calls of the commit: one per call would halve the throughput.
        """
        lives: defaultdict[tuple[str, str, str, str], list[Attempt]] = defaultdict(list)
        for item, row in zip(items, rows, strict=True):
            if item.call.started_at is not None:
                lives[_origin(row)].append(_attempt(item, row))
        now = self.database.clock.now()
        batches = [
            Event(
                id=0, at=now, kind=BATCH, object=processor, action="", network=network,
                note=encode(packed(worker, agent, attempts)),
            )
            for (network, processor, worker, agent), attempts in lives.items()
        ]  # fmt: skip
        return batches + [event for item in items for event in item.events]

    def _row(self, item: Finished) -> Row:
        return call_row(self.database, item.call) + (item.given.text, item.given.type)  # noqa: RUF005

    def _written_before(self, items: dict[CallId, Finished], lost: Iterable[str]) -> set[str]:
        """Return the calls recorded earlier by this very batch, if its answer was lost."""
        ids = sorted(lost)
        if not ids:
            return set()
        fields = (CallRow.id, CallRow.worker, CallRow.finished_at, CallRow.status)
        rows = select(self.database, fields, CallRow.id.in_(ids))
        return {
            id_
            for id_, worker, finished_at, status in rows
            if _trace(items[id_].call) == (worker, finished_at, status) and finished_at is not None
        }

    def _release(self, kept: Sequence[Finished], loose: Sequence[Finished]) -> None:
        """Delete claims, and join values that a call has used.

        Values of a failed or purged call are kept with its record, since its message may return.
        """
        if tables := non_empty(self.database, ("claim", "cancel", "firing")):
            calls = [outcome.call for outcome in (*kept, *loose)]
            ended = [call for call in calls if call.status in TERMINAL]
            failed = {
                e.call.id for e in kept if e.call.status is CallStatus.FAILED or not e.call.worker
            }
            ids = {"claim": [call.id for call in calls], "cancel": [call.id for call in ended]}
            ids["firing"] = [call.id for call in ended if call.id not in failed]
            for table in tables:
                delete_keys(self.database, table, "call_id", ids[table])
        self._close_unrecorded([outcome.call for outcome in loose])

    def _close_unrecorded(self, calls: Sequence[Call]) -> None:
        """Close the rows of joins and long calls, which exist even for unrecorded calls."""
        if not calls:
            return
        is_open = CallRow.status.not_in(sorted(TERMINAL)) | SQL(IS_UNRUN)
        mine = CallRow.id.in_([call.id for call in calls])
        known = {id_ for (id_,) in select(self.database, [CallRow.id], mine, is_open)}
        rows = {call.id: call_row(self.database, call) for call in calls if call.id in known}
        upsert(self.database, "call", COLUMNS, [rows[id_] for id_ in sorted(rows)], _UNRECORDED)


def _has_delay(outcome: Finished) -> bool:
    return bool(outcome.outgoing) and any(message.delay for message in outcome.outgoing)


def _results(items: Iterable[Finished]) -> Rows:
    rows = [(e.call.id, e.result.content_type, e.result.body) for e in items if e.result]
    return Rows(("call_id", "content_type", "body"), rows)


def call_row(database: Database, call: Call) -> Row:
    """Return the columns of a call, in the order of `COLUMNS`."""
    received, started = perhaps_micros(call.received_at), perhaps_micros(call.started_at)
    finished = perhaps_micros(call.finished_at)
    return (
        call.id,
        call.run_id,
        call.parent,
        call.network,
        call.socket.partition(".")[0],
        call.socket,
        call.plug,
        call.argument,
        str(call.status),
        call.attempt,
        call.worker,
        call.agent,
        received or started or finished or micros(database.clock.now()),
        perhaps_micros(call.sent_at),
        received,
        started,
        finished,
        call.duration,
        call.outputs,
        encode(call.failure) if call.failure else None,
        _headline(call.failure) if call.failure else "",
        clean(call.output) if call.output else "",
        call.size,
        call.replays,
    )


def _attempt(item: Finished, row: Row) -> Attempt:
    """Return the report of a call that has started; its row has the times as microseconds."""
    call, (received, started, finished) = item.call, _times(row)
    return Attempt(
        call.id,
        call.run_id,
        call.socket,
        row[_STATUS],
        call.attempt,
        call.parent,
        call.plug,
        call.replays,
        started if received is None else received,
        started,
        0 if finished is None or row[_STATUS] == "running" else finished,
        call.duration or 0.0,
        call.outputs,
        call.size,
        f"{call.failure.type}: {call.failure.message}"[:500] if call.failure else "",
        item.is_told,
        item.traceparent,
    )


def _headline(failure: Failure) -> str:
    return clean(f"{failure.type}: {failure.message}")[:500]


def _trace(call: Call) -> tuple[Any, ...]:
    return call.worker, call.finished_at, call.status
