"""The values that the lists with one key have had.

A list may add, omit and reorder values. But if it lacks an earlier value and has a new one, the new
one may be the same work in another spelling, or with a correction. Such a list is not admitted.
A single send with the key of a list counts as a list of one value.

Each value has the entry `list-LIST/FIRST` in `task_entry`, with the ID that a single send of the
key gets, and the ID of the value's first call. It lasts as long as the key of that call.
"""

from collections.abc import Collection, Sequence, Set
from datetime import timedelta
from typing import Any, NamedTuple

from peewee import SQL, Value, fn

from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.keyed_inputs import KeyUse
from flowctl.model.ids import CallId
from flowctl.state.calls.list_keys import ListKeys
from flowctl.state.calls.reused_keys import ReusedKeys
from flowctl.state.db.advisory_locks import lock_list
from flowctl.state.db.bulk_sql import chunks, insert_rows, look_up
from flowctl.state.db.database import Repository, reading, telemetry_writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, select
from flowctl.state.db.traffic_tables import IS_UNRUN, ReusedKeyRow, TaskEntryRow

_PREFIX = "list-"
_BEFORE_FIRST = len(_PREFIX) + 32 + 1
_ENTRY = ("network", "id", "state", "content_type", "body", "number", "at")
_UNRUN = f'SELECT id FROM "call" WHERE id = {{0}} AND {IS_UNRUN}'
_FIRST_ENTRY = (
    "SELECT (SELECT MIN(id) FROM task_entry WHERE network = {0} AND id BETWEEN {1} AND {2})"
)
_UNDER_WAY = timedelta(seconds=5)
"""For so long, an admitted value counts without a call, since its sender may not have got to it."""


class Replacement(NamedTuple):
    """Why a list is not admitted."""

    lacking: Sequence[CallId]
    """The latest calls of the earlier values that it lacks."""
    new: Sequence[CallId]
    """The first IDs of its new values."""


class ListValues(Repository):
    """The values of lists with keys; `item` is any value of the list."""

    @reading
    def has_any(self, network: str, item: KeyUse) -> bool:
        """Return whether a list with this key may have been sent."""
        return bool(self.keys_of_lists(network, [item]) or self._by_position(network, item))

    @reading
    def keys_of_lists(self, network: str, uses: Collection[KeyUse]) -> set[CallId]:
        """Return the `single_id` of each key for which values of a list are on record."""
        ranges = [(network, _entry_id(use, ""), _entry_id(use, "g")) for use in uses]
        entries = (entry for (entry,) in look_up(self.database, _FIRST_ENTRY, ranges) if entry)
        return {CallId(entry[len(_PREFIX) : _BEFORE_FIRST - 1]) for entry in entries}

    @telemetry_writing
    def admit(self, network: str, item: KeyUse, ids: Sequence[CallId]) -> Replacement | None:
        """Record the first IDs of a whole list, unless it may replace a value."""
        lock_list(self.database, item.single_id)
        recent = self.database.clock.now() - _UNDER_WAY
        rows = select(self.database, [TaskEntryRow.id, TaskEntryRow.at], *_of_list(network, item))
        times = {CallId(entry_id[_BEFORE_FIRST:]): at for entry_id, at in rows}
        unlisted = [id_ for id_ in ids if id_ not in times]

        if unlisted and (omitted := {*times, *self._by_position(network, item)} - {*ids}):
            # A value whose key is free would run, although it may have been replaced meanwhile.
            sent = self._with_work(network, {*unlisted}, set())
            if new := [id_ for id_ in unlisted if id_ not in sent]:
                under_way = {id_ for id_, at in times.items() if at > recent}
                if lacking := self._with_work(network, omitted, under_way):
                    return Replacement([*lacking.values()], new)
                # They may have been replaced, so they are new if they return.
                self._forget(network, item, omitted)

        self.add(network, item, unlisted)
        return None

    @telemetry_writing
    def add(self, network: str, item: KeyUse, ids: Collection[CallId]) -> None:
        """Record further values of an admitted list."""
        now = micros(self.database.clock.now())
        rows = [(network, _entry_id(item, id_), "", "", "", 0, now) for id_ in sorted(ids)]
        insert_rows(self.database, "task_entry", _ENTRY, rows, "ON CONFLICT DO NOTHING")

    @telemetry_writing
    def admit_for_caller(
        self, network: str, item: KeyUse, ids: Sequence[CallId], *, is_whole: bool
    ) -> bool:
        """Do the same as `admit` or `add` for a caller, which cannot read the entries.

        A single send is admitted without an entry unless its key is that of a list.
        """
        now = self.database.clock.now()
        query = "SELECT flowctl_admit_list(%s, %s, %s, %s, %s, %s)"
        values = network, item.single_id, list(ids), is_whole, micros(now), micros(now - _UNDER_WAY)
        return bool(self.database.execute(query, values).fetchone()[0])

    def _by_position(self, network: str, item: KeyUse) -> list[CallId]:
        """Return the first IDs of a list that release 0.9.0 has sent, but no single send."""
        ids = [id_ for _, id_ in ListKeys(self.database).positions(network, item)]
        return [] if ids == [item.single_id] else ids

    def _with_work(
        self, network: str, ids: Set[CallId], under_way: Set[CallId]
    ) -> dict[CallId, CallId]:
        """Return the latest calls of those values whose keys are not free, by their first IDs."""
        keys = ReusedKeys(self.database)
        present = keys.present(network, sorted(ids))
        latest = list(present.values())
        taken = sorted(keys.used(network, latest) | (under_way & {*latest}))

        unrun = {id_ for (id_,) in look_up(self.database, _UNRUN, [(id_,) for id_ in taken])}
        free = unrun | keys.cancelled_unstarted(Recipient(network), taken, confirmed=True)
        with_work = {*taken} - free
        return {first: last for first, last in present.items() if last in with_work}

    def _forget(self, network: str, item: KeyUse, ids: Collection[CallId]) -> None:
        row = TaskEntryRow
        for chunk in chunks(sorted(_entry_id(item, id_) for id_ in ids)):
            delete(self.database, row, row.network == network, row.id.in_(chunk))


def is_value_in_use() -> Any:
    """Return the condition that an entry is a value of a list, and that its key still lasts."""
    row = TaskEntryRow
    first_id = fn.SUBSTR(row.id, _BEFORE_FIRST + 1)
    given = TaskEntryRow.alias("given")
    inputs = given.select(SQL("1")).where(
        given.network == row.network, given.id == Value("key-").concat(first_id)
    )
    reuses = ReusedKeyRow.select(SQL("1")).where(
        ReusedKeyRow.network == row.network, ReusedKeyRow.first_id == first_id
    )
    is_value = fn.SUBSTR(row.id, 1, len(_PREFIX)) == _PREFIX
    return is_value & (fn.EXISTS(inputs) | fn.EXISTS(reuses))


def _entry_id(item: KeyUse, first_id: str) -> str:
    return f"{_PREFIX}{item.single_id}/{first_id}"


def _of_list(network: str, item: KeyUse) -> tuple[Any, ...]:
    row = TaskEntryRow
    return row.network == network, row.id.between(_entry_id(item, ""), _entry_id(item, "g"))
