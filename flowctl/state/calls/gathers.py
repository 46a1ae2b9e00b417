"""Collects the values of a gather, or of one fork's join, until its tickets are complete.

It works in batches: values that complete their gather within a batch never become rows. Reading all
values at each arrival would be quadratic, so rows of `gathering` count the complete parts of each
divided ticket. A late value may count too, so the values themselves decide whether the gather is
complete.

Each value has a path, with an `(index, total, mark)` for its ticket and for each division of the
ticket (`model/calls/tickets.py`).

For example, a generator yields two items, and the call of the second sends two messages towards the
gather. The three values have the paths 0, 1.0 and 1.1. The row `KEY/1` counts the last two; when it
has both, it is deleted, and counts as one of the two parts in the row `KEY`. The top row of a
fork's join is `KEY/`.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec import structs

from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_events import GATHER
from flowctl.model.calls.calls import Event
from flowctl.model.calls.failed_tickets import notice_id
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import OMITTED, UNKNOWN_TOTAL, Branch, Failure, Gather
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.tickets import ABSENT, FAILED_HERE, is_late
from flowctl.model.ids import CallId, derived_id
from flowctl.model.states import CallStatus
from flowctl.state.calls.call_rows import write_calls
from flowctl.state.calls.join_values import CLOSE, Contribution, load_values, take, write
from flowctl.state.calls.run_rows import close_recorded
from flowctl.state.db.bulk_sql import chunks, delete_rows, insert_rows, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, update, write_events
from flowctl.state.db.traffic_tables import CallRow, GatheringRow, SlotRow

CountKey = tuple[str, str]
"""Socket and key, which identify a gather or a row that counts."""
Path = tuple[Branch, ...]

_KEY = ("socket", "key")
_FIRE = (
    "INSERT INTO firing (call_id, position, socket, key, argument, message, content_type)"
    " SELECT {}, CAST(argument AS BIGINT), socket, key, argument, message, content_type "
)
_ARRIVED = "SELECT socket, key, arrived, total FROM gathering WHERE socket = {0} AND key = {1}"
_CONTINUED = "continued"
"""The event of a gather that completed without a failed call, whose retry is then late."""
_HAS_CONTINUED = f"SELECT object FROM event WHERE object = {{0}} AND action = '{_CONTINUED}'"
_LONGEST_PATH = 100
_NOT_AWAITED = Failure(
    type=OMITTED, message="a result came too late; this task had already run without it"
)


class _Leaf(NamedTuple):
    """A value or an absence, with the branches from the generator or fork to it."""

    path: Path
    value: Contribution


def join(database: Database, fresh: Mapping[CallId, Arrival]) -> dict[CallId, list[Contribution]]:
    """Store new values and run the calls whose gather is complete; return each one's input."""
    batch = _Batch(database, fresh)
    for arrivals in batch.by_gather.values():
        if arrivals[0].call.id not in batch.late:
            batch.add(arrivals)
    batch.write()
    return batch.fired


class _Batch:
    """The changes that some values cause."""

    def __init__(self, database: Database, fresh: Mapping[CallId, Arrival]) -> None:
        self._database = database
        self._fresh = fresh
        self.by_gather: dict[CountKey, list[Arrival]] = defaultdict(list)
        for arrival in fresh.values():
            self.by_gather[arrival.slot.socket, arrival.slot.key].append(arrival)
        self._counts = _Counts(database, fresh.values())
        self.late = _late_arrivals(database, self.by_gather, self._counts)
        self.fired: dict[CallId, list[Contribution]] = {call: [] for call in fresh}
        self._moved: set[str] = set()
        self._older = _older_values(database, fresh.values())

    def add(self, arrivals: Sequence[Arrival]) -> None:
        """Count the values of one gather, and run it if it is complete."""
        first = arrivals[0]
        counts = self._counts
        leaves = [_leaf(arrival, arrival.call.id, arrival.slot) for arrival in arrivals]
        stored = _adopt(self._database, first, self._older)
        for leaf in (*stored, *leaves):
            counts.add(first, leaf.path)
        if not counts.is_full(first):
            return
        if counts.has_begun(first):
            stored = _stored_leaves(self._database, first)
        if used := _complete([*stored, *leaves]):
            self._fire(arrivals, stored, used)

    def _fire(self, arrivals: Sequence[Arrival], stored: list[_Leaf], used: list[_Leaf]) -> None:
        database = self._database
        calls = {leaf.value[0] for leaf in used}
        last = next(
            (arrival for arrival in reversed(arrivals) if arrival.call.id in calls), arrivals[-1]
        )
        self.fired[last.call.id] = [leaf.value for leaf in used]
        self._counts.forget(last)

        values = [
            *(leaf.value for leaf in stored),
            *((arrival.call.id, arrival.slot) for arrival in arrivals),
        ]
        if late := {call: slot for call, slot in values if call not in calls}:
            self.late |= late
        if late or any(leaf.path[1:] for leaf in used):
            self._counts.drop_below(last)

        if any(mark == FAILED_HERE for leaf in used for _, _, mark in leaf.path):
            _note_continuation(database, last)
        if last.may_have_failed:
            _supersede_notice(database, last)

        # If each position is the index in `argument`, SQL can move the stored values unchanged.
        is_one_each = all(leaf.path[0][0] == number for number, leaf in enumerate(used))
        if stored and is_one_each and not (late or last.is_fork):
            _move(database, (last.slot.socket, last.slot.key), last.call.id)
            self._moved.update(leaf.value[0] for leaf in stored)

    def write(self) -> None:
        """Store the values, their records and the counts."""
        spent = {call for values in self.fired.values() for call, _ in values} - self._moved
        timely = {id_: arrival for id_, arrival in self._fresh.items() if id_ not in self.late}
        write(self._database, timely, self.fired, spent, self._moved)
        _end_late(self._database, self._fresh, self.late)
        self._counts.write()


def forget_progress(database: Database, socket: QueueName, key: str) -> None:
    """Delete all rows that count for a gather or join (`/` is followed by `0`)."""
    is_below = (GatheringRow.key >= f"{key}/") & (GatheringRow.key < f"{key}0")
    delete(
        database, GatheringRow, GatheringRow.socket == socket, (GatheringRow.key == key) | is_below
    )


def _leaf(arrival: Arrival, call: str, slot: Slot) -> _Leaf:
    """Return a value of the same gather as an arrival, with its path."""
    expected = arrival.ticket
    for ticket in slot.message.gathers:
        if expected and (ticket.collector, ticket.call_id) == (
            expected.collector,
            expected.call_id,
        ):
            return _Leaf(((ticket.index, max(1, ticket.total), ""), *ticket.branches), (call, slot))
    # Earlier releases stored only the position, and of a stream the total with the last one.
    totals = [
        ticket.total
        for ticket in slot.message.gathers
        if expected and ticket.call_id == expected.call_id
    ]
    total = max(1, min(totals, default=arrival.total))
    return _Leaf(((int(slot.argument), total, ""),), (call, slot))


def _stored_leaves(database: Database, arrival: Arrival) -> list[_Leaf]:
    of_gather = SlotRow.socket == arrival.slot.socket, SlotRow.key == arrival.slot.key
    values = load_values(database, *of_gather)
    if (fork := arrival.ticket) and arrival.is_fork:  # a join by run may have the same key
        values = [
            (call, slot)
            for call, slot in values
            if any(ticket.collector == fork.collector for ticket in slot.message.gathers)
        ]
    return [_leaf(arrival, *value) for value in values]


_Older = Mapping[tuple[str, str], list[tuple[Contribution, Gather]]]
"""Values with their tickets, by the join and the fork."""


def _older_values(database: Database, arrivals: Collection[Arrival]) -> _Older:
    """Return the fork values that workers of 0.5.0 stored for these joins, by arrival or run."""
    older: defaultdict[tuple[str, str], list[tuple[Contribution, Gather]]] = defaultdict(list)
    keys: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for arrival in arrivals:
        if arrival.ticket and arrival.is_fork:
            keys[arrival.slot.socket, arrival.ticket.collector] |= {"", arrival.call.run_id}
    for (socket, join_id), join_keys in keys.items():
        # Such a ticket ends with the ID of the join.
        is_older = SlotRow.message.cast("TEXT").contains(f'"{join_id}"]')
        where = SlotRow.socket == socket, SlotRow.key.in_(sorted(join_keys)), is_older
        for value in load_values(database, *where):
            for ticket in value[1].message.gathers:
                if ticket.generator == join_id:
                    older[join_id, ticket.call_id].append((value, ticket))
    return older


def _adopt(database: Database, arrival: Arrival, older: _Older) -> list[_Leaf]:
    """Move the older values of a fork to its join."""
    fork = arrival.ticket
    if not fork:
        return []
    key = arrival.slot.key
    leaves = []
    for (call, slot), ticket in older.get((fork.collector, fork.call_id), ()):
        others = (entry for entry in slot.message.gathers if entry != ticket)
        named = structs.replace(ticket, collector=ticket.generator)
        message = structs.replace(slot.message, gathers=(*others, named))
        update(database, SlotRow, [SlotRow.call_id == call], key=key, message=message)
        leaves.append(_leaf(arrival, call, structs.replace(slot, key=key, message=message)))
    return leaves


class _Counts:
    """The rows of `gathering` that a batch changes.

    Each row counts the complete parts of a ticket, and all its parts.
    """

    def __init__(self, database: Database, arrivals: Collection[Arrival]) -> None:
        self._database = database
        count_keys = set()
        for arrival in arrivals:
            path = _leaf(arrival, "", arrival.slot).path
            for depth in range(len(path)):
                count_keys.add(self._count_key(arrival, path[:depth]))
        rows = look_up(database, _ARRIVED, sorted(count_keys))
        self._before: dict[CountKey, tuple[int, int]] = {
            (socket, key): (arrived, total) for socket, key, arrived, total in rows
        }
        self._rows = dict(self._before)

    @staticmethod
    def _count_key(arrival: Arrival, path: Path = ()) -> CountKey:
        """Return the row of a branch. Listings take a key without `/` for that of a gather."""
        slot = arrival.slot
        if not (path or arrival.is_fork):
            return slot.socket, slot.key
        name = ".".join(str(index) for index, _, _ in path)
        return slot.socket, f"{slot.key}/{name if len(name) < _LONGEST_PATH else derived_id(name)}"

    def has_begun(self, arrival: Arrival) -> bool:
        """Return whether an earlier batch had a value for the same gather."""
        return self._count_key(arrival) in self._before

    def add(self, arrival: Arrival, path: Path) -> None:
        """Count a value, and each branch that it completes."""
        is_complete = True
        for depth in reversed(range(len(path))):
            if depth and not is_complete:
                continue
            count_key = self._count_key(arrival, path[:depth])
            arrived, total = self._rows.get(count_key, (0, 0))
            # Of a stream, only the last position has the total, and other values may arrive after
            # it.
            total = min(total or UNKNOWN_TOTAL, path[depth][1])
            arrived += is_complete
            self._rows[count_key] = arrived, total
            is_complete = arrived >= total
            if depth and is_complete:
                del self._rows[count_key]

    def is_full(self, arrival: Arrival) -> bool:
        """Return whether a gather may be complete."""
        arrived, total = self._rows[self._count_key(arrival)]
        return arrived >= total

    def forget(self, arrival: Arrival) -> None:
        """Remove the row of a complete gather."""
        del self._rows[self._count_key(arrival)]

    def drop_below(self, arrival: Arrival) -> None:
        """Remove the rows of its branches, which only late values leave incomplete."""
        socket = arrival.slot.socket
        prefix = f"{arrival.slot.key}/"
        for count_key in [
            row for row in self._rows if row[0] == socket and row[1].startswith(prefix)
        ]:
            del self._rows[count_key]
        forget_progress(self._database, socket, arrival.slot.key)

    def write(self) -> None:
        """Store the changes."""
        delete_rows(self._database, "gathering", _KEY, list(self._before))
        rows = [(*count_key, *numbers) for count_key, numbers in self._rows.items()]
        insert_rows(self._database, "gathering", (*_KEY, "arrived", "total"), rows)


def _late_arrivals(
    database: Database, by_gather: Mapping[CountKey, Sequence[Arrival]], counts: _Counts
) -> dict[str, Slot]:
    """Return, by call, the values whose gather continued without them or never expected them."""
    new = {
        _event_object(arrivals[0]): arrivals
        for arrivals in by_gather.values()
        if not counts.has_begun(arrivals[0])
    }
    ended = {name for (name,) in look_up(database, _HAS_CONTINUED, [(name,) for name in new])}
    return {
        arrival.call.id: arrival.slot
        for name, arrivals in new.items()
        if name in ended or (arrivals[0].ticket and is_late(arrivals[0].ticket))
        for arrival in arrivals
    }


def _event_object(arrival: Arrival) -> str:
    return derived_id(
        _CONTINUED, arrival.ticket.collector if arrival.ticket else "", arrival.slot.key
    )


def _complete(leaves: Sequence[_Leaf]) -> list[_Leaf]:
    """Return the values that are not late, sorted by path; none while a branch is missing."""
    used: list[_Leaf] = []
    pending = [(0, leaves)]
    while pending:
        depth, subtree = pending.pop()
        deeper = [leaf for leaf in subtree if len(leaf.path) > depth]
        # Where a call has failed, only the branches with that mark count; its retry is late.
        failed = [leaf for leaf in deeper if leaf.path[depth][2] == FAILED_HERE]
        if len(deeper) < len(subtree) and not failed:
            used += _distinct(subtree) if len(subtree) > 1 else subtree
            continue

        branches: defaultdict[int, list[_Leaf]] = defaultdict(list)
        for leaf in failed or subtree:
            branches[leaf.path[depth][0]].append(leaf)
        total = min(leaf.path[depth][1] for leaf in failed or subtree)
        if len(branches) < total or any(index not in branches for index in range(total)):
            return []

        pending += [(depth + 1, branches[index]) for index in reversed(range(total))]
    return used


def _distinct(leaves: Sequence[_Leaf]) -> list[_Leaf]:
    """Return the first value, or else absence, of each path: 0.5.0 did not divide tickets."""
    by_path: dict[Path, _Leaf] = {}
    for leaf in sorted(leaves, key=lambda leaf: leaf.value[1].message.content_type == ABSENT):
        by_path.setdefault(leaf.path, leaf)
    return [by_path[path] for path in sorted(by_path)]


def _end_late(
    database: Database, fresh: Mapping[CallId, Arrival], late: Mapping[str, Slot]
) -> None:
    """Record that values are not used, and delete those that were stored."""
    if not late:
        return

    calls = [fresh[CallId(id_)].call for id_ in late if id_ in fresh]
    write_calls(database, calls)
    close_recorded(database, calls)
    take(database, sorted(late))

    absent = {id_ for id_, slot in late.items() if slot.message.content_type == ABSENT}
    for failure, ids in ((SKIPPED, absent), (_NOT_AWAITED, late.keys() - absent)):
        for chunk in chunks(sorted(ids)):
            update(
                database,
                CallRow,
                [CallRow.id.in_(chunk)],
                status=CallStatus.CANCELLED,
                finished_at=database.clock.now(),
                failure=failure,
                error=f"{failure.type}: {failure.message}",
            )


def _note_continuation(database: Database, arrival: Arrival) -> None:
    call = arrival.call
    event = Event(
        id=0,
        at=database.clock.now(),
        kind=GATHER,
        object=_event_object(arrival),
        action=_CONTINUED,
        note=f"{call.socket} has continued without the result of a failed call",
        network=call.network,
        run_id=call.run_id,
    )
    write_events(database, [event])


def _supersede_notice(database: Database, arrival: Arrival) -> None:
    """Supersede the failed call (`on_failure: fail`) of a gather whose values were retried."""
    assert arrival.ticket is not None
    call = arrival.call
    failure = Failure(type="superseded", message=f"call {call.id} has all values", call_id=call.id)
    update(
        database,
        CallRow,
        [CallRow.id == notice_id(arrival.ticket.collector, arrival.ticket)],
        status=CallStatus.SUPERSEDED,
        finished_at=database.clock.now(),
        agent=call.agent,
        failure=failure,
        error=f"{failure.type}: {failure.message}",
    )


def _move(database: Database, count_key: CountKey, call: CallId) -> None:
    """Move all waiting values of a gather to the call that uses them.

    Three statements for any number of values, since other workers cannot write to SQLite meanwhile.
    """
    mark = database.driver.parameter
    here = f"FROM slot WHERE socket = {mark} AND key = {mark}"
    database.execute(_FIRE.format(mark) + here, [call, *count_key])
    now = micros(database.clock.now())
    database.execute(f"{CLOSE.format(mark)} (SELECT call_id {here})", [now, *count_key])
    database.execute(f"DELETE {here}", count_key)
