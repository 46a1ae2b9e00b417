"""The table `backfill`: requests to run past due times, which the scheduler releases.

A request lists its due times, so exactly those of its preview run. They get records only when they
are released. A change by a user increases the revision, which wakes the scheduler.
"""

from collections.abc import Collection, Sequence
from datetime import datetime

from msgspec import structs

from flowctl.model.addresses import QueueName
from flowctl.model.cluster.due_records import Backfill, Release
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import among, bump_revision, check_term, delete, insert, load, select
from flowctl.state.db.rows import update as update_rows
from flowctl.state.db.traffic_tables import BackfillRow as Row
from flowctl.state.fleet.due_records import DueRecords


class Backfills(Repository):
    """Backfills that have not ended."""

    @writing
    def add(self, backfill: Backfill, times: Sequence[datetime]) -> None:
        """Store a request with the `due_at` of its records, in the order of their release."""
        bump_revision(self.database)
        row = structs.asdict(backfill) | {"times": [micros(due) for due in times]}
        insert(self.database, Row, [row])

    @reading
    def find(self, name: QueueName | None = None) -> list[Backfill]:
        """Return the backfills of a schedule, or those of all; oldest first."""
        where = [] if name is None else [Row.socket == name]
        return load(self.database, Backfill, Row, *where, order=(Row.requested_at, Row.id))

    @reading
    def times(self, id_: str) -> list[datetime]:
        """Return all due times of a backfill, released or not."""
        rows = select(self.database, [Row.times], Row.id == id_)
        return [moment(due) for (times,) in rows for due in times]

    def unreleased(self, name: QueueName) -> dict[datetime, Backfill]:
        """Return the due times of a schedule that a backfill has yet to release, each with that."""
        return {due: one for one in self.find(name) for due in self.times(one.id)[one.released :]}

    @writing
    def pause(self, ids: Collection[str], *, paused: bool, at_once: int = 0) -> None:
        """Pause or resume backfills; `at_once` replaces their limit."""
        bump_revision(self.database)
        changes: dict[str, object] = {"paused": paused, "resumed_at": self.database.clock.now()}
        if at_once:
            changes["at_once"] = at_once
        update_rows(self.database, Row, [among(self.database, Row.id, ids)], **changes)

    @writing
    def cancel(self, ids: Collection[str]) -> None:
        """Delete backfills; their released runs continue."""
        bump_revision(self.database)
        self.finish(ids)
        DueRecords(self.database).disown(ids)

    @writing
    def finish(self, ids: Collection[str]) -> None:
        """Delete backfills whose due times have ended."""
        delete(self.database, Row, among(self.database, Row.id, ids))

    @writing
    def release(
        self, read: Backfill, released: int, runs: Sequence[Release], *, term: int | None
    ) -> list[Release] | None:
        """Advance a backfill, and start these runs; return those whose records had not changed.

        The result is None if the backfill has changed since it was read.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        is_same = Row.id == read.id
        if load(self.database, Backfill, Row, is_same, order=(Row.id,), locked=True) != [read]:
            return None

        update_rows(self.database, Row, [is_same], released=released)
        records = DueRecords(self.database)
        return [run for run in runs if records.start(run[0], run[1], replaces=run[2])]
