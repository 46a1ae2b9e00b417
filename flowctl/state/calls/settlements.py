"""The table `settlement`: how a failure was dealt with, and which call does its work now.

A repair makes its checks first. One transaction then adds the row, and stores the message of the
successor or reopens the record. So a refused repair changes nothing, and each successor exists. If
the successor fails, that is a new failure.

A replay has a row for its call, also if that has not failed, and one for each failure that it does
again (`redone_failures.py`). A later failure, and one of 0.9.0, is settled by the first row alone.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.calls import Event
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import chunks, insert_new, look_up
from flowctl.state.db.database import Repository, idempotent_writing, reading
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import among, select, write_events
from flowctl.state.db.traffic_tables import SettlementRow
lazy from flowctl.state.calls import call_ancestry, due_repairs

_RECORD = 'SELECT id, network, run_id, status FROM "call" WHERE id = {0}'


class Repair(StrEnum):
    """How a failure was settled; the values are stored."""

    RETRIED = "retried"
    REPLAYED = "replayed"
    RESTARTED = "restarted"
    GIVEN_UP = "given up"


_AS_NEW_RUN = (Repair.REPLAYED, Repair.RESTARTED)


class Settlement(NamedTuple):
    """One repair of a call."""

    call_id: CallId
    kind: Repair
    successor: CallId = CallId("")
    """The call itself after a retry under the same ID; empty if it was given up."""

    @property
    def has_new_call(self) -> bool:
        """Whether another call does the work."""
        return self.successor not in ("", self.call_id)


class Settlements(Repository):
    """Settled failures."""

    @idempotent_writing
    def add(self, repairs: Sequence[Settlement]) -> None:
        """Store repairs in the transaction of their effects; `show call` gets an event."""
        database = self.database
        now = database.clock.now()
        records = look_up(database, _RECORD, [(row.call_id,) for row in repairs])
        places = {id_: (network, run_id) for id_, network, run_id, _ in records}
        recorded = [row for row in sorted(repairs) if row.call_id in places]

        rows = [
            (id_, kind.value, successor, places[id_][1], micros(now))
            for id_, kind, successor in recorded
        ]
        insert_new(database, "settlement", (*Settlement._fields, "run_id", "at"), rows)

        events = [
            Event(
                id=0,
                at=now,
                kind="call",
                object=row.call_id,
                action="replayed" if row.kind in _AS_NEW_RUN else "sent again",
                note=AS_NEW_CALL + row.successor,
                network=places[row.call_id][0],
                run_id=places[row.call_id][1],
            )
            for row in recorded
            if row.has_new_call
        ]
        write_events(database, events)

        replays: dict[str, str] = {
            row.call_id: row.successor for row in recorded if row.kind in _AS_NEW_RUN
        }
        due_repairs.reopen(database, {run_id for _, run_id in places.values()}, replays)

    @reading
    def of_calls(self, ids: Collection[str]) -> list[Settlement]:
        """Return the repairs of these calls; those of each call are oldest first."""
        return self._select(SettlementRow.call_id, ids)

    @reading
    def of_runs(self, run_ids: Collection[str]) -> list[Settlement]:
        """Return the repairs of the calls of these runs."""
        return self._select(SettlementRow.run_id, run_ids)

    @reading
    def retried_runs(self, run_ids: Collection[str]) -> set[str]:
        """Return those of these runs in which a user has retried a call."""
        row = SettlementRow
        is_retry = row.kind == Repair.RETRIED.value
        return {
            run_id
            for chunk in chunks(sorted(run_ids))
            for (run_id,) in select(
                self.database, [row.run_id], among(self.database, row.run_id, chunk), is_retry
            )
        }

    def _select(self, column: object, values: Collection[str]) -> list[Settlement]:
        row = SettlementRow
        fields = [row.call_id, row.kind, row.successor]
        return [
            Settlement(call_id, Repair(kind), successor)
            for chunk in chunks(sorted(values))
            for call_id, kind, successor in select(
                self.database, fields, among(self.database, column, chunk), order=[row.at]
            )
        ]

    def retries(self, ids: Collection[str]) -> dict[CallId, set[CallId]]:
        """Return the new calls with which these were retried in their runs."""
        retries: dict[CallId, set[CallId]] = {}
        for row in self.of_calls(ids):
            if row.kind is Repair.RETRIED and row.has_new_call:
                retries.setdefault(row.call_id, set()).add(row.successor)
        return retries

    def replay_runs(self, ids: Collection[str]) -> dict[str, list[str]]:
        """Return the new runs that replay or restart each of these calls, oldest first."""
        return _new_runs(self.of_calls(ids))

    @reading
    def repeating_runs(self, calls: Mapping[str, str]) -> dict[str, list[str]]:
        """Return the new runs that do the work of each of these calls, given with their runs."""
        if not (by_call := _new_runs(self.of_runs(set(calls.values())))):
            return {}

        ancestry = call_ancestry.read_ids(self.database, calls)
        repeating: dict[str, Sequence[str]] = {id_: [run_id] for id_, run_id in calls.items()}
        repeating |= {record.id: ancestry.repeating(record.id) for record in ancestry.calls}
        return {
            id_: list(dict.fromkeys(run_ids))
            for id_, sources in repeating.items()
            if (run_ids := [run_id for source in sources for run_id in by_call.get(source, ())])
        }

    @reading
    def live_repairs(self, run_id: str) -> list[Settlement]:
        """Return the repairs in a run whose successors are open or have succeeded."""
        repairs = [row for row in self.of_runs([run_id]) if row.successor]
        records = look_up(self.database, _RECORD, [(row.successor,) for row in repairs])
        without_result = (CallStatus.FAILED, CallStatus.CANCELLED)
        lost = {id_ for id_, _, _, status in records if status in without_result}
        return [row for row in repairs if row.successor not in lost]


def _new_runs(repairs: Iterable[Settlement]) -> dict[str, list[str]]:
    runs = defaultdict[str, list[str]](list)
    for row in repairs:
        if row.kind in _AS_NEW_RUN:
            runs[row.call_id].append(row.successor)
    return dict(runs)
