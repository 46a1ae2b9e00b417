"""Gathers: collects the values of one generator until every index has a value; works in batches.

Values that complete their gather within a batch never become rows. The number of earlier values is
stored in a separate row, since counting them each time would be quadratic.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec import structs

from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import UNKNOWN_TOTAL
from flowctl.model.calls.plug_messages import substitute_id
from flowctl.model.ids import CallId
from flowctl.state.calls.join_values import CLOSE, Held, load_values, write
from flowctl.state.db.bulk_sql import delete_rows, insert_rows, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.traffic_tables import SlotRow

Place = tuple[str, str]
"""Socket and key, which identify a gather."""

_KEY = ("socket", "key")
_FIRE = (
    "INSERT INTO firing (call_id, position, socket, key, argument, message, content_type)"
    " SELECT {}, CAST(argument AS BIGINT), socket, key, argument, message, content_type "
)
_RECORDED = "SELECT id FROM call WHERE id = {0}"
_ARRIVED = "SELECT socket, key, arrived, total FROM gathering WHERE socket = {0} AND key = {1}"


def join(database: Database, fresh: Mapping[CallId, Arrival]) -> dict[CallId, list[Held]]:
    """Store new values and run the calls whose gather is complete; return the input of each, if any."""
    places: dict[Place, list[Arrival]] = defaultdict(list)
    for arrival in fresh.values():
        places[arrival.slot.socket, arrival.slot.key].append(arrival)
    rows = look_up(database, _ARRIVED, list(places))
    before = {(socket, key): numbers for socket, key, *numbers in rows}
    counts, totals = {}, {}
    fired: dict[CallId, list[Held]] = {call: [] for call in fresh}
    moved: set[str] = set()
    for place, some in places.items():
        last, (count, total) = some[-1], before.get(place, (0, 0))
        # Of a stream, only the last position has the total, and other values may arrive after it.
        totals[place] = total = min(total or UNKNOWN_TOTAL, *(arrival.total for arrival in some))
        counts[place] = count + len(some)
        stored = _stored_values(database, place) if count and total <= counts[place] else []
        used = _complete([*stored, *((arrival.call.id, arrival.slot) for arrival in some)], total)
        fired[last.call.id] = used
        if stored and len(used) == len(stored) + len(some):
            _move(database, place, last.call.id)
            moved.update(call for call, _ in stored)
    spent = {call for values in fired.values() for call, _ in values} - moved
    write(database, fresh, fired, spent, moved)
    open_ = [
        (*place, counts[place], totals[place])
        for place, some in places.items()
        if not fired[some[-1].call.id]
    ]
    delete_rows(database, "gathering", _KEY, list(before))
    insert_rows(database, "gathering", (*_KEY, "arrived", "total"), open_)
    return fired


def separate_late(database: Database, fresh: Mapping[CallId, Arrival]) -> dict[CallId, Arrival]:
    """Give each value a separate list if its gather has continued without it, and it was restored or retried."""
    originals = {substitute_id(id_): id_ for id_ in fresh}
    found = dict(fresh)
    for (other,) in look_up(database, _RECORDED, [(id_,) for id_ in originals]):
        late = fresh[originals[other]]
        slot = structs.replace(late.slot, key=f"{late.slot.key}/{late.call.id}", argument="0")
        found[late.call.id] = structs.replace(late, slot=slot, total=1)
    return found


def _stored_values(database: Database, place: Place) -> list[Held]:
    return load_values(database, SlotRow.socket == place[0], SlotRow.key == place[1])


def _complete(values: Sequence[Held], total: int) -> list[Held]:
    """Return the first value of every index, in order; none while one is missing."""
    found: dict[int, Held] = {}
    for value in values:
        found.setdefault(int(value[1].argument), value)
    return [found[n] for n in range(total)] if all(n in found for n in range(total)) else []


def _move(database: Database, place: Place, call: CallId) -> None:
    """Move all waiting values of a gather to the call that uses them.

    Three statements for any number of values, since other workers cannot write to SQLite meanwhile.
    """
    one = database.driver.parameter
    here = f"FROM slot WHERE socket = {one} AND key = {one}"
    database.execute(_FIRE.format(one) + here, [call, *place])
    now = micros(database.clock.now())
    database.execute(f"{CLOSE.format(one)} (SELECT call_id {here})", [now, *place])
    database.execute(f"DELETE {here}", place)
