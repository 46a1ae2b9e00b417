"""Reads which calls lead to a call, and so which repeats would do its work again.

The repeat of a call sends the later calls again, except those with a key: the key drops the send.
"""

from collections.abc import Collection, Iterator
from functools import cached_property
from typing import Any, NamedTuple

from flowctl.model.addresses import SocketName, has_socket, processor_of
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.derived_ids import is_keyed_id
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow
lazy from flowctl.state.networks import flow_queries


class Record(NamedTuple):
    """The columns of a call that place it in its run."""

    id: CallId
    run_id: RunId
    parent: str
    network: str
    socket: SocketName
    plug: str
    canvas: str
    replays: str
    status: CallStatus

    @property
    def origin(self) -> str:
        """The failure that it retries, the call of its composition, or else its sender."""
        if self.id == CallId(self.run_id):
            return ""
        pointer = read_pointer(self.canvas)
        return self.replays or (pointer.canvas if pointer else self.parent)


class Ancestry:
    """The calls that were read, with all that lead to them; for one unit of work."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._records: dict[str, Record] = {}

    def read(self, *where: Any) -> list[Record]:
        """Return the calls that match all conditions."""
        matching = level = self._select(*where)
        while level:
            ids = {id_ for record in level for id_ in (record.origin, record.run_id) if id_}
            unread = sorted(id_ for id_ in ids if id_ not in self._records)
            level = [row for chunk in chunks(unread) for row in self._select(CallRow.id.in_(chunk))]
        return matching

    def read_ids(self, ids: Collection[str]) -> list[Record]:
        """Return those of these calls that are recorded."""
        return [row for chunk in chunks(sorted(ids)) for row in self.read(CallRow.id.in_(chunk))]

    def _select(self, *where: Any) -> list[Record]:
        fields = [getattr(CallRow, name) for name in Record._fields]
        records = [Record(*row) for row in select(self._database, fields, *where)]
        self._records.update((record.id, record) for record in records)
        return records

    def path(self, record: Record) -> Iterator[Record]:
        """Yield a call and those that lead to it; a gap in the records leads to the first call."""
        passed = set()
        step: Record | None = record
        while step and step.id not in passed:
            yield step
            passed.add(step.id)
            step = self._records.get(step.origin) or self._records.get(step.run_id)

    def repeating(self, record: Record) -> list[CallId]:
        """Return the calls of which a replay does the work of this one, beginning with itself."""
        ids = []
        for step in self.path(record):
            ids.append(step.id)
            if self.has_key(step):
                break
        return ids

    def has_key(self, record: Record) -> bool:
        """Return whether a function has sent a call with a key."""
        if record.plug or record.canvas or record.replays or not has_socket(record.socket):
            return False
        processor = record.network, processor_of(record.socket)
        return is_keyed_id(record.id, record.parent) and processor not in self._without_keys

    @cached_property
    def _without_keys(self) -> set[tuple[str, str]]:
        """The processors whose calls have derived IDs, which only look like those of keys."""
        return {
            (processor.network, processor.name)
            for processor in flow_queries.processors(self._database)
            if processor.spec.canvas or processor.spec.source.application
        }
