"""Joins: values that wait for each other, and the call that runs when they are complete.

A value is stored under a lock of its join (socket and key), so it is used exactly as often as the
mode of the join specifies: with `zip` once, in order; with `latest` until another value of its
argument arrives. The input of a call is kept until its outcome is recorded, so a repeated message
gets the same input.

Values are processed in batches. Those that meet in one batch never become rows. Waiting values are
read for all joins of the batch in a few statements, and no more of an argument than it can use.

`Slot.key` is what the values of a join have in common: nothing (empty), their run, the digest of a
field (after `FIELD_KEY`), or the call that forked or yielded them. Values of the last kind have the
mode `gather`, and `gathers.py` counts them in the table `gathering`: under the key for a gather,
and under the key and `/` for the join of a fork.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import pairwise
from operator import itemgetter
from typing import Any

from msgspec import structs
from peewee import SQL, Case, fn

from flowctl.errors import StateDenied
from flowctl.model.addresses import NO_QUEUE, QueueName, prefix_end, queue_prefix
from flowctl.model.calls.joining import (
    FIELD_KEY,
    Arrival,
    ExpiredValue,
    Gathering,
    IncompleteJoins,
    Slot,
    WaitingValues,
)
from flowctl.model.calls.messages import UNKNOWN_TOTAL, Gather, Message, Outgoing
from flowctl.model.calls.tickets import ABSENT, Reason, reason_of
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.calls.join_runs import write_across_runs
from flowctl.state.calls.join_values import Contribution, find_answered, slot_of, take
from flowctl.state.calls.outbox import load_unsent, put
from flowctl.state.db.advisory_locks import lock_joins, lock_socket_names
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.caught_calls import has_caught_failure
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, snapshot
from flowctl.state.db.fields import moment
from flowctl.state.db.rows import cached_sql, exactly, load, update
from flowctl.state.db.traffic_tables import (
    IS_OPEN_CALL,
    WAITS_UNSTARTED,
    CallRow,
    GatheringRow,
    SlotRow,
)
from flowctl.state.records.retention import has_unrecorded_call
lazy from flowctl.state.calls import gathers

JoinKey = tuple[QueueName, str]
"""Socket and key, which identify a join."""
Queues = dict[JoinKey, dict[str, deque[Contribution]]]
"""Waiting values by join and argument, oldest first."""

_ALL = 2**31
_IS_VALUE = SlotRow.argument != ""
"""The absences in the join of a fork fill no argument."""
_BETWEEN = (
    "SELECT socket, key FROM slot"
    " WHERE socket = {0} AND key = {1} AND argument > {2} AND argument < {3} LIMIT 1"
)
_BEGUN = "SELECT socket, key FROM gathering WHERE socket = {0} AND key = {1}"
_FIRED = "SELECT call_id FROM firing WHERE call_id = {0} AND position = 0"
_LINKS = "SELECT id, object, note FROM event WHERE object = {0} AND action = {1} LIMIT 20"
_JOIN_OF_CALL = "SELECT socket, key, call_id, field FROM slot WHERE call_id = {0}"
_QUEUE = "SELECT id, queue FROM socket WHERE id = {0}"
_WAITING = f"SELECT id FROM call WHERE id = {{0}} AND {WAITS_UNSTARTED}"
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
        arrivals = _under_present_names(self.database, arrivals)
        lock_joins(self.database, {(arrival.slot.socket, arrival.slot.key) for arrival in arrivals})
        known = find_answered(self.database, [arrival.call.id for arrival in arrivals])
        fresh = {arrival.call.id: arrival for arrival in arrivals if arrival.call.id not in known}
        gathered = {id_: arrival for id_, arrival in fresh.items() if arrival.mode == "gather"}
        others = {id_: arrival for id_, arrival in fresh.items() if id_ not in gathered}
        fired = _join(self.database, others) if others else {}
        if gathered:
            fired |= gathers.join(self.database, gathered)
        return known | {id_: [slot for _, slot in used] or None for id_, used in fired.items()}

    def continuations(self, arrivals: Iterable[Arrival]) -> list[Outgoing]:
        """Return the outbox messages that these values send to other runs or as absences."""
        owners = [arrival.call.id for arrival in arrivals if arrival.field or arrival.absences]
        return self._unsent(owners) if owners else []

    @reading
    def _unsent(self, owners: Sequence[str]) -> list[Outgoing]:
        unsent = load_unsent(self.database, owners).items()
        # As repeats: a value that is delivered again may find a message that was published.
        return [
            sent.as_repeat()
            for id_, messages in unsent
            for sent in messages
            if sent.message.id != id_
        ]

    @reading
    def find_values(self, calls: Sequence[str]) -> list[CallId]:
        """Return the IDs of the values with which these calls have completed a join."""
        answered = find_answered(self.database, calls).values()
        return [slot.message.id for slots in answered for slot in slots or ()]

    @reading
    def find_fired(self, calls: Sequence[str]) -> set[str]:
        """Return those of these calls that completed a join or gather and still have its values."""
        return {id_ for (id_,) in look_up(self.database, _FIRED, [(call,) for call in calls])}

    def links(self, calls: Sequence[str], action: str) -> list[tuple[str, str]]:
        """Pair these calls with calls of other runs, by `JOINED_BY` or `JOINED_WITH`."""
        with suppress(StateDenied):  # an account that may only call
            return self._links([(call, action) for call in calls])
        return []

    @reading
    def _links(self, looks: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
        return [(call, other) for _, call, other in sorted(look_up(self.database, _LINKS, looks))]

    @reading
    def first_values(self, socket: QueueName, limit: int) -> list[tuple[CallId, datetime]]:
        """Return the calls of the oldest values of a socket, and when they arrived."""
        # As a subquery, the call is found by its ID: the planner cannot start with all calls.
        since = CallRow.select(fn.COALESCE(CallRow.received_at, CallRow.at))
        query = SlotRow.select(SlotRow.call_id, since.where(CallRow.id == SlotRow.call_id))
        query = query.where(SlotRow.socket == socket, _no_gather(), _IS_VALUE).order_by(SlotRow.seq)
        return [(call, moment(int(at or 0))) for call, at in self.database.rows(query.limit(limit))]

    def piles(
        self,
        network: str = "",
        socket: QueueName = NO_QUEUE,
        limit: int = 1000,
        *,
        keys: Sequence[str] = (),
    ) -> list[WaitingValues]:
        """Count the waiting values of each argument of each join, or of some; oldest join first.

        `socket` is `network.processor.socket`. Values of gathers are omitted: see `gatherings`.
        """
        where = _inside(SlotRow, network, socket)
        if keys:
            where.append(SlotRow.key.in_(keys))
        try:
            return self._piles(where, limit, with_field=True)
        except StateDenied:  # payloads are hidden
            return self._piles(where, limit, with_field=False)

    @reading
    def _piles(self, where: Sequence[Any], limit: int, *, with_field: bool) -> list[WaitingValues]:
        def build() -> Any:
            since = fn.MIN(CallRow.at)
            field = fn.MIN(SlotRow.field) if with_field else SQL("''")
            join = (SlotRow.socket, SlotRow.key, SlotRow.argument)
            return (
                SlotRow.select(*join, fn.COUNT(SQL("*")), since, field)
                .join(CallRow, on=(CallRow.id == SlotRow.call_id))
                .where(*where, _no_gather(), _IS_VALUE)
                .group_by(*join)
                .order_by(since)
                .limit(limit)
            )

        parts = [*where, _IS_VALUE, limit]
        statement = cached_sql(self.database, ("piles", with_field), parts, build)
        rows = self.database.execute(*statement).fetchall()
        return [
            WaitingValues(
                socket=socket,
                key=key,
                argument=argument,
                count=count,
                oldest_at=moment(at),
                field=field,
            )
            for socket, key, argument, count, at, field in rows
        ]

    @reading
    def incomplete(
        self, network: str, before: datetime, *, runs: str = "", without: Collection[str] = ()
    ) -> list[IncompleteJoins]:
        """Count by socket the joins and gathers with a value that has waited since `before`.

        An empty `network` means all.
        Without a key, each waiting value is the beginning of a join. `runs` selects the joins by
        run in whose run a call has `failed`, or all calls have `ended`. The sockets `without` are
        omitted.
        """
        join = Case(None, [(SlotRow.key == "", SlotRow.call_id)], SlotRow.key)
        # As a subquery, the call is found by its ID: the planner cannot start with all waiting
        # calls.
        call = CallRow.select(CallRow.at).where(CallRow.id == SlotRow.call_id, SQL(WAITS_UNSTARTED))
        where = [*_inside(SlotRow, network, NO_QUEUE), SlotRow.socket.not_in(sorted(without))]
        if runs:
            where.append(fn.SUBSTR(SlotRow.key, 1, 1) != FIELD_KEY)  # saves reading their calls
            call = call.where(_is_of_one_run(SlotRow, CallRow), _is_in_run(runs))
        query = SlotRow.select(SlotRow.socket, fn.COUNT(fn.DISTINCT(join)), fn.MIN(call))
        query = query.where(*where, fn.EXISTS(call.where(CallRow.at <= before)))
        return [
            IncompleteJoins(socket=socket, count=count, oldest_at=moment(oldest))
            for socket, count, oldest in self.database.rows(query.group_by(SlotRow.socket))
        ]

    @snapshot
    def gatherings(
        self, network: str = "", socket: QueueName = NO_QUEUE, limit: int = 200
    ) -> list[Gathering]:
        """Return the progress of each waiting gather."""
        query = GatheringRow.select(
            GatheringRow.socket, GatheringRow.key, GatheringRow.arrived, GatheringRow.total
        )
        where = [*_inside(GatheringRow, network, socket), ~GatheringRow.key.contains("/")]
        rows = self.database.rows(query.where(*where).limit(limit))
        return [gathering for row in rows if (gathering := self._load_gathering(*row)) is not None]

    def _load_gathering(
        self, socket: QueueName, key: str, arrived: int, total: int
    ) -> Gathering | None:
        query = SlotRow.select(SlotRow.message, CallRow.at)
        query = query.join(CallRow, on=(CallRow.id == SlotRow.call_id))
        query = query.where(SlotRow.socket == socket, SlotRow.key == key)
        rows = self.database.rows(query.order_by(SlotRow.seq).limit(1))
        if not rows:
            return None

        message, at = rows[0]
        tickets = [gather for gather in message.gathers if key.endswith(f":{gather.call_id}")]
        # Earlier releases do not store it.
        total = total or max((gather.total for gather in tickets), default=0)

        if total == UNKNOWN_TOTAL:
            return Gathering(socket=socket, key=key, arrived=arrived, total=None, oldest_at=at)

        if any(
            _is_of_stream(message, ticket) for ticket in tickets
        ):  # its end has the last position
            arrived = max(0, arrived - 1)
            total -= 1

        return Gathering(
            socket=socket, key=key, arrived=arrived, total=max(arrived, total), oldest_at=at
        )

    @reading
    def waiting_values(self, socket: QueueName, key: str, limit: int = 50) -> list[Slot]:
        """Return the waiting values of one join, oldest first."""
        where = exactly(SlotRow, socket=socket, key=key)
        order = (SlotRow.seq,)
        return load(self.database, Slot, SlotRow, *where, order=order, limit=limit)


def _under_present_names(database: Database, arrivals: Sequence[Arrival]) -> list[Arrival]:
    """Return the values with their sockets' present names, which workers may not know yet."""
    lock_socket_names(database, is_changing=False)
    rows = look_up(database, _QUEUE, sorted({(arrival.socket_id,) for arrival in arrivals}))
    names = {row[0]: row[1] for row in rows}
    renamed = []
    for arrival in arrivals:
        name = names.get(arrival.socket_id, arrival.slot.socket)
        if name == arrival.slot.socket:
            renamed.append(arrival)
        else:
            slot = structs.replace(arrival.slot, socket=name)
            renamed.append(structs.replace(arrival, slot=slot))
    return renamed


def _is_of_stream(message: Message, ticket: Gather) -> bool:
    """Return whether a message with this ticket is a value of a stream, or its end."""
    is_surplus = message.content_type == ABSENT and reason_of(message) is Reason.SURPLUS
    is_last = ticket.index == ticket.total - 1 and not ticket.branches
    return ticket.total == UNKNOWN_TOTAL or (is_surplus and is_last)


def _inside(table: Any, network: str, socket: QueueName) -> list[Any]:
    """Return the condition that a row is in this network or socket (`.` is followed by `/`)."""
    if socket:
        return [table.socket == socket]
    if network:
        prefix = queue_prefix(network)
        return [table.socket >= prefix, table.socket < prefix_end(prefix)]
    return [SQL("1 = 1")]


def _is_in_run(state: str) -> Any:
    """Return the condition that a call of the run has `failed`, or none can still send a value."""
    other = CallRow.alias("other")
    # The concatenation keeps the planner from using the index of all calls with a status.
    status = other.status.concat("")
    run = other.select().where(other.run_id == CallRow.run_id)
    if state == "failed":
        has_failed = (status == CallStatus.FAILED.value) & ~has_caught_failure(other)
        return fn.EXISTS(run.columns(SQL("1")).where(has_failed))
    # Whatever waits elsewhere, as for a decision or for an answer, may continue.
    slot = SlotRow.alias("value")
    in_run = slot.select(SQL("1")).where(slot.call_id == other.id, _is_of_one_run(slot, other))
    is_value = SQL(WAITS_UNSTARTED) & fn.EXISTS(in_run)
    is_output = CallRow.parent != ""  # a sender's other arguments may be queued
    has_open_record = fn.EXISTS(run.columns(SQL("1")).where(SQL(IS_OPEN_CALL), ~is_value))
    return is_output & ~has_open_record & ~has_unrecorded_call(CallRow.run_id)


def _is_of_one_run(slot: Any, call: Any) -> Any:
    """Return the condition that a value waits in a join by run, or in that of a fork."""
    counts = (GatheringRow.socket == slot.socket) & (GatheringRow.key == slot.key.concat("/"))
    return (slot.key == call.run_id) | fn.EXISTS(GatheringRow.select(SQL("1")).where(counts))


def _no_gather() -> Any:
    """Return the condition that a value does not wait in a gather."""
    same = (GatheringRow.socket == SlotRow.socket) & (GatheringRow.key == SlotRow.key)
    return ~fn.EXISTS(GatheringRow.select(SQL("1")).where(same))


def take_expired(database: Database, calls: Sequence[str]) -> list[ExpiredValue]:
    """Remove these values, and return the unused ones.

    Each is removed together with the first values of the other arguments of its join.
    """
    looks = [(call,) for call in calls]
    lock_joins(
        database, {(socket, key) for socket, key, *_ in look_up(database, _JOIN_OF_CALL, looks)}
    )
    rows = look_up(
        database, _JOIN_OF_CALL, looks
    )  # again: a worker may have used some before the lock

    due = set(calls)
    fields = {(socket, key): field for socket, key, _, field in rows}
    most = Counter((socket, key) for socket, key, *_ in rows)

    waiting: Queues = {join_key: defaultdict(deque) for join_key in most}
    limits = [
        (*join_key, name, most[join_key])
        for join_key in most
        for name in _arguments(database, join_key)
        if name
    ]
    for call, slot in _first(database, limits):
        waiting[slot.socket, slot.key][slot.argument].append((call, slot))

    taken: dict[str, ExpiredValue] = {}
    for join_key, queues in waiting.items():
        while any(queue and queue[0][0] in due for queue in queues.values()):
            present = frozenset(name for name, queue in queues.items() if queue)
            for call, slot in (queues[name].popleft() for name in sorted(present)):
                taken[call] = ExpiredValue(slot=slot, field=fields[join_key], present=present)

    take(database, sorted(taken))
    for socket, key in waiting:
        if key and not key.startswith(FIELD_KEY) and not _arguments(database, (socket, key)):
            gathers.forget_progress(database, socket, key)

    unused = set(look_up(database, _WAITING, [(call,) for call in taken]))
    return [value for call, value in taken.items() if (call,) in unused]


def _join(database: Database, fresh: Mapping[CallId, Arrival]) -> dict[CallId, list[Contribution]]:
    """Store new values and run the calls that they complete; return the input of each, if any."""
    waiting = _waiting_values(database, fresh.values())
    spent: set[str] = set()
    fired = {call: _complete(arrival, waiting, spent) for call, arrival in fresh.items()}
    write_across_runs(database, fresh, fired, spent)
    for call, arrival in fresh.items():
        if arrival.absences and not fired[call]:
            put(database, [(call, absence) for absence in arrival.absences])
            update(database, CallRow, [CallRow.id == call], outputs=len(arrival.absences))
    return {call: fired[call] for call in fresh}


def _complete(arrival: Arrival, waiting: Queues, spent: set[str]) -> list[Contribution]:
    """Add a value; return the first value of each argument if no required one is missing.

    The calls whose values are not needed any more are added to `spent`.
    """
    slot = arrival.slot
    replaces = arrival.mode == "latest"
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
    names: dict[JoinKey, set[str]] = defaultdict(set)
    most: Counter[JoinKey] = Counter()
    replaced: set[tuple[str, str, str]] = set()
    for arrival in arrivals:
        join_key = arrival.slot.socket, arrival.slot.key
        names[join_key] |= {*arrival.needs, arrival.slot.argument}
        most[join_key] += 1
        if arrival.mode == "latest":
            replaced.add((*join_key, arrival.slot.argument))
    for join_key in _joins_with_optional(database, names):
        names[join_key].update(_arguments(database, join_key))

    waiting: Queues = {join_key: {} for join_key in names}
    limits = [
        (*join_key, name, _ALL if (*join_key, name) in replaced else most[join_key])
        for join_key in names
        for name in names[join_key]
    ]
    for call, slot in _without_forks(database, limits):
        queues = waiting[slot.socket, slot.key]
        queues.setdefault(slot.argument, deque()).append((call, slot))
    return waiting


def _without_forks(
    database: Database, limits: Sequence[tuple[str, str, str, int]]
) -> list[Contribution]:
    """Return at least the `_first` values that no fork collects.

    If the first call of a run is the fork, its join has the same key as the join by run.
    """
    values = list(_first(database, limits))
    looks = {(slot.socket, f"{slot.key}/") for _, slot in values if _is_of_fork(slot)}
    begun = look_up(database, _BEGUN, sorted(looks)) if looks else []
    if not (forks := {(socket, key.removesuffix("/")) for socket, key in begun}):
        return values

    whole = [(*look[:3], _ALL) if look[:2] in forks else look for look in limits]
    return [
        (call, slot)
        for call, slot in _first(database, whole)
        if not ((slot.socket, slot.key) in forks and _is_of_fork(slot))
    ]


def _is_of_fork(slot: Slot) -> bool:
    """Return whether a value has the ticket of a fork whose ID is the key of its join."""
    return any(not ticket.socket and ticket.call_id == slot.key for ticket in slot.message.gathers)


def _joins_with_optional(database: Database, names: Mapping[JoinKey, set[str]]) -> set[JoinKey]:
    """Return the joins with waiting values of optional arguments.

    These have other names than the known ones, so the index is searched between those.
    """
    looks = [(*join_key, *gap) for join_key, known in names.items() for gap in _gaps(known)]
    return set(look_up(database, _BETWEEN, looks))


def _gaps(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Return the ranges between names, as pairs of the last before and the first after."""
    edges = ["", *sorted(names), "\U0010ffff"]
    return ((after, before) for after, before in pairwise(edges) if after < before)


def _arguments(database: Database, join_key: JoinKey) -> list[str]:
    """Return the arguments that have values, with one index lookup each."""
    names: list[str] = []
    while True:
        where = [SlotRow.socket == join_key[0], SlotRow.key == join_key[1]]
        if names:
            where.append(SlotRow.argument > names[-1])
        ((name,),) = database.rows(SlotRow.select(fn.MIN(SlotRow.argument)).where(*where))
        if name is None:
            return names
        names.append(name)


def _first(
    database: Database, limits: Sequence[tuple[str, str, str, int]]
) -> Iterator[Contribution]:
    """Return the first values of arguments (socket, key, name, count), oldest first."""
    for _, call, *values in sorted(look_up(database, _OLDEST, limits), key=itemgetter(0)):
        yield call, slot_of(*values)
