"""Finds the records of a run piece by piece, so that a large run is never read whole.

Most queries return IDs, because their callers keep the records that have finished. `runs.py`
explains the form of the conditions.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from peewee import SQL, fn

from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import OMITTED
from flowctl.model.calls.runs import AlikeCalls, SentCall
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.state.calls.long_runs import find_long
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.caught_calls import has_caught_failure
from flowctl.state.db.database import Repository, reading, snapshot
from flowctl.state.db.traffic_tables import (
    FAILS_WITH_STEP,
    IS_UNFINISHED,
    CallRow,
    QueuedCallRow,
)
lazy from flowctl.state.calls import former_records

_OF_RUN = "SELECT id FROM call WHERE run_id = {0} LIMIT {1}"
_UNFINISHED = f"SELECT id FROM call WHERE run_id = {{0}} AND {IS_UNFINISHED} AND "
_NOTABLE = (
    f"status = 'failed' AND NOT {FAILS_WITH_STEP} ORDER BY replace(canvas, '+', '') <> canvas, at",
    "status = 'waiting' AND started_at IS NULL",
    "status = 'retrying'",
    "status IN ('queued', 'received', 'running')",
    "status = 'cancelled'",
)
"""The kinds of unfinished calls, each of which gets its share; failures that are caught last."""
_BELOW = "FROM call WHERE parent = {0} AND parent <> ''"
_SOME_BELOW = f"SELECT parent, id {_BELOW} LIMIT {{1}}"
# The concatenation keeps the planner from using the index of sockets.
_FIRST_BELOW = f"""SELECT parent, id {_BELOW} AND {{1}} IN ('', socket || '')
ORDER BY COALESCE(sent_at, at) LIMIT {{2}}"""
_SOCKETS_BELOW = f"""SELECT parent, socket, COUNT(*), MIN(id), MAX(finished_at) {_BELOW}
AND replays = '' GROUP BY parent, socket"""
_ENDED_AT = f"SELECT parent, id {_BELOW} AND finished_at + 0 = {{1}} LIMIT 1"
_QUEUED = """SELECT call_id, queue, parent, cleans_up FROM queued_call
WHERE run_id = {0} AND call_id = {1}"""
_HAS_NO_RECORD = "NOT EXISTS (SELECT 1 FROM call WHERE id = call_id)"


class QueuedChildren(NamedTuple):
    """The calls without a record that one call has sent to one queue."""

    sample: SentCall
    number: int


class Survey(NamedTuple):
    """All children of a call, at one moment."""

    recorded: Counter[str]
    """By socket, without retries."""
    queued: list[QueuedChildren]
    ids: list[CallId]
    """One of each socket, and the one that has ended last."""


class RunBranches(Repository):
    """The calls of a run, by their parents."""

    @staticmethod
    def present(calls: Sequence[Call]) -> list[Call]:
        """Return records of one run as `Calls.run` does, given as they are stored."""
        return former_records.present_calls(calls)

    @reading
    def some(self, run_id: str, limit: int) -> list[CallId]:
        """Return any calls of a run."""
        return [id_ for (id_,) in look_up(self.database, _OF_RUN, [(run_id, limit)])]

    @reading
    def last(self, run_id: str) -> list[CallId]:
        """Return calls among which is the one that has finished last, if the run is long."""
        run = find_long(self.database, [run_id]).get(RunId(run_id))
        return run.landmarks if run else []

    @snapshot
    def unfinished(self, run_id: str, limit: int) -> tuple[list[CallId], bool]:
        """Return up to `limit` unfinished calls of each kind, and whether these are all.

        Calls that only wait or fail with their steps are left out.
        """
        kinds = [
            look_up(self.database, f"{_UNFINISHED}{condition} LIMIT {{1}}", [(run_id, limit)])
            for condition in _NOTABLE
        ]
        ids = [id_ for rows in kinds for (id_,) in rows]
        return ids, all(len(rows) < limit for rows in kinds)

    @reading
    def children(self, parents: Sequence[str], limit: int) -> dict[str, list[CallId]]:
        """Return any children of each of these calls."""
        return _by_parent(look_up(self.database, _SOME_BELOW, [(id_, limit) for id_ in parents]))

    @reading
    def first_children(self, pages: Sequence[tuple[str, str, int]]) -> dict[str, list[CallId]]:
        """Return the children that were sent first, given parents, sockets or "", and numbers."""
        return _by_parent(look_up(self.database, _FIRST_BELOW, pages))

    @snapshot
    def survey(self, run_id: str, parents: Sequence[str]) -> dict[str, Survey]:
        """Count all children of these calls."""
        surveys = {parent: Survey(Counter(), [], []) for parent in parents}
        ends: dict[str, int] = {}
        looks = [(parent,) for parent in parents]
        for parent, socket, number, id_, end in look_up(self.database, _SOCKETS_BELOW, looks):
            surveys[parent].recorded[socket] = number
            surveys[parent].ids.append(id_)
            ends[parent] = max(ends.get(parent, 0), end or 0)
        for parent, id_ in look_up(self.database, _ENDED_AT, list(ends.items())):
            surveys[parent].ids.append(id_)
        for queued in self.count_queued(run_id, parents):
            surveys[queued.sample.parent].queued.append(queued)
        return surveys

    @reading
    def count_unfinished(
        self, run_id: str, parents: Sequence[str]
    ) -> list[tuple[str, str, CallStatus, int]]:
        """Count the unfinished children of these calls by parent, socket and status."""
        keys = (CallRow.parent, CallRow.socket, CallRow.status)
        query = CallRow.select(*keys, fn.COUNT(SQL("*"))).group_by(*keys)
        # Without the list of statuses, SQLite reads all calls of the run.
        statuses = [status for status in CallStatus if status is not CallStatus.FINISHED]
        query = query.where(SQL(IS_UNFINISHED), CallRow.status.in_(statuses))
        query = query.where(CallRow.run_id == run_id, CallRow.replays == "")
        parts = (query.where(CallRow.parent.concat("").in_(chunk)) for chunk in chunks(parents))
        return [row for part in parts for row in self.database.rows(part)]

    @reading
    def count_alike(self, run_id: str) -> dict[str, AlikeCalls]:
        """Count all records of a run in groups; the key of each is the ID of one of its calls."""
        call = CallRow
        keys = (
            *(call.network, call.socket, call.plug, call.status),
            SQL("started_at IS NULL"),
            SQL(FAILS_WITH_STEP),
            SQL(f"substr(error, 1, {len(OMITTED) + 1}) = '{OMITTED}:'"),
            has_caught_failure(),
        )

        longest_wait = fn.MAX(call.started_at - call.sent_at).coerce(False)
        query = call.select(
            fn.MIN(call.id), fn.COUNT(SQL("*")), fn.SUM(call.duration), longest_wait
        )
        query = query.where(call.run_id == run_id, former_records.NOT_RELAY).group_by(*keys)

        return {
            id_: AlikeCalls(number, seconds, None if wait is None else max(0.0, wait / 1e6))
            for id_, number, seconds, wait in self.database.rows(query)
        }

    @reading
    def count_queued(self, run_id: str, parents: Sequence[str]) -> list[QueuedChildren]:
        """Count the children of these calls that have no record yet."""
        keys = (QueuedCallRow.queue, QueuedCallRow.parent)
        query = QueuedCallRow.select(fn.MIN(QueuedCallRow.call_id), *keys, fn.COUNT(SQL("*")))
        query = query.where(QueuedCallRow.run_id == run_id, SQL(_HAS_NO_RECORD)).group_by(*keys)
        parts = (query.where(QueuedCallRow.parent.in_(chunk)) for chunk in chunks(parents))
        return [
            QueuedChildren(SentCall(id_, queue, parent), number)
            for part in parts
            for id_, queue, parent, number in self.database.rows(part)
        ]

    @reading
    def find_queued(self, run_id: str, ids: Sequence[str]) -> list[SentCall]:
        """Return those of these calls that were sent, and may have no record yet."""
        rows = look_up(self.database, _QUEUED, [(run_id, id_) for id_ in ids])
        return [SentCall(*row) for row in rows]

    @reading
    def search(
        self, run_id: str, spellings: Sequence[str], limit: int, *, in_inputs: bool
    ) -> list[CallId]:
        """Return calls of sockets whose name, error or input contains one of these texts.

        Short inputs come first, so that `17` is among the matches for "17".
        """
        fields = [CallRow.socket, CallRow.error, *([CallRow.input] if in_inputs else [])]
        matches: Any = SQL("1 = 0")
        for text in spellings:
            for field in fields:
                matches |= field.contains(text)
        query = CallRow.select(CallRow.id).where(
            CallRow.run_id == run_id, matches, CallRow.socket.contains(".")
        )
        order = [fn.LENGTH(CallRow.input)] if in_inputs else []
        query = query.order_by(*order, CallRow.at).limit(limit)
        return [id_ for (id_,) in self.database.rows(query)]


def _by_parent(rows: Sequence[Sequence[Any]]) -> dict[str, list[CallId]]:
    children = defaultdict[str, list[CallId]](list)
    for parent, id_ in rows:
        children[parent].append(id_)
    return children
