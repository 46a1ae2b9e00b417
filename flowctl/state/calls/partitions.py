"""Decides which held call of a socket with `limit`, `fair` or `debounce` runs next.

    debounce ──► limit ──► fair ──► running ──► ended
                   ▲         ▲         │
                   │         └─────────┤ returned by its worker, or the lease has ended
                   └────── retry ◄─────┘ only with a concurrency of 1

The words in the picture are the values of the column `reason`. A worker stores every call of such a
socket with `hold`, and gets those whose turn has come with `take`. They run under the lease of that
worker, and return to `fair` if the worker dies. If the rate of its partition does not allow another
start yet, such a call waits as a `retry`.

- A call has its place in its partition from `fair` to `ended`; the commit of its outcome ends it. A
  composition that it returns may keep the place (`kept_places.py`).
- Whatever may let a partition continue sets `due_at` of one of its rows. The next `take` of any
  worker handles the rows that are due, so no partition depends on the memory of a worker.

Times in SQL are microseconds, and `seq` is the number of a row.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from itertools import zip_longest
from operator import attrgetter
from typing import Any, NamedTuple

from msgspec import structs
from peewee import SQL

from flowctl.model.addresses import QueueName
from flowctl.model.calls.commits import Known
from flowctl.model.calls.held_calls import HeldCall, HoldReason, LimitPlace, Room, TakenCall
from flowctl.model.calls.messages import LOW, Message, rank_of
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Argument, SocketSpec
from flowctl.model.networks.limits import PartitionLimit
from flowctl.planning.partitions import (
    SECOND,
    allowed_starts,
    has_place_turns,
    interval,
    next_start,
)
from flowctl.state.calls.commit import known_calls
from flowctl.state.calls.held_calls import (
    ENDED,
    RUNNING,
    insert_held,
    lock_held,
    seq_in,
)
from flowctl.state.calls.kept_places import in_inner_partitions, recheck_partitions
from flowctl.state.calls.places import (
    Partition,
    end_places,
    fill_places,
    next_place_turns,
    next_turns,
    overtake,
    paused_sockets,
    read_places,
    return_places,
    set_numbers,
    spare_places,
    take_places,
)
from flowctl.state.db.bulk_sql import Row, chunks, look_up
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import select, server_time
from flowctl.state.db.traffic_tables import HeldCallRow
from flowctl.state.networks.canvas_deletion import IS_KEPT
lazy from flowctl.state.calls import changed_limits, debounce_winners, debouncing

Sockets = Mapping[QueueName, SocketSpec]
"""The sockets of one processor, by `network.processor.socket`."""

LOWEST_RANK = rank_of(LOW)
MOST_DUE = 1000
"""Due rows of a socket that one transaction handles."""
# `look_up` runs a query once for each tuple, whose values are `{0}`, `{1}` and so on.
_OWN_DUE = (
    "FROM held_call WHERE socket = {0} AND due_at IS NOT NULL"
    " AND reason NOT IN ('approval', 'event', 'kept')"
    " AND due_at <= {1} ORDER BY due_at"
)
_SHARED_DUE = (
    "FROM held_call WHERE limit_name = {0} AND reason = 'ended' AND limit_name <> socket"
    " AND due_at <= {1} ORDER BY due_at"
)
"""The worker of another socket with the same limit may have been stopped after an outcome."""
_SELECT_DUE = "SELECT seq, reason, socket, limit_name, limit_partition, next_start, due_at "
_READY = (
    "SELECT priority, turn, seq, socket, limit_name, limit_partition FROM held_call"
    " WHERE socket = {0} AND reason = 'fair' AND priority <= {1} ORDER BY priority, turn, seq"
)
_UNUSED_PLACES = (
    "SELECT seq, limit_name, limit_partition FROM held_call WHERE socket = {0} AND reason = 'fair'"
    " AND limit_name || '' = {1} AND next_start <= {2} ORDER BY priority, turn, seq"
    f" LIMIT {MOST_DUE}"
)
# With an order, Postgres reads one entry of the index whatever its statistics are.
_EXISTS = (
    "((SELECT seq FROM held_call WHERE socket = {{0}} AND reason {}"
    " ORDER BY reason, priority, turn, seq LIMIT 1) IS NOT NULL)"
)
_IS_READY = _EXISTS.format("= 'fair'")
_IS_USED = " OR ".join(map(_EXISTS.format, ("> 'ended'", "= 'debounce'")))
"""In the alphabet, `fair`, `limit`, `retry` and `running` follow `ended`."""
_FIRST_WAITING_RANK = (
    "(SELECT MIN(other.priority) FROM held_call AS other WHERE other.reason = 'limit'"
    " AND other.limit_name = held_call.limit_name "
    "AND other.limit_partition = held_call.limit_partition"
    " AND other.socket = held_call.socket)"
)
"""The rank of the first call that waits for a place in the partition of a row."""
_OUTLOOK = f"SELECT {{0}}, {_IS_READY}, {_IS_USED}, (SELECT due_at {_OWN_DUE} LIMIT 1)"
_LEASES = (
    "SELECT DISTINCT lease, expires_at "
    "FROM held_call LEFT JOIN call_owner ON call_owner.call_id = lease"
    " WHERE socket = {0} AND reason = 'running'"
)
_BACKLOG = (
    "SELECT {0}, (SELECT COUNT(*) FROM (SELECT 1 FROM held_call"
    " WHERE socket = {0} AND reason = 'fair' LIMIT 100000) AS ready), "
) + _IS_USED
_LENGTH = (
    "SELECT {0}, (SELECT COUNT(*) FROM (SELECT 1 FROM held_call WHERE queue = {0} "
    "AND reason <> 'ended'"
    " AND reason IN ('debounce', 'limit', 'fair') LIMIT {1}) AS held)"
)
_NEVER = 2**62


class Outlook(NamedTuple):
    """What a `take` would find."""

    ready: set[str]
    """The sockets with calls that wait for an executor."""
    used: set[str]
    """The sockets with any calls."""
    due_in: float | None
    """Seconds until the next row is due."""


class Taken(NamedTuple):
    """What a `take` has found."""

    calls: list[TakenCall]
    superseded: list[Message]
    """Their calls have ended."""


class _Ready(NamedTuple):
    """A call that waits for an executor: a row of `_READY`. Rows sort in the order of starts."""

    priority: int
    turn: int
    seq: int
    socket: QueueName
    limit_name: str
    limit_partition: str


class _Due(NamedTuple):
    """A row whose `due_at` has come."""

    seq: int
    reason: str
    socket: QueueName
    limit_name: QueueName
    limit_partition: str
    next_start: int
    due_at: int


class Partitions(Repository):
    """The held calls of sockets with partitions; `now` defaults to the time of the server."""

    @writing
    def hold(
        self,
        sockets: Sockets,
        calls: Sequence[HeldCall],
        repeats: Sequence[CallId] = (),
        now: datetime | None = None,
        paused: Collection[str] = (),
    ) -> set[CallId]:
        """Store calls in this order; return those `repeats` that have run, which are not stored.

        The waiting calls of the `paused` ones among the sockets are passed over.
        """
        database = self.database
        lock_held(database, {call.socket for call in calls})
        ended = _ended_attempts(database, [call.message for call in calls], repeats)
        now = now or server_time(database)
        calls = [call for call in calls if (call.message.id, call.message.attempt) not in ended]
        calls = [_with_server_times(call, now) for call in calls]

        successors: dict[str, str] = {}
        if any(spec.debounce for spec in sockets.values()):
            calls, successors = debounce_winners.sort_arrivals(database, calls)

        calls = in_inner_partitions(database, calls)
        _insert_calls(database, sockets, calls, micros(now), sockets.keys() - paused)
        if successors:
            debouncing.supersede_outdated(database, successors)
        return {id_ for id_, _ in ended} - {call.message.id for call in calls}

    @reading
    def repeats(self, messages: Sequence[Message]) -> set[CallId]:
        """Return the IDs of those messages whose calls are held, run, or have run."""
        column = HeldCallRow.call_id
        ids = [message.id for message in messages]
        held = {
            id_
            for chunk in chunks(ids)
            for (id_,) in select(
                self.database, [column], column.in_(chunk), SQL("reason <> 'ended'")
            )
        }
        return held | {id_ for id_, _ in _ended_attempts(self.database, messages, ids)}

    @reading
    def outlook(self, sockets: Sockets, now: datetime | None = None) -> Outlook:
        """Return whether there is something to take."""
        rows = look_up(self.database, _OUTLOOK, [(socket, _NEVER) for socket in sockets])
        due_times = [due_at for _, _, _, due_at in rows if due_at is not None]
        shared = [(name, _NEVER) for name in _shared_limits(sockets)]
        shared_rows = look_up(self.database, f"SELECT due_at {_SHARED_DUE} LIMIT 1", shared)
        due_times += [due_at for (due_at,) in shared_rows]
        due_in = None
        if due_times:
            due_in = (min(due_times) - micros(now or server_time(self.database))) / SECOND
        return Outlook(
            ready={socket for socket, is_ready, _, _ in rows if is_ready},
            used={socket for socket, _, is_used, _ in rows if is_used},
            due_in=due_in,
        )

    @writing
    def take(
        self,
        sockets: Sockets,
        lease: str,
        rooms: Sequence[Room],
        now: datetime | None = None,
        rank: int = LOWEST_RANK,
    ) -> Taken:
        """Continue the partitions that are due, and give calls to the holder of a lease.

        Each room is filled by priority, down to `rank`, and then from its sockets in turn. Calls
        that have expired need no room.
        """
        database = self.database
        lock_held(database, sockets)
        at = micros(now or server_time(database))
        due = _due_rows(database, sockets, at)
        debounced = [row.seq for row in due if row.reason == HoldReason.DEBOUNCE]
        superseded, passed = debouncing.continue_due(database, sockets, debounced, at)
        expired = _continue_due(database, sockets, due, passed, at)
        chosen = [row for room in rooms for row in _next_in_turn(database, *room, rank)]
        early = _use_rates(database, sockets, chosen, at)
        starting = [row.seq for row in chosen if row.seq not in early]
        calls = _lease_calls(database, sockets, lease, starting, expired)
        return Taken(calls, superseded)

    @idempotent_writing
    def give_back(
        self, sockets: Mapping[QueueName, SocketSpec | None], lease: str, kept: Collection[int]
    ) -> None:
        """Let the calls under a lease await an executor again, in turn, except the rows `kept`.

        They have not started, so they no longer count for the rates of their partitions, unless
        the spec of their socket is unknown. The calls that were taken with them still count.
        """
        lock_held(self.database, sockets)
        others = SQL(f"NOT {seq_in(self.database, kept)}")
        starts = HeldCallRow.starts - 1
        by_interval = defaultdict[int, list[QueueName]](list)
        for socket, spec in sockets.items():
            by_interval[interval(spec.limit) if spec and spec.limit else 0].append(socket)
        for unused, names in by_interval.items():
            earlier = SQL(f"CASE WHEN next_start > {unused} THEN next_start - {unused} ELSE 0 END")
            _return_to_ready(
                self.database, names, [lease], others, starts=starts, next_start=earlier
            )

    @idempotent_writing
    def end(self, places: Sequence[LimitPlace]) -> None:
        """Free the places of calls that were taken, and whose outcome was already on record."""
        lock_held(self.database, {place.socket for place in places})
        end_places(self.database, places)

    @reading
    def paused_partners(self, sockets: Sockets) -> set[QueueName]:
        """Return the paused sockets, and those of paused processors, that share these limits."""
        return paused_sockets(self.database, _shared_limits(sockets)).difference(sockets)

    def free_places_of(self, paused: Collection[str], sockets: Sockets) -> bool:
        """Give the unused places of paused sockets to others; return whether more may be left."""
        return bool(self._unused_places(paused, sockets)) and self._free_places(paused, sockets)

    @reading
    def _unused_places(self, paused: Collection[str], sockets: Sockets) -> list[Row]:
        now = micros(server_time(self.database))
        looks = [(socket, name, now) for socket in paused for name in _shared_limits(sockets)]
        return look_up(self.database, _UNUSED_PLACES, looks)

    @idempotent_writing
    def _free_places(self, paused: Collection[str], sockets: Sockets) -> bool:
        database = self.database
        shared = _shared_limits(sockets)
        lock_held(database, sockets)
        rows = self._unused_places(self.paused_partners(sockets).intersection(paused), sockets)
        take_places(database, [seq for seq, _, _ in rows])
        limits = {(name, value): sockets[shared[name]].limit for _, name, value in rows}
        fill_places(database, limits, sockets, micros(server_time(database)))
        return len(rows) >= MOST_DUE

    @reading
    def lapsed_leases(self, sockets: Collection[QueueName]) -> dict[str, int | None]:
        """Return the ended leases under which calls run, with their expiry; None if released."""
        rows = look_up(self.database, _LEASES, [(socket,) for socket in sockets])
        now = micros(server_time(self.database)) if rows else 0
        return {lease: until for lease, until in rows if until is None or until < now}

    @idempotent_writing
    def recover(self, sockets: Collection[QueueName], leases: Collection[str]) -> None:
        """Let the calls of workers that have died run again; they keep their places and turns."""
        lock_held(self.database, sockets)
        _return_to_ready(self.database, sockets, self.lapsed_leases(sockets).keys() & leases)

    @idempotent_writing
    def apply_changes(self, sockets: Collection[QueueName]) -> None:
        """Check again the partitions that await a running call or their rate: the limit changed."""
        lock_held(self.database, sockets)
        row = HeldCallRow
        where = row.socket.in_(list(sockets)), row.reason.in_([RUNNING, ENDED])
        self.database.change(row.update(due_at=0).where(*where, SQL(f"NOT ({IS_KEPT})")))
        recheck_partitions(self.database, sockets)

    def regroup(
        self,
        sockets: Sockets,
        arguments: Mapping[QueueName, Sequence[Argument]],
        now: datetime | None = None,
    ) -> None:
        """Put calls that were stored under another `by` or `name`, or no limit, under this one.

        `arguments` are the parameters of the tasks.
        """
        for socket, spec in sockets.items():
            while self._regroup_some(socket, spec, arguments.get(socket, ()), now):
                pass

    @idempotent_writing
    def _regroup_some(
        self,
        socket: QueueName,
        spec: SocketSpec,
        arguments: Sequence[Argument],
        now: datetime | None,
    ) -> bool:
        lock_held(self.database, [socket])
        at = micros(now or server_time(self.database))
        return changed_limits.regroup(self.database, socket, spec, arguments, at)

    @reading
    def lengths(self, queues: Collection[QueueName], most: int) -> dict[QueueName, int]:
        """Return how many calls from each of these queues await their first start, up to `most`."""
        rows = look_up(self.database, _LENGTH, [(queue, most) for queue in queues])
        return dict(rows)

    def full_queues(self, most: Mapping[QueueName, int]) -> set[QueueName]:
        """Return the queues from which at least so many calls wait."""
        lengths = self.lengths(most, max(most.values()))
        return {queue for queue, length in lengths.items() if length >= most[queue]}

    @reading
    def backlog(self, sockets: Collection[QueueName]) -> dict[QueueName, int]:
        """Return for each socket with calls how many wait only for an executor, up to 100,000."""
        rows = look_up(self.database, _BACKLOG, [(socket,) for socket in sockets])
        return {socket: ready for socket, ready, is_used in rows if is_used}


def _with_server_times(call: HeldCall, now: datetime) -> HeldCall:
    """Return a call with its times by the clock of the server."""
    due_at = call.due_at
    if call.reason is HoldReason.DEBOUNCE and due_at:
        due_at = now + (due_at - call.since)
    return structs.replace(call, since=now, due_at=due_at)


def _ended_attempts(
    database: Database, messages: Sequence[Message], repeats: Sequence[CallId]
) -> set[tuple[CallId, int]]:
    """Return ID and attempt of the `repeats` that have ended; their retries may be among them."""
    known: dict[CallId, Known] = {}
    for chunk in chunks(repeats):
        known |= known_calls(database, chunk)
    return {
        (message.id, message.attempt)
        for message in messages
        if message.id in known and known[message.id].has_ended(message)
    }


def _insert_calls(
    database: Database, sockets: Sockets, calls: list[HeldCall], now: int, active: Collection[str]
) -> None:
    """Write new calls; one that finds a free place, and no call waiting for it, gets it at once."""
    limited = [(index, call) for index, call in enumerate(calls) if call.reason is HoldReason.LIMIT]
    limits = {
        (call.limit_name, call.limit_partition): sockets[call.socket].limit for _, call in limited
    }
    places = read_places(database, limits, now)
    free = spare_places(database, limits, places, now)

    to_fill = {}
    overtaking_ranks: dict[Partition, int] = {}
    for rank, index in sorted((rank_of(call.message.priority), index) for index, call in limited):
        call = calls[index]
        partition = call.limit_name, call.limit_partition
        if free.get(partition):
            free[partition] -= 1
            calls[index] = structs.replace(
                call, reason=HoldReason.FAIR, partition=call.fair_partition, due_at=None
            )
        elif rank < places[partition].rank:  # a call of a lower priority has a place
            overtaking_ranks.setdefault(partition, rank)
            to_fill[partition] = limits[partition]
        elif partition in free:  # the call that got the place may be a repeat, which is not written
            to_fill[partition] = limits[partition]

    _insert_with_turns(database, sockets, calls)
    overtake(database, overtaking_ranks, now)
    fill_places(database, to_fill, active, now)


def _insert_with_turns(database: Database, sockets: Sockets, calls: Sequence[HeldCall]) -> None:
    """Write new calls, with their turns for an executor or for a place."""
    ready = {}
    limited = {}
    for index, call in enumerate(calls):
        line = call.socket, rank_of(call.message.priority), call.fair_partition
        if call.reason is HoldReason.FAIR:
            ready[index] = line
        elif call.reason is HoldReason.LIMIT and has_place_turns(sockets[call.socket]):
            limited[index] = call.limit_name, call.limit_partition, *line

    turns = dict(zip(ready, next_turns(database, list(ready.values())), strict=True))
    turns.update(zip(limited, next_place_turns(database, list(limited.values())), strict=True))
    insert_held(database, [(call, turns.get(index, 0)) for index, call in enumerate(calls)])


def _shared_limits(sockets: Sockets) -> dict[QueueName, QueueName]:
    """Return one socket for each limit with a name."""
    return {
        name: socket
        for socket, spec in sockets.items()
        if (name := spec.limit_name(socket)) not in ("", socket)
    }


def _due_rows(database: Database, sockets: Sockets, now: int) -> list[_Due]:
    """Return the due rows of these sockets, and the ended ones of others that share their limits.

    A row of another socket gets the name of the one among these that has its limit.
    """
    shared = _shared_limits(sockets)
    due = {}
    query = f"{_SELECT_DUE}{_SHARED_DUE} LIMIT {MOST_DUE}"
    for row in map(_Due._make, look_up(database, query, [(name, now) for name in shared])):
        due[row.seq] = row._replace(socket=shared[row.limit_name])
    query = f"{_SELECT_DUE}{_OWN_DUE} LIMIT {MOST_DUE}"
    for row in map(_Due._make, look_up(database, query, [(socket, now) for socket in sockets])):
        due[row.seq] = row
    return list(due.values())


def _continue_due(
    database: Database,
    sockets: Sockets,
    due: Sequence[_Due],
    passed: Collection[tuple[QueueName, str, str]],
    now: int,
) -> list[int]:
    """Move due rows to their next state, and fill their partitions; return the expired calls.

    `passed` are the socket, limit and partition of the calls whose debounce has just ended.
    """
    _end_waits(database, due, now)
    limited = {
        (row.socket, row.limit_name, row.limit_partition)
        for row in due
        if row.limit_name and row.reason != HoldReason.DEBOUNCE
    }
    limits = {(name, value): sockets[socket].limit for socket, name, value in limited.union(passed)}
    return_places(database, limits, [row.seq for row in due if row.reason == HoldReason.RETRY], now)
    fill_places(database, limits, sockets, now)
    # Last: an ended row has the last turn of its partition, and the time of its next start.
    _change_due(database, due, "DELETE FROM held_call", [ENDED], f"next_start <= {now}")
    if any(row.next_start > now for row in due):
        _change_due(database, due, "UPDATE held_call SET due_at = next_start", [ENDED])
    return [row.seq for row in due if row.reason == HoldReason.LIMIT and row.due_at]


def _end_waits(database: Database, due: Sequence[_Due], now: int) -> None:
    """Update the due rows of open calls.

    A row has, by its reason:

    - `limit`: expired, or was passed over if it is due at the time 0;
    - `retry`: waited for its delay;
    - `fair` or `running`: reached the next start of its rate, or its limit has changed.
    """

    def assign(values: str, reasons: Collection[str], condition: str = "TRUE") -> None:
        _change_due(database, due, f"UPDATE held_call SET {values}", reasons, condition)

    has_expired = "reason = 'running', due_at = NULL, limit_name = '', turn = 0"
    assign(has_expired, [HoldReason.LIMIT], "due_at <> 0")
    assign("due_at = NULL", [HoldReason.LIMIT])  # it was passed over
    # A retry stays the first of its partition, also if calls of a higher priority have arrived.
    is_behind = f"{_FIRST_WAITING_RANK} < priority"
    assign(f"priority = {_FIRST_WAITING_RANK}", [HoldReason.RETRY], is_behind)
    assign("reason = 'limit', due_at = NULL, turn = 0", [HoldReason.RETRY])
    assign(f"due_at = CASE WHEN next_start > {now} THEN next_start END", [HoldReason.FAIR, RUNNING])


def _change_due(
    database: Database,
    due: Sequence[_Due],
    statement: str,
    reasons: Collection[str],
    condition: str = "TRUE",
) -> None:
    """Execute a statement for the due rows that were read with one of these reasons."""
    if selected := [row.seq for row in due if row.reason in reasons]:
        database.execute(f"{statement} WHERE {seq_in(database, selected)} AND {condition}")


def _next_in_turn(
    database: Database, sockets: Sequence[QueueName], most: int, rank: int
) -> list[_Ready]:
    """Return up to `most` calls, down to `rank`: by priority, and then from the sockets in turn."""
    rows = look_up(database, f"{_READY} LIMIT {most}", [(socket, rank) for socket in sockets])
    by_socket: dict[QueueName, list[_Ready]] = {socket: [] for socket in sockets}
    for row in map(_Ready._make, sorted(rows)):
        by_socket[row.socket].append(row)
    alternating = [row for one_each in zip_longest(*by_socket.values()) for row in one_each if row]
    return sorted(alternating, key=attrgetter("priority"))[:most]


def _use_rates(
    database: Database, sockets: Sockets, chosen: Sequence[_Ready], now: int
) -> set[int]:
    """Count starts against their partitions' rates; return the calls that are too early for them.

    The last starting call of each partition is due at its next start. So are the early ones, which
    keep their places until then, like retries.
    """
    limits: dict[Partition, PartitionLimit] = {}
    calls: dict[Partition, list[int]] = {}
    for row in chosen:
        if row.limit_name and (limit := sockets[row.socket].limit) and limit.rate:
            partition = row.limit_name, row.limit_partition
            limits[partition] = limit
            calls.setdefault(partition, []).append(row.seq)

    places = read_places(database, limits, now)
    last = []
    early = []
    for partition, limit in limits.items():
        rows = calls[partition]
        starts = min(len(rows), allowed_starts(limit, places[partition], now))
        due_at = next_start(places[partition], now) + starts * interval(limit)
        if starts:
            last.append((rows[starts - 1], due_at))
        early += [(seq, due_at) for seq in rows[starts:]]

    set_numbers(database, "next_start = new.column2, due_at = new.column2", last)
    waits = "reason = 'retry', partition = limit_partition, due_at = new.column2"
    set_numbers(database, waits, early)
    return {seq for seq, _ in early}


def _lease_calls(
    database: Database, sockets: Sockets, lease: str, chosen: list[int], expired: list[int]
) -> list[TakenCall]:
    """Mark calls as running under a lease, and return them in this order."""
    if not (order := [*expired, *chosen]):
        return []

    is_selected = seq_in(database, order)
    columns = "seq, socket, queue, starts, message"
    running = f"reason = 'running', starts = starts + 1, lease = {database.driver.parameter}"
    update = f"UPDATE held_call SET {running} WHERE {is_selected}"
    if database.driver.shared:
        rows = database.execute(f"{update} RETURNING {columns}", [lease]).fetchall()
    else:  # SQLite before 3.35 has no RETURNING
        database.execute(update, [lease])
        rows = database.execute(f"SELECT {columns} FROM held_call WHERE {is_selected}").fetchall()

    limits = {socket: spec.limit for socket, spec in sockets.items() if spec.limit}
    single = {name for name, limit in limits.items() if limit.concurrency == 1 and not limit.rate}

    decode = HeldCallRow.message.python_value
    expired_rows = set(expired)
    calls = {
        seq: TakenCall(
            LimitPlace(socket, seq, lease, socket in single),
            queue,
            decode(message),
            starts,
            seq in expired_rows,
        )
        for seq, socket, queue, starts, message in rows
    }
    return [calls[seq] for seq in order]


def _return_to_ready(
    database: Database,
    sockets: Collection[QueueName],
    leases: Collection[str],
    *where: Any,
    **values: Any,
) -> None:
    """Let the running calls under these leases wait for an executor again."""
    row = HeldCallRow
    where += row.socket.in_(list(sockets)), row.reason == RUNNING, row.lease.in_(list(leases))
    database.change(row.update(reason=HoldReason.FAIR, lease="", **values).where(*where))
