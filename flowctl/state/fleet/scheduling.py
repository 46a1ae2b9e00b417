"""The leader's lease, fired schedules and samples of metrics.

The term grows with each new holder of the lease.

The table `fire` has a row for each due time of a schedule. With a `call_id`, the call was sent.
Without one, the call waits if `waiting_since` is set, and was skipped otherwise. `due_records.py`
reads the rows with their outcomes.

The due times of a run-time schedule have a `schedule_id`. There may be millions of them, so
`expire` does not read them: a schedule deletes its old due times when it records new ones.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any
from zlib import crc32

from peewee import SQL, fn

from flowctl.model.addresses import QueueName, split_queue
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.cluster.extensions import SchedulerExtensions
from flowctl.model.cluster.fleet import Lease
from flowctl.model.cluster.reports import Fire, Sample
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import PeriodSize
from flowctl.model.networks.stored_schedules import id_in
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import chunks, insert_rows, look_up
from flowctl.state.db.database import Repository, reading, telemetry_writing, writing
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import (
    check_term,
    delete,
    load,
    record,
    select,
    server_time,
    update,
    within,
)
from flowctl.state.db.tables import SocketRow
from flowctl.state.db.traffic_tables import FireRow, LeaseRow, SampleRow
from flowctl.state.fleet.due_records import DueRecords

KEPT_RUNS = 30_000
"""Runs of each socket that are kept at any age, and as many earlier ones that were not good.

Its periods are never deleted.
"""
KEPT_RUNS_OF_KEY = 400
"""The same for a run-time schedule, which also keeps all due times of the last day."""
_TRIM_EVERY = 16
"""A run-time schedule deletes its old due times at about one in so many new ones."""
_IS_DECLARED = SQL("schedule_id IS NULL")
_LEADER = LeaseRow.name == "leader"
_WAITS = FireRow.waiting_since.is_null(is_null=False)
_FIRE_COLUMNS = (
    *("socket", "due_at", "call_id", "sent_at", "waiting_since", "backfill"),
    *("period", "reason", "alert_until"),
)
_RECORD_FIRE = f"""INSERT INTO fire ({", ".join(_FIRE_COLUMNS)}, schedule_id, outcome)
VALUES ({", ".join("{0}" for _ in _FIRE_COLUMNS)}, {{0}}, {{0}}) ON CONFLICT (socket, due_at)
DO UPDATE SET call_id = excluded.call_id, sent_at = excluded.sent_at,
waiting_since = excluded.waiting_since, outcome = excluded.outcome, reason = excluded.reason
WHERE fire.waiting_since IS NOT NULL"""
_HAS_NO_PERIOD = FireRow.period == ""
_IS_LOST = FireRow.outcome.in_([DueOutcome.FAILED.value, DueOutcome.CANCELLED.value])
_FOLLOWS_GAP = SQL("follows_gap")


class Scheduling(Repository):
    """Lease of the leader, fired due times and samples."""

    @reading
    def lease(self) -> Lease | None:
        """Return the last lease, expired or not; None before the first leader."""
        return self._lease()

    @writing
    def acquire(self, holder: str, ttl: float, *, dead: Lease | None = None) -> Lease | None:
        """Acquire the lease for `ttl` seconds of the database's time, if it is free.

        A lease that is still equal to `dead` counts as expired, whatever the clock says.
        """
        present = self._lease(locked=True)
        now = server_time(self.database)
        until = now + timedelta(seconds=ttl)
        if present is None:
            row = {"name": "leader", "holder": holder, "term": 1, "expires_at": until}
            self.database.change(LeaseRow.insert(**row).on_conflict_ignore())
            return self._announce(holder, 1, new=True)
        if present.holder != holder and present.expires_at > now and present != dead:
            return None
        term = present.term + (present.holder != holder)
        update(self.database, LeaseRow, [_LEADER], holder=holder, term=term, expires_at=until)
        return self._announce(holder, term, new=term != present.term)

    @writing
    def renew(self, holder: str, term: int, ttl: float) -> Lease | None:
        """Renew the lease for `ttl` seconds; None if another term has begun."""
        until = server_time(self.database) + timedelta(seconds=ttl)
        where = [_LEADER, LeaseRow.holder == holder, LeaseRow.term == term]
        if not update(self.database, LeaseRow, where, expires_at=until):
            return None
        return Lease(holder=holder, term=term, expires_at=until)

    @writing
    def yield_(self, holder: str, term: int) -> None:
        """Release the lease."""
        where = [_LEADER, LeaseRow.holder == holder, LeaseRow.term == term]
        if update(self.database, LeaseRow, where, expires_at=server_time(self.database)):
            record(self.database, "scheduler", holder, "yielded", f"term {term}")

    @reading
    def extensions(self) -> SchedulerExtensions:
        """Return the last report of a leader about its extensions."""
        rows = select(self.database, [LeaseRow.extensions], _LEADER)
        return next((report for (report,) in rows), SchedulerExtensions())

    @writing
    def report_extensions(self, report: SchedulerExtensions) -> None:
        """Replace the report about extensions.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, report.term)
        update(self.database, LeaseRow, [_LEADER], extensions=report)

    @writing
    def fire(self, fires: Sequence[tuple[Fire, Outgoing | None]], *, term: int | None) -> int:
        """Write the messages of due times into the outbox, once each; return how many were new.

        A due time without a message is only recorded, so that no later leader fires it. One that
        waits is replaced.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        return len(self.record_fires(fires))

    def record_fires(
        self, fires: Sequence[tuple[Fire, Outgoing | None]]
    ) -> list[tuple[Fire, Outgoing | None]]:
        """Do the same in the present transaction, and return those that were new."""
        new = [(fire, outgoing) for fire, outgoing in fires if self._first(fire)]
        put(self.database, [(outgoing.queue, outgoing) for _, outgoing in new if outgoing])
        for name in {fire.socket for fire, _ in new if _is_time_to_trim(fire)}:
            self._trim(name)
        return new

    @reading
    def remembered_since(self, socket: QueueName) -> datetime | None:
        """Return the due time before which records were deleted; None if none were."""
        where = _FOLLOWS_GAP, FireRow.socket == socket
        newest = [FireRow.due_at.desc()]
        rows = select(self.database, [FireRow.due_at], *where, order=newest, limit=1)
        return rows[0][0] if rows else None

    @reading
    def waiting_fires(self) -> list[Fire]:
        """Return the due times of all sockets that are still to be sent, oldest first."""
        return load(self.database, Fire, FireRow, _WAITS, order=(FireRow.due_at,))

    @reading
    def schedules_of(self, run_ids: Sequence[str]) -> dict[str, QueueName]:
        """Return the `fire_name` of the schedules that these runs can hold, by the run."""
        query = "SELECT call_id, socket FROM fire WHERE call_id = {0} AND backfill_id = ''"
        return dict(look_up(self.database, query, [(run_id,) for run_id in run_ids]))

    @reading
    def last_fire(
        self, socket: QueueName, *, called: bool = False, size: PeriodSize | None = None
    ) -> datetime | None:
        """Return the latest handled due time of a socket; with `called` the latest one that ran.

        With `size`, that is the key of such a period: the task may have had others.
        """
        where: list[Any] = [FireRow.socket == socket]
        if called:
            where.append(FireRow.call_id != "")
        if size:
            where.append(
                SQL(f"due_at - due_at / 1000000 * 1000000 = {Period.key_microsecond(size)}")
            )
        return self._nth_latest(1, *where)

    @reading
    def last_fires(self) -> dict[str, datetime]:
        """Return the latest handled due time of each declared schedule."""
        latest = fn.MAX(FireRow.due_at).python_value(_maybe_moment)
        query = FireRow.select(FireRow.socket, latest).where(_IS_DECLARED)
        return dict(self.database.rows(query.group_by(FireRow.socket)))

    @reading
    def last_runs(self, names: Sequence[str]) -> dict[str, datetime]:
        """Return the latest due time that ran, for those of these schedules that have one."""
        query = (
            "SELECT socket, due_at FROM fire WHERE socket = {0} AND call_id <> ''"
            " ORDER BY due_at DESC LIMIT 1"
        )
        rows = look_up(self.database, query, [(name,) for name in names])
        return {name: moment(due) for name, due in rows}

    @telemetry_writing
    def sample(self, samples: Sequence[Sample]) -> None:
        """Store samples."""
        # Only two columns need a conversion, and each minute repeats all series.
        encode = SampleRow.traffic.db_value
        times = {at: micros(at) for at in {sample.at for sample in samples}}
        rows = [
            (times[s.at], s.kind, s.object, s.metric, s.value, s.traffic and encode(s.traffic))
            for s in samples
        ]
        names = ("at", "kind", "object", "metric", "value", "traffic")
        insert_rows(self.database, "sample", names, rows)

    @reading
    def samples(
        self,
        kind: str,
        object: str,  # noqa: A002
        metric: str,
        since: datetime,
        until: datetime | None = None,
    ) -> list[Sample]:
        """Return samples, oldest first; an empty argument matches all."""
        where = within(SampleRow, kind=kind, object=object, metric=metric)
        where.append(SampleRow.at >= since)
        if until:
            where.append(SampleRow.at <= until)
        return load(self.database, Sample, SampleRow, *where, order=(SampleRow.at,))

    @reading
    def samples_of(
        self, kind: str, objects: Sequence[str], metrics: Sequence[str], since: datetime
    ) -> list[Sample]:
        """Return the samples of several objects and metrics, oldest first, using only the index."""
        where = [SampleRow.kind == kind, SampleRow.metric.in_(list(metrics)), SampleRow.at >= since]
        order = (SampleRow.object, SampleRow.metric, SampleRow.at)
        samples: list[Sample] = []
        for chunk in chunks(list(objects)):
            in_chunk = SampleRow.object.in_(chunk)
            samples += load(self.database, Sample, SampleRow, *where, in_chunk, order=order)
        return sorted(samples, key=lambda sample: sample.at)

    @writing
    def expire(self, before: datetime) -> int:
        """Delete older due times, except each socket's last `KEPT_RUNS`; return their number."""
        is_old = _IS_DECLARED, *_is_old(before)
        later = FireRow.alias("later")
        newer = later.select(SQL("1")).where(
            later.socket == FireRow.socket, later.due_at > FireRow.due_at
        )
        deleted = delete(self.database, FireRow, *is_old, FireRow.call_id == "", fn.EXISTS(newer))

        # `undo` can return a removed socket, which then knows its periods.
        is_removed = FireRow.socket.not_in(SocketRow.select(SocketRow.queue)) & _HAS_NO_PERIOD
        last_used = fn.COALESCE(FireRow.sent_at, FireRow.waiting_since, FireRow.due_at)
        deleted += delete(
            self.database, FireRow, _IS_DECLARED, is_removed, last_used < micros(before)
        )

        ran = FireRow.select(FireRow.socket).where(
            _IS_DECLARED, _HAS_NO_PERIOD, FireRow.call_id != ""
        )
        crowded = ran.group_by(FireRow.socket).having(fn.COUNT(SQL("*")) > KEPT_RUNS)
        for (socket,) in self.database.rows(crowded):
            deleted += self._forget_older(socket, KEPT_RUNS, before)
        return deleted

    def _trim(self, name: QueueName) -> None:
        """Delete the due times that a run-time schedule need not remember."""
        before = self.database.clock.now() - timedelta(days=1)
        is_skipped = FireRow.socket == name, FireRow.call_id == ""
        delete(self.database, FireRow, *is_skipped, *_is_old(before))
        self._forget_older(name, KEPT_RUNS_OF_KEY, before)

    def _forget_older(self, name: QueueName, kept: int, before: datetime) -> int:
        """Delete the old due times before the last `kept` runs, and mark where records begin.

        Of these, the last `kept` that have failed or were cancelled stay, for a backfill.
        """
        is_own = FireRow.socket == name
        oldest = self._nth_latest(kept, is_own, FireRow.call_id != "")
        if oldest is None:
            return 0

        older = is_own, FireRow.due_at < oldest
        is_forgotten: Any = ~_IS_LOST
        if oldest_lost := self._nth_latest(kept, *older, _IS_LOST):
            is_forgotten |= FireRow.due_at < oldest_lost

        if deleted := delete(self.database, FireRow, *older, is_forgotten, *_is_old(before)):
            update(self.database, FireRow, [is_own, FireRow.due_at == oldest], follows_gap=True)
        return deleted

    def _nth_latest(self, number: int, *where: Any) -> datetime | None:
        newest = [FireRow.due_at.desc()]
        rows = select(
            self.database, [FireRow.due_at], *where, order=newest, limit=1, offset=number - 1
        )
        return rows[0][0] if rows else None

    def _first(self, fire: Fire) -> bool:
        """Record a due time; return False if it was recorded before and does not wait."""
        values = [getattr(FireRow, name).db_value(getattr(fire, name)) for name in _FIRE_COLUMNS]
        sql = _RECORD_FIRE.format(self.database.driver.parameter)
        values += [id_in(fire.socket) or None, DueOutcome.BLOCKED.value if fire.is_blocked else ""]
        if not (self.database.execute(sql, values).rowcount or self._repeats_lost_period(fire)):
            return False
        if fire.missed:
            network, socket = split_queue(fire.socket)
            name = fire.subject or socket
            record(self.database, "schedule", name, "missed", fire.missed, network)
        return True

    def _repeats_lost_period(self, fire: Fire) -> bool:
        """Give a period its regular run, if an earlier send or backfill has not made it good."""
        if not (fire.period and (fire.call_id or fire.is_blocked)):
            return False
        records = DueRecords(self.database)
        old = records.get(fire.socket, fire.due_at)
        if not (old and old.backfill_id and old.outcome.needs_run):
            return False

        new = DueRecord(
            socket=fire.socket,
            due_at=fire.due_at,
            period=fire.period,
            outcome=DueOutcome.BLOCKED if fire.is_blocked else DueOutcome.RUNNING,
            run_id=fire.call_id,
            sent_at=fire.sent_at,
        )
        return records.start(new, [], replaces=old)

    def _lease(self, *, locked: bool = False) -> Lease | None:
        leases = load(self.database, Lease, LeaseRow, _LEADER, locked=locked)
        return leases[0] if leases else None

    def _announce(self, holder: str, term: int, *, new: bool) -> Lease | None:
        """Return the present lease; another process may have written the first one."""
        lease = self._lease()
        if lease is None or (lease.holder, lease.term) != (holder, term):
            return None
        if new:
            record(self.database, "scheduler", holder, "leads", f"term {term}")
        return lease


def _is_old(before: datetime) -> tuple[Any, ...]:
    return (
        FireRow.due_at < before,
        FireRow.sent_at.is_null() | (FireRow.sent_at < before),
        FireRow.waiting_since.is_null(),
        FireRow.alert_until.is_null() | (FireRow.alert_until < before),
        _HAS_NO_PERIOD,
    )


def _is_time_to_trim(fire: Fire) -> bool:
    name = f"{fire.socket} {fire.due_at}"
    return bool(id_in(fire.socket)) and crc32(name.encode()) % _TRIM_EVERY == 0


def _maybe_moment(value: Any) -> datetime | None:
    return None if value is None else moment(value)
