"""Retention times of records, shared by all processes, and counts of expired records."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from msgspec import structs

from flowctl.model.cluster.retention import Age
from flowctl.model.states import TERMINAL
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import count, delete, insert, load, update, within
from flowctl.state.db.traffic_tables import (
    CallRow,
    EventRow,
    JournalRow,
    RetentionRow,
    SampleRow,
    TrashRow,
)
from flowctl.state.networks.journal import expired_changes

_TABLES: dict[str, Any] = {
    "calls": CallRow,
    "events": EventRow,
    "samples": SampleRow,
    "trash": TrashRow,
    "journal": JournalRow,
}


class Retention(Repository):
    """Retention times."""

    @reading
    def ages(self) -> list[Age]:
        """Return the configured retention times, including those of the scheduler."""
        return load(self.database, Age, RetentionRow, order=(RetentionRow.kind,))

    @writing
    def set_age(self, age: Age) -> None:
        """Set a retention time for a user; it applies until `take_back`."""
        self._write(age)

    @writing
    def take_back(self, kind: str) -> None:
        """Remove the retention time that a user set."""
        delete(self.database, RetentionRow, RetentionRow.kind == kind)

    @writing
    def propose(self, ages: Mapping[str, float]) -> None:
        """Set the scheduler's retention times, where no user has set one."""
        set_by_users = {age.kind for age in load(self.database, Age, RetentionRow, RetentionRow.who != "",
                                           order=(RetentionRow.kind,))}  # fmt: skip
        for kind in ages.keys() - set_by_users:
            self._write(Age(kind=kind, seconds=ages[kind]))

    def _write(self, age: Age) -> None:
        values = {"seconds": age.seconds, "who": age.who}
        if not update(self.database, RetentionRow, [RetentionRow.kind == age.kind], **values):
            insert(self.database, RetentionRow, [structs.asdict(age)])

    @reading
    def older(self, kind: str, before: datetime, network: str = "") -> int:
        """Return how many records would be deleted; open calls never are."""
        table = _TABLES[kind]
        if table is JournalRow:
            return count(self.database, table, *expired_changes(self.database, before, network))
        where = [table.at < before, *(within(table, network=network) if network else [])]
        if table is CallRow:
            where.append(CallRow.status.in_(sorted(TERMINAL)))
        return count(self.database, table, *where)
