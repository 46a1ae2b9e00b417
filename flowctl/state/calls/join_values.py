"""Storage of join values, and the records of their calls.

Each value arrives as a call, and waits in the table `slot`. The call whose value completes a join
runs the function, and its input is kept in the table `firing`. A batch of arrivals is described by
three collections of call IDs:

- `fresh` has the arrivals that are not repeated deliveries.
- `fired` has the input of each of these calls; it is empty for a call that does not run.
- `spent` has the calls, fresh or earlier, whose values were used up or replaced.
"""

from collections.abc import Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import datetime
from operator import itemgetter
from typing import Any

from msgspec import structs

from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.joining import JOIN_TIMEOUT, Arrival, Slot
from flowctl.model.calls.messages import REMOVED
from flowctl.model.ids import CallId
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.calls.call_rows import write_calls
from flowctl.state.calls.run_rows import close_recorded
from flowctl.state.db.bulk_sql import chunks, delete_keys, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import insert_many, select
from flowctl.state.db.tables import columns
from flowctl.state.db.traffic_tables import IS_UNRUN, WAITS_UNSTARTED, FiringRow, SlotRow

Contribution = tuple[str, Slot]
"""A value, and the call that contributed it."""

_FIRED = "SELECT call_id, position, socket, key, argument, message FROM firing WHERE call_id = {0}"
_WAITING = "SELECT call_id FROM slot WHERE call_id = {0}"
_OVER = ", ".join(f"'{status}'" for status in sorted(TERMINAL))
_ENDED = (
    f"SELECT id FROM call WHERE id = {{0}} AND status IN ({_OVER})"
    f" AND (NOT {IS_UNRUN} OR substr(error, 1, {len(JOIN_TIMEOUT) + 1}) = '{JOIN_TIMEOUT}:')"
)
"""A timeout is a value's outcome, though no worker records it: only a retry lets it wait again."""
CLOSE = (
    f"UPDATE call SET status = '{CallStatus.JOINED}', finished_at = {{}}, failure = NULL, "
    "error = ''"
    f" WHERE ({WAITS_UNSTARTED} OR substr(error, 1, "
    f"{len(REMOVED) + 1}) = '{REMOVED}:') AND id IN"
)
"""Marks calls whose values another call used; the plug that gathered them may be replaced."""


def load_values(database: Database, *where: Any, limit: int | None = None) -> list[Contribution]:
    """Return the values that match all conditions, oldest first."""
    names = Slot.__struct_fields__
    order = (SlotRow.seq,)
    fields = [SlotRow.call_id, *columns(SlotRow, names)]
    rows = select(database, fields, *where, order=order, limit=limit)
    return [(call, Slot(**dict(zip(names, row, strict=True)))) for call, *row in rows]


def slot_of(socket: QueueName, key: str, argument: str, message: Any) -> Slot:
    """Return a value from its columns as the database returns them."""
    decoded = SlotRow.message.python_value(message)
    return Slot(socket=socket, key=key, argument=argument, message=decoded)


def _row(slot: Slot) -> dict[str, Any]:
    """Return the columns of a value; its content type has a separate, required column."""
    return structs.asdict(slot) | {"content_type": slot.message.content_type}


def find_answered(database: Database, calls: Sequence[str]) -> dict[CallId, list[Slot] | None]:
    """Return those of these calls whose values arrived before, with the values they ran with.

    Outcomes are read last: a call may end between the two queries, which deletes its values.
    Otherwise it would appear in neither query, and run again with values of others.
    """
    looks = [(call,) for call in dict.fromkeys(calls)]
    used: dict[CallId, list[Slot]] = {}
    fired = sorted(look_up(database, _FIRED, looks), key=itemgetter(0, 1))
    for call, _, *values in fired:
        used.setdefault(call, []).append(slot_of(*values))
    answered: dict[CallId, list[Slot] | None] = {}
    for query in (_WAITING, _ENDED):
        answered |= dict.fromkeys(id_ for (id_,) in look_up(database, query, looks))
    return answered | used


def write(
    database: Database,
    fresh: Mapping[CallId, Arrival],
    fired: Mapping[CallId, list[Contribution]],
    spent: AbstractSet[str],
    moved: Collection[str] = (),
) -> None:
    """Write the result of a batch of values: the waiting ones, and the calls to run.

    `fired` has the values of each new call, none if it waits. The values of `spent` calls are not
    needed any more: new ones never become rows. `moved` are calls whose values were already moved.
    """
    used = {call for values in fired.values() for call, _ in values} | spent
    stored = [arrival for call, arrival in fresh.items() if call not in spent]
    take(database, sorted(spent - fresh.keys()))

    rows = [_row(new.slot) | {"call_id": new.call.id, "field": new.field} for new in stored]
    insert_many(database, SlotRow, rows)

    rows = [
        _row(slot) | {"call_id": call, "position": position}
        for call, values in fired.items()
        for position, (owner, slot) in enumerate(values)
        if owner not in moved
    ]
    insert_many(database, FiringRow, rows)

    now = database.clock.now()
    calls = [
        _waiting_record(arrival.call, fired[id_], id_ in used, now)
        for id_, arrival in fresh.items()
    ]
    write_calls(database, calls)
    close_recorded(database, calls)
    close(database, sorted(used - fresh.keys() - set(moved)))


def _waiting_record(
    call: Call, values: Sequence[Contribution], is_used: bool, now: datetime
) -> Call:
    """Return the record of a call whose value has just arrived."""
    if values:
        return structs.replace(call, status=CallStatus.RECEIVED)
    if is_used or call.status is CallStatus.JOINED:
        return structs.replace(call, status=CallStatus.JOINED, finished_at=now)
    return structs.replace(call, status=CallStatus.WAITING, started_at=None)


def take(database: Database, calls: Sequence[str]) -> None:
    """Delete the values contributed by these calls."""
    delete_keys(database, "slot", "call_id", calls)


def close(database: Database, calls: Sequence[str]) -> None:
    """Mark waiting calls whose values were used by another call."""
    now = micros(database.clock.now())
    mark = database.driver.parameter
    for chunk in chunks(calls):
        marks = ",".join([mark] * len(chunk))
        database.execute(f"{CLOSE.format(mark)} ({marks})", [now, *chunk])
