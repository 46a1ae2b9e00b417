"""Joins: values that wait for each other, and the call that runs when they are complete.

A value is stored under a lock of its join (socket and key), so it is used exactly as often as the
mode of the join specifies: with `zip` once, in order; with `latest` until another value of its
argument arrives. The input of a call is kept until its outcome is recorded, so a repeated message
gets the same input.

Values are processed in batches. Those that meet in one batch never become rows. Waiting values are
read for all joins of the batch in a few statements, and no more of an argument than it can use.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import pairwise
from operator import itemgetter
from typing import Any

from peewee import SQL, Case, fn

from flowctl.model.calls.joining import Arrival, Gathering, IncompleteJoins, Slot, WaitingValues
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.calls import gathers
from flowctl.state.calls.join_values import Held, find_answered, slot_of, write
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, snapshot
from flowctl.state.db.fields import moment
from flowctl.state.db.rows import exactly, load
from flowctl.state.db.traffic_tables import CallRow, GatheringRow, SlotRow

Place = tuple[str, str]
"""Socket and key, which identify a join."""
Queues = dict[Place, dict[str, deque[Held]]]
"""Waiting values by join and argument, oldest first."""

_ALL = 2**31
_BETWEEN = (
    "SELECT socket, key FROM slot"
    " WHERE socket = {0} AND key = {1} AND argument > {2} AND argument < {3} LIMIT 1"
)
_OLDEST = (
    "SELECT seq, call_id, socket, key, argument, message FROM slot"
    " WHERE socket = {0} AND key = {1} AND argument = {2} ORDER BY seq LIMIT {3}"
)


class Joins(Repository):
    """Waiting values."""

    @idempotent_writing
    def arrive(self, arrivals: Sequence[Arrival]) -> dict[CallId, list[Slot] | None]:
        """Store values; return the input of each call that is now complete, else None.

        The values have the order of `needs`, followed by other present arguments; those of a gather
        have the order of their indexes. A repeated value gets the same answer again.
        """
        lock_places(
            self.database, {(arrival.slot.socket, arrival.slot.key) for arrival in arrivals}
        )
        known = find_answered(self.database, [arrival.call.id for arrival in arrivals])
        fresh = {arrival.call.id: arrival for arrival in arrivals if arrival.call.id not in known}
        gathered = {id_: arrival for id_, arrival in fresh.items() if arrival.mode == "gather"}
        others = {id_: arrival for id_, arrival in fresh.items() if id_ not in gathered}
        fired = _join(self.database, others) if others else {}
        fired |= (
            gathers.join(self.database, gathers.separate_late(self.database, gathered))
            if gathered
            else {}
        )
        return known | {id_: [slot for _, slot in used] or None for id_, used in fired.items()}

    @reading
    def piles(self, network: str = "", socket: str = "", limit: int = 1000) -> list[WaitingValues]:
        """Return the number of waiting values for each argument of each join, oldest join first.

        `socket` is `network.processor.socket`. Values of gathers are omitted: see `gatherings`.
        """
        since = fn.MIN(CallRow.at)
        query = (
            SlotRow.select(SlotRow.socket, SlotRow.key, SlotRow.argument, fn.COUNT("*"), since)
            .join(CallRow, on=(CallRow.id == SlotRow.call_id))
            .where(*_inside(SlotRow, network, socket), _no_gather())
            .group_by(SlotRow.socket, SlotRow.key, SlotRow.argument)
            .order_by(since)
        )
        return [
            WaitingValues(socket=place, key=key, argument=argument, count=count, oldest_at=oldest)
            for place, key, argument, count, oldest in self.database.rows(query.limit(limit))
        ]

    @reading
    def incomplete(
        self, network: str, before: datetime, *, in_failed_runs: bool = False
    ) -> list[IncompleteJoins]:
        """Count by socket the joins and gathers with a value that has waited since `before`, in a network or in all.

        Without a key, each waiting value is the beginning of a join.
        """
        join = Case(None, [(SlotRow.key == "", SlotRow.call_id)], SlotRow.key)
        # As a subquery, the call is found by its ID: the planner cannot start with all waiting calls.
        call = CallRow.select(CallRow.at).where(
            CallRow.id == SlotRow.call_id, CallRow.status == CallStatus.WAITING
        )
        if in_failed_runs:
            other = CallRow.alias("other")
            # The concatenation keeps the planner from using the index of all failed calls.
            has_failed = (
                other.run_id == CallRow.run_id,
                other.status.concat("") == CallStatus.FAILED.value,
            )
            call = call.where(
                SlotRow.key == CallRow.run_id, fn.EXISTS(other.select(SQL("1")).where(*has_failed))
            )
        query = SlotRow.select(SlotRow.socket, fn.COUNT(fn.DISTINCT(join)), fn.MIN(call))
        query = query.where(
            *_inside(SlotRow, network, ""), fn.EXISTS(call.where(CallRow.at <= before))
        )
        return [
            IncompleteJoins(socket=socket, count=count, oldest_at=moment(oldest))
            for socket, count, oldest in self.database.rows(query.group_by(SlotRow.socket))
        ]

    @snapshot
    def gatherings(self, network: str = "", socket: str = "", limit: int = 200) -> list[Gathering]:
        """Return the progress of each waiting gather."""
        query = GatheringRow.select(GatheringRow.socket, GatheringRow.key, GatheringRow.arrived)
        rows = self.database.rows(query.where(*_inside(GatheringRow, network, socket)).limit(limit))
        return [found for row in rows if (found := self._load_gathering(*row)) is not None]

    def _load_gathering(self, socket: str, key: str, arrived: int) -> Gathering | None:
        query = SlotRow.select(SlotRow.message, CallRow.at)
        query = query.join(CallRow, on=(CallRow.id == SlotRow.call_id))
        query = query.where(SlotRow.socket == socket, SlotRow.key == key)
        rows = self.database.rows(query.order_by(SlotRow.seq).limit(1))
        if not rows:
            return None
        message, at = rows[0]
        total = [gather.total for gather in message.gathers if key.endswith(f":{gather.call_id}")]
        return Gathering(
            socket=socket, key=key, arrived=arrived, total=max([arrived, *total]), oldest_at=at
        )

    @reading
    def waiting_values(self, socket: str, key: str, limit: int = 50) -> list[Slot]:
        """Return the waiting values of one join, oldest first."""
        where, order = exactly(SlotRow, socket=socket, key=key), (SlotRow.seq,)
        return load(self.database, Slot, SlotRow, *where, order=order, limit=limit)


def _inside(table: Any, network: str, socket: str) -> list[Any]:
    """Return the condition that a row belongs to this network or socket (`.` is followed by `/`)."""
    if socket:
        return [table.socket == socket]
    if network:
        return [table.socket >= f"{network}.", table.socket < f"{network}/"]
    return [SQL("1 = 1")]


def _no_gather() -> Any:
    same = (GatheringRow.socket == SlotRow.socket) & (GatheringRow.key == SlotRow.key)
    return ~fn.EXISTS(GatheringRow.select(SQL("1")).where(same))


def lock_places(database: Database, places: Iterable[tuple[str, str]]) -> None:
    """Lock joins (socket and key) in a fixed order, which prevents deadlocks."""
    names = sorted(f"{socket}\x1f{key}" for socket, key in places)
    if database.driver.lock and names:
        database.execute(
            "SELECT pg_advisory_xact_lock(hashtextextended(place, 0))"
            " FROM unnest(%s) WITH ORDINALITY AS places (place, n) ORDER BY n",
            (names,),
        )


def _join(database: Database, fresh: Mapping[CallId, Arrival]) -> dict[CallId, list[Held]]:
    """Store new values and run the calls that they complete; return the input of each, if any."""
    waiting = _waiting_values(database, fresh.values())
    spent: set[str] = set()
    fired = {call: _complete(arrival, waiting, spent) for call, arrival in fresh.items()}
    write(database, fresh, fired, spent)
    return fired


def _complete(arrival: Arrival, waiting: Queues, spent: set[str]) -> list[Held]:
    """Add a value; return the first value of each argument if no required one is missing.

    The calls whose values are not needed any more are added to `spent`.
    """
    slot, replaces = arrival.slot, arrival.mode == "latest"
    queues = waiting[slot.socket, slot.key]
    queue = queues.setdefault(slot.argument, deque())
    if replaces:
        spent.update(call for call, _ in queue)
        queue.clear()
    queue.append((arrival.call.id, slot))
    if not all(queues.get(name) for name in arrival.needs):
        return []
    others = sorted(name for name in queues if queues[name] and name not in arrival.needs)
    names = (
        *arrival.needs,
        *(name for name in others if name in arrival.takes or not arrival.takes),
    )
    if replaces:
        return [queues[name][0] for name in names]
    used = [queues[name].popleft() for name in names]
    spent.update(call for call, _ in used)
    return used


# Values of earlier batches


def _waiting_values(database: Database, arrivals: Iterable[Arrival]) -> Queues:
    """Return the waiting values of these joins, as many of each argument as can be used."""
    names: dict[Place, set[str]] = defaultdict(set)
    most: Counter[Place] = Counter()
    replaced: set[tuple[str, str, str]] = set()
    for arrival in arrivals:
        place = arrival.slot.socket, arrival.slot.key
        names[place] |= {*arrival.needs, arrival.slot.argument}
        most[place] += 1
        if arrival.mode == "latest":
            replaced.add((*place, arrival.slot.argument))
    for place in _places_with_optional(database, names):
        names[place].update(_arguments(database, place))
    found: Queues = {place: {} for place in names}
    limits = [
        (*place, name, _ALL if (*place, name) in replaced else most[place])
        for place in names
        for name in names[place]
    ]
    for call, slot in _first(database, limits):
        queues = found[slot.socket, slot.key]
        queues.setdefault(slot.argument, deque()).append((call, slot))
    return found


def _places_with_optional(database: Database, names: Mapping[Place, set[str]]) -> set[Place]:
    """Return the joins with waiting values of optional arguments."""
    looks = [(*place, *gap) for place, known in names.items() for gap in _gaps(known)]
    return set(look_up(database, _BETWEEN, looks))


def _gaps(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Return the ranges between names, as pairs of the last before and the first after."""
    edges = ["", *sorted(names), "\U0010ffff"]
    return ((after, before) for after, before in pairwise(edges) if after < before)


def _arguments(database: Database, place: Place) -> list[str]:
    """Return the arguments that have values, with one index lookup each."""
    names: list[str] = []
    while True:
        where = [SlotRow.socket == place[0], SlotRow.key == place[1]]
        if names:
            where.append(SlotRow.argument > names[-1])
        ((name,),) = database.rows(SlotRow.select(fn.MIN(SlotRow.argument)).where(*where))
        if name is None:
            return names
        names.append(name)


def _first(database: Database, limits: Sequence[tuple[str, str, str, int]]) -> Iterator[Held]:
    """Return the first values of arguments (socket, key, name, count), oldest first."""
    for _, call, *values in sorted(look_up(database, _OLDEST, limits), key=itemgetter(0)):
        yield call, slot_of(*values)
