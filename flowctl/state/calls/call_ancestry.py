"""Reads some calls with all that lead to them, without the other calls of their runs."""

from collections.abc import Collection, Iterable
from typing import Any, NamedTuple

from flowctl.model.calls.pointers import read_pointer
from flowctl.planning.descent import REDONE, Descent, Link, Placed, Wiring, keyless_processors
from flowctl.portable.tasks.derived_ids import is_keyed_id
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow
lazy from flowctl.state.networks import flow_queries

_MADE = REDONE | {Link.KEYED}


class Ancestry(NamedTuple):
    """Some calls, and how they descend from the first calls of their runs."""

    calls: list[Placed]
    descent: Descent

    def repeating(self, call_id: str) -> list[str]:
        """Return the calls of which a replay does the work of this one, beginning with itself."""
        return self.descent.ancestors([call_id], REDONE)

    def path(self, call_id: str) -> list[str]:
        """Return a call and those that have made it, also through sends with keys."""
        return self.descent.ancestors([call_id], _MADE)


def read(database: Database, *where: Any) -> Ancestry:
    """Return the calls that match all conditions."""
    return _with_ancestors(database, _select(database, *where))


def read_ids(database: Database, ids: Collection[str]) -> Ancestry:
    """Return those of these calls that are recorded."""
    return _with_ancestors(database, _select_ids(database, ids))


def _with_ancestors(database: Database, calls: list[Placed]) -> Ancestry:
    records: dict[str, Placed] = {}
    level = calls
    while level:
        records |= {record.id: record for record in level}
        sources = {id_ for record in level for id_ in _sources(record)}
        level = _select_ids(database, {id_ for id_ in sources if id_ and id_ not in records})

    # A first call follows from nothing in its run, although it may replay another.
    within_runs = [
        record._replace(parent="", replays="") if str(record.id) == record.run_id else record
        for record in records.values()
    ]
    return Ancestry(calls, Descent(within_runs, _wiring(database, within_runs)))


def _sources(record: Placed) -> Iterable[str]:
    if str(record.id) == record.run_id:
        return ()
    pointer = read_pointer(record.canvas)
    return record.run_id, record.parent, record.replays, pointer.canvas if pointer else ""


def _wiring(database: Database, records: Collection[Placed]) -> Wiring:
    wiring = Wiring()
    if any(record.plug for record in records):
        gathers = (plug for plug in flow_queries.plugs(database) if plug.spec.gather)
        wiring = wiring._replace(generators={plug.name: plug.spec.gather for plug in gathers})
    if any(is_keyed_id(record.id, record.parent) for record in records):
        wiring = wiring._replace(keyless=keyless_processors(flow_queries.processors(database)))
    return wiring


def _select_ids(database: Database, ids: Collection[str]) -> list[Placed]:
    return [
        row for chunk in chunks(sorted(ids)) for row in _select(database, CallRow.id.in_(chunk))
    ]


def _select(database: Database, *where: Any) -> list[Placed]:
    fields = [getattr(CallRow, name) for name in Placed._fields]
    return [Placed(*row) for row in select(database, fields, *where)]
