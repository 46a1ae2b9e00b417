"""Totals of calls, which the leading scheduler counts from the events of workers."""

from collections import Counter
from collections.abc import Iterable, Mapping

from peewee import fn

from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.call_totals import Totals
from flowctl.state.db.bulk_sql import delete_keys, insert_rows
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.tables import CounterRow
from flowctl.state.records.events import Events

_CURSOR = "calls"
_PREFIX = f"{_CURSOR}/"
_REPLACE = "ON CONFLICT (name) DO UPDATE SET value = excluded.value"


class CallTotals(Repository):
    """The totals, and the position in the events up to which they were counted."""

    @reading
    def read(self) -> Totals:
        """Return the totals of all processors and tasks, including those of removed ones."""
        query = CounterRow.select(CounterRow.name, CounterRow.value)
        totals: Totals = {}
        is_total = fn.SUBSTR(CounterRow.name, 1, len(_PREFIX)) == _PREFIX
        for name, value in self.database.rows(query.where(is_total)):
            _, network, processor, measure = name.split("/")
            totals.setdefault((network, processor), Counter())[measure] = value
        return totals

    @reading
    def mark(self) -> Mark | None:
        """Return the position in the events, or None before the first one."""
        return Events(self.database).cursor(_CURSOR)

    @writing
    def record(
        self, totals: Mapping[tuple[str, str], Mapping[str, int]], mark: Mark, *, term: int | None
    ) -> None:
        """Replace these totals and the position.

        Raises:
            Conflict: the leader of `term` no longer leads.
        """
        Events(self.database).advance(_CURSOR, mark, term=term)
        rows = [
            (_name(*processor, measure), value)
            for processor, measures in totals.items()
            for measure, value in measures.items()
        ]
        insert_rows(self.database, "counter", ("name", "value"), sorted(rows), _REPLACE)

    @writing
    def forget(self, totals: Totals, processors: Iterable[tuple[str, str]]) -> None:
        """Delete the totals of these processors and tasks."""
        names = [
            _name(*processor, measure) for processor in processors for measure in totals[processor]
        ]
        delete_keys(self.database, "counter", "name", names)


def _name(network: str, processor: str, measure: str) -> str:
    return f"{_PREFIX}{network}/{processor}/{measure}"
