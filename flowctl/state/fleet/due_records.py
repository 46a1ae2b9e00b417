"""The lasting records of due times: the rows of the table `fire`, with their outcomes.

The column `outcome` is empty while a due time runs, waits or was skipped; the other columns tell
these apart (`scheduling.py`). So the rows that earlier releases write need no conversion: those
with a call count as running until their outcome is derived.
"""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from peewee import SQL

from flowctl.model.addresses import QueueName, prefix_end, queue_prefix
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.ids import CallId
from flowctl.model.networks.periods import Period
from flowctl.model.networks.stored_schedules import id_in
from flowctl.state.calls.due_repairs import ERASED, keep_former
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import chunks, insert_new
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import among, check_term, count, select, update
from flowctl.state.db.traffic_tables import FireRow as Row
from flowctl.state.db.traffic_tables import FormerRunRow
lazy from flowctl.state.calls import redone_failures, run_rows

# SQLite uses a partial index only if the query repeats its condition.
IS_RUNNING = SQL("outcome = '' AND call_id <> ''")
_IS_BLOCKED = SQL("outcome = 'blocked'")
_IS_OPEN_OF_BACKFILL = SQL("outcome = '' AND backfill_id <> ''")
_PLAIN = ("socket", "due_at", "period", "backfill_id", "sent_at", "ended_at", "version")
_DETAILS = ("steps", "upstream")
_PAYLOADS = (Row.reason, Row.result, Row.result_type)
_STATE = (Row.outcome, Row.call_id, Row.waiting_since)


class DueRecords(Repository):
    """Records of due times. Some accounts may not read `with_payloads`: reasons and results."""

    @reading
    def between(
        self, name: QueueName, first: datetime, last: datetime, *, with_payloads: bool = False
    ) -> list[DueRecord]:
        """Return the records of a schedule from one `due_at` to another, oldest first."""
        where = Row.socket == name, Row.due_at >= first, Row.due_at <= last
        return self._load(*where, with_payloads=with_payloads)

    @reading
    def reasons(self, name: QueueName, first: datetime, last: datetime) -> dict[datetime, str]:
        """Return only the reasons of the same records, by their `due_at`."""
        where = Row.socket == name, Row.due_at >= first, Row.due_at <= last, Row.reason != ""
        return dict(select(self.database, [Row.due_at, Row.reason], *where))

    def get(
        self, name: QueueName, due_at: datetime, *, with_payloads: bool = False
    ) -> DueRecord | None:
        """Return one record."""
        return next(iter(self.between(name, due_at, due_at, with_payloads=with_payloads)), None)

    @reading
    def of_runs(self, run_ids: Collection[str]) -> dict[str, DueRecord]:
        """Return the records whose latest runs these are, by the run."""
        return {
            record.run_id: record
            for chunk in chunks(sorted(filter(None, run_ids)))
            for record in self._load(among(self.database, Row.call_id, chunk))
        }

    @reading
    def former_runs(self, run_ids: Collection[str]) -> dict[str, DueRecord]:
        """Return the due times of those runs that a later run has replaced, without outcomes."""
        row = FormerRunRow
        fields = [row.call_id, row.socket, row.due_at, row.period]
        return {
            run_id: DueRecord(
                socket=name, due_at=due, period=period, run_id=run_id, outcome=DueOutcome.UNKNOWN
            )
            for chunk in chunks(sorted(run_ids))
            for run_id, name, due, period in select(
                self.database, fields, among(self.database, row.call_id, chunk)
            )
        }

    @reading
    def alerting(self, now: datetime, limit: int) -> list[DueRecord]:
        """Return skipped due times that still raise an alert."""
        where = SQL("alert_until IS NOT NULL"), Row.alert_until > now
        return self._load(*where, order=[Row.alert_until.desc()], limit=limit)

    @reading
    def count_running(self, backfill_id: str) -> int:
        """Return the number of runs of a backfill that have no outcome yet."""
        where = _IS_OPEN_OF_BACKFILL, Row.backfill_id == backfill_id, Row.call_id != ""
        return count(self.database, Row, *where)

    @reading
    def running(self, after: str = "", limit: int | None = None) -> list[DueRecord]:
        """Return the records whose runs have no outcome yet, in the order of the runs."""
        return self._load(IS_RUNNING, Row.call_id > after, order=[Row.call_id], limit=limit)

    @reading
    def blocked(self) -> list[DueRecord]:
        """Return the periods that wait for those of `after`, oldest first."""
        return self._load(_IS_BLOCKED, order=[Row.socket, Row.due_at])

    @writing
    def start(
        self,
        new: DueRecord,
        messages: Sequence[Outgoing],
        *,
        replaces: DueRecord | None,
        term: int | None = None,
    ) -> bool:
        """Write a record, and the first messages of its run into the outbox.

        `replaces` is the record as the caller has read it. If it has changed since, nothing is
        written, and the result is False. The new run settles the failures of the former one, as a
        replay does, so that no retry can run beside it.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        database = self.database
        if replaces is None:
            names = ("socket", "due_at", "call_id", "schedule_id", "period")
            blank = (new.socket, micros(new.due_at), "", id_in(new.socket) or None, new.period)
            insert_new(database, "fire", names, [blank])

        is_same = Row.socket == new.socket, Row.due_at == new.due_at
        present = [_outcome(*row) for row in select(database, _STATE, *is_same, locked=True)]
        expected = (replaces.outcome, replaces.run_id) if replaces else (DueOutcome.SKIPPED, "")
        if present != [expected]:
            return False

        former = replaces.run_id if replaces else ""
        if former:
            keep_former(database, former)

        start = {name: getattr(new, name) for name in ("period", "backfill_id", "sent_at")}
        run = {"call_id": new.run_id, "waiting_since": None, "upstream": new.upstream}
        update(database, Row, is_same, **start, **run, **_end_of(new), alert_until=None)
        put(database, [(outgoing.queue, outgoing) for outgoing in messages])
        if former and new.run_id and expected[0] is not DueOutcome.GOOD:
            redone_failures.record_replays(database, {CallId(former): CallId(new.run_id)})
        return True

    @writing
    def claim(
        self, new: DueRecord, queue: QueueName, received: Message, *, replaces: DueRecord | None
    ) -> bool:
        """Do the same as `start` for a message that a worker has received."""
        if not self.start(new, [], replaces=replaces):
            return False
        run_rows.open_received(self.database, queue, received)
        return True

    @writing
    def disown(self, backfill_ids: Collection[str]) -> None:
        """Let the blocked periods of these backfills wait as regular ones do."""
        where = [_IS_BLOCKED, among(self.database, Row.backfill_id, backfill_ids)]
        update(self.database, Row, where, backfill_id="")

    @writing
    def add_unknown(self, name: QueueName, periods: Collection[Period], reason: str) -> None:
        """Give those of these periods that have no record one with an unknown outcome."""
        names = ("socket", "due_at", "call_id", "period", "outcome", "reason")
        unknown = DueOutcome.UNKNOWN.value
        rows = [(name, micros(one.key), "", one.label, unknown, reason) for one in periods]
        insert_new(self.database, "fire", names, rows)

    @writing
    def end(self, records: Sequence[DueRecord]) -> None:
        """Write the outcomes of runs; a record that has another run by now stays as it is."""
        for record in records:
            is_same = Row.socket == record.socket, Row.due_at == record.due_at
            update(self.database, Row, [*is_same, Row.call_id == record.run_id], **_end_of(record))

    @writing
    def erase_tagged(self, network: str, digests: Collection[str], before: datetime) -> int:
        """Erase the results and reasons of expired runs with all these tags; count the records."""
        has_expired = SQL("NOT EXISTS (SELECT 1 FROM call WHERE call.id = fire.call_id)")
        where: list[Any] = [Row.sent_at < before, has_expired]
        where += (Row.tag_digests.contains(one) for one in digests)
        if network:
            prefix = queue_prefix(network)
            where += [Row.socket >= prefix, Row.socket < prefix_end(prefix)]
        return update(self.database, Row, where, **ERASED)

    def _load(
        self,
        *where: Any,
        with_payloads: bool = False,
        order: Sequence[Any] = (Row.due_at,),
        limit: int | None = None,
    ) -> list[DueRecord]:
        names = (*_PLAIN, *_DETAILS)
        fields = [*_STATE, *(getattr(Row, name) for name in names)]
        fields += _PAYLOADS if with_payloads else ()

        records = []
        for row in select(self.database, fields, *where, order=order, limit=limit):
            outcome, run_id = _outcome(*row[:3])
            values = dict(zip(names, row[3:], strict=False))
            if with_payloads:
                reason, body, content_type = row[-3:]
                values["reason"] = reason
                values["result"] = None if body is None else Value(body, content_type)
            records.append(DueRecord(outcome=outcome, run_id=run_id, **values))
        return records


def _outcome(stored: str, run_id: str, waiting_since: datetime | None) -> tuple[DueOutcome, str]:
    """Return the outcome and the run of a row."""
    if waiting_since:
        return DueOutcome.WAITING, run_id
    if stored:
        return DueOutcome(stored), run_id
    return (DueOutcome.RUNNING if run_id else DueOutcome.SKIPPED), run_id


def _end_of(record: DueRecord) -> dict[str, Any]:
    """Return the columns that say how the run of a record has ended."""
    is_implied = record.outcome in (DueOutcome.RUNNING, DueOutcome.SKIPPED)
    return {
        "outcome": "" if is_implied else record.outcome.value,
        "reason": record.reason,
        "ended_at": record.ended_at,
        "version": record.version,
        "result": record.result and record.result.body,
        "result_type": record.result.content_type if record.result else "",
        "tag_digests": " ".join(record.tag_digests),
        "steps": record.steps,
    }
