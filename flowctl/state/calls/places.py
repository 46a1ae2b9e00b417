"""Gives places and turns to the held calls of partitions; `partitions.py` calls these steps.

- With `concurrency: 2`, two calls of a customer have places, and a third waits with the reason
  `limit`.
- Calls with places wait for an executor (reason `fair`) in the order of their turns: three calls of
  A and then one of B start as A, B, A, A.
- At a socket that `has_place_turns`, calls also wait for a place in the order of turns
  (`place_turns`). Any call that has lost its place has the first turn of that range. All other
  calls have the turn 0, and get places in the order of their arrival.
- The column `priority` has the result of `rank_of`; the lowest rank starts first.
- The calls of a paused socket or processor have no places in a limit that it shares. They are
  passed over: the first of each partition is due at the time 0, so their worker continues the
  partition when it takes calls again.

All functions need a transaction that has locked the held calls. Times are microseconds, and `seq`
is the number of a row. Nothing is counted in a column: the places in use are the rows that have
one. Each query reads a few entries of an index, however many calls are held.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import timedelta
from operator import attrgetter
from typing import NamedTuple

from flowctl.model.addresses import QueueName, network_of, processor_of, socket_of
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.held_calls import HoldReason, LimitPlace
from flowctl.model.calls.messages import Outgoing
from flowctl.model.networks.limits import PartitionLimit
from flowctl.model.states import Desired, ProcessorStatus
from flowctl.planning.partitions import (
    PLACE_TURNS,
    TURN,
    Places,
    entry_turn,
    free_places,
    latest_start,
    limit_in,
    place_turns,
)
from flowctl.state.calls.held_calls import IS_LAST, IS_OPEN, RUNNING, lock_held, seq_in
from flowctl.state.calls.kept_places import keep_places
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import Row, chunks, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import among, count, select, server_time, update
from flowctl.state.db.tables import ProcessorRow, SocketRow, columns
from flowctl.state.db.traffic_tables import HeldCallRow
from flowctl.state.networks.canvas_deletion import IS_KEPT
from flowctl.state.networks.socket_pauses import IS_PAUSED

Partition = tuple[str, str]
"""The columns `limit_name` and `limit_partition`."""
Limits = Mapping[Partition, PartitionLimit | None]
Line = tuple[str, int, str]
"""The columns `socket`, `priority` and `fair_partition`: calls whose turns follow each other."""
PlaceLine = tuple[str, str, str, int, str]
"""A `Partition` and a `Line`: calls whose turns for a place follow each other."""


class _Waiting(NamedTuple):
    """A call that waits for a place: a row of `_WAITING_FOR_PLACE`."""

    seq: int
    limit_name: QueueName
    limit_partition: str
    socket: str
    priority: int
    fair_partition: str
    turn: int


# `look_up` runs a query once for each tuple, whose values are `{0}`, `{1}` and so on.
_IN_PLACES = (
    "FROM held_call WHERE limit_name = {0} AND limit_partition = {1}"
    " AND reason IN ('fair', 'running', 'retry', 'ended') AND limit_name <> ''"
)
_PLACES = (
    "SELECT {0}, {1}, COUNT(CASE reason WHEN 'fair' THEN 1 END),"
    f" COUNT(CASE WHEN reason <> 'ended' OR {IS_KEPT} THEN 1 END),"
    " MAX(CASE WHEN next_start <= {2} THEN next_start ELSE 0 END),"
    f" MAX(CASE reason WHEN 'fair' THEN priority END) {_IN_PLACES}"
)
# A row with a later `next_start` is all that remains of the rate of its partition.
_OVERTAKEN = (
    f"SELECT seq {_IN_PLACES} AND reason || '' = 'fair' AND priority > {{2}}"
    " AND starts = 0 AND attempt = 1 AND next_start <= {3}"
)
_SELECT_WAITING = f"SELECT {', '.join(_Waiting._fields)} FROM held_call"
_WAITING_FOR_PLACE = (
    f"{_SELECT_WAITING} WHERE reason = 'limit'"
    " AND limit_name = {0} AND limit_partition = {1} AND socket > {2}"
    " ORDER BY socket, priority, seq"
)
"""The waiting calls of the partition `{0}`, `{1}` at the sockets whose names follow `{2}`."""
# With `|| ''`, the databases read an index of turns instead of sorting a whole partition.
_IN_TURNS = (
    "limit_name || '' = {0} AND limit_partition || '' = {1} AND socket = {2} AND priority = {3}"
    " AND turn >= {4} AND turn < {5}"
)
_FIRST_FOR_PLACE = f"{_SELECT_WAITING} WHERE {_IN_TURNS} AND reason = 'limit' ORDER BY turn, seq"
_LAST_FOR_PLACE = (
    f"{_SELECT_WAITING} WHERE {_IN_TURNS} AND reason || '' = 'limit' AND fair_partition = {{6}}"
    " AND turn > 0 ORDER BY turn DESC LIMIT 1"
)
_BY_TURN = attrgetter("turn", "seq")
_BY_SOCKET = attrgetter("socket", "priority", "seq")
_BY_RANK = attrgetter("priority", "seq")
_IS_PAUSED = (
    (ProcessorRow.requested_status != Desired.RUNNING)
    | ProcessorRow.status.in_([ProcessorStatus.PAUSED, ProcessorStatus.STOPPED])
    | ProcessorRow.status.in_([ProcessorStatus.PENDING, ProcessorStatus.ERROR])
    & (ProcessorRow.running_concurrency == 0)
)
"""Also if it is stopped, or cannot start."""
_LAST_TURN = (
    "SELECT socket, priority, fair_partition, turn FROM held_call"
    " WHERE socket = {0} AND priority = {1} AND fair_partition = {2} AND turn > 0"
    f" AND turn < {PLACE_TURNS} ORDER BY turn DESC LIMIT 1"
)
_TURN = (
    "COALESCE((SELECT turn FROM held_call WHERE socket = {{0}} AND reason = '{}'"
    " AND priority = {{1}} AND turn < {} ORDER BY turn {} LIMIT 1), 0)"
)
_PRESENT_TURNS = "SELECT {0}, {1}, " + ", ".join(
    _TURN.format(reason, PLACE_TURNS, order)
    for reason, order in (("running", "DESC"), ("ended", "DESC"), ("fair", "ASC"))
)


def read_places(database: Database, limits: Limits, now: int) -> dict[Partition, Places]:
    """Return the places that these partitions use."""
    looks = [(*partition, latest_start(limit, now)) for partition, limit in limits.items()]
    return {
        (name, value): Places(ready, taken, next_start or 0, rank or 0)
        for name, value, ready, taken, next_start, rank in look_up(database, _PLACES, looks)
    }


def _free(limits: Limits, places: Mapping[Partition, Places], now: int) -> dict[Partition, int]:
    return {
        (name, value): free_places(limit_in(value, limit), places[name, value], now)
        for (name, value), limit in limits.items()
    }


def spare_places(
    database: Database, limits: Limits, places: Mapping[Partition, Places], now: int
) -> dict[Partition, int]:
    """Return the free places of the partitions that have some; 0 where calls wait for them."""
    free = {key: number for key, number in _free(limits, places, now).items() if number}
    looks = [(*partition, "") for partition in free]
    for _, name, value, *_ in look_up(database, f"{_WAITING_FOR_PLACE} LIMIT 1", looks):
        free[name, value] = 0
    return free


def overtake(database: Database, ranks: Mapping[Partition, int], now: int) -> None:
    """Take the places of calls that have lower priorities than these, and have never started."""
    rows = look_up(database, _OVERTAKEN, [(*key, rank, now) for key, rank in ranks.items()])
    take_places(database, [seq for (seq,) in rows])


def take_places(database: Database, rows: Sequence[int]) -> None:
    """Let calls that wait for an executor wait for a place again.

    Their partitions must be filled afterwards.
    """
    waits = "reason = 'limit', partition = limit_partition, due_at = NULL, next_start = 0"
    for chunk in chunks(rows):
        read = f"SELECT seq, limit_partition FROM held_call WHERE {seq_in(database, chunk)}"
        _put_first(database, database.execute(read).fetchall(), waits)


def _put_first(database: Database, rows: Sequence[Row], *assignments: str) -> None:
    """Give calls the first turn for a place; `rows` have their `seq` and `limit_partition`."""
    turns = [(seq, place_turns(partition).start) for seq, partition in rows]
    set_numbers(database, ", ".join(["turn = new.column2", *assignments]), turns)


def paused_sockets(database: Database, names: Collection[QueueName]) -> set[QueueName]:
    """Return the sockets with one of these limits that are paused, or whose processor is.

    A processor counts as paused whenever it takes no calls.
    """
    if not names:
        return set()
    owner = ProcessorRow
    networks = sorted({network_of(name) for name in names})
    paused = select(database, [owner.network, owner.name], owner.network.in_(networks), _IS_PAUSED)
    is_likely = SocketRow.processor.in_([name for _, name in paused]) | IS_PAUSED
    fields = SocketRow.queue, SocketRow.spec, IS_PAUSED
    rows = select(database, fields, SocketRow.network.in_(networks), is_likely)
    return {
        socket
        for socket, spec, is_paused in rows
        if spec.limit_name(socket) in names
        and (is_paused or (network_of(socket), processor_of(socket_of(socket))) in paused)
    }


def _first_waiting(
    database: Database, partitions: Sequence[Partition], most: int
) -> dict[Partition, list[_Waiting]]:
    """Return for each partition the first `most` waiting calls of each socket.

    Each round reads one more socket of each partition, in the order of their names.
    """
    waiting: dict[Partition, list[_Waiting]] = {}
    # For a limit that is a parameter, Postgres would plan to read a tenth of the rows.
    query = f"{_WAITING_FOR_PLACE} LIMIT {most}"
    looks: list[Row] = [(*partition, "") for partition in partitions]

    while looks:
        socket_of_round: dict[Partition, str] = {}
        for call in sorted(map(_Waiting._make, look_up(database, query, looks)), key=_BY_SOCKET):
            partition = call.limit_name, call.limit_partition
            if socket_of_round.setdefault(partition, call.socket) == call.socket:
                waiting.setdefault(partition, []).append(call)

        # A limit that is named after its socket has no other sockets.
        looks = [
            (name, value, socket)
            for (name, value), socket in socket_of_round.items()
            if socket != name
        ]
    return waiting


def _next_calls(
    database: Database, free: Mapping[Partition, int], active: Collection[str]
) -> list[_Waiting]:
    """Return the calls that get these free places, in the order of their arrival.

    The calls of paused sockets are passed over; the `active` sockets are known not to be paused.
    """
    by_free_places: dict[int, list[Partition]] = {}
    for partition, number in free.items():
        if number:
            by_free_places.setdefault(number, []).append(partition)
    candidates: dict[Partition, list[_Waiting]] = {}
    for number, partitions in by_free_places.items():
        candidates |= _first_waiting(database, partitions, number)
    others = [call for calls in candidates.values() for call in calls if call.socket not in active]
    paused = paused_sockets(database, {call.limit_name for call in others}).difference(active)
    if paused:
        _pass_over(database, [call for call in others if call.socket in paused])
    chosen = []
    sockets = {}
    for partition, calls in candidates.items():
        runnable = [call for call in calls if call.socket not in paused]
        chosen += sorted(runnable, key=_BY_RANK)[: free[partition]]
        sockets[partition] = {call.socket for call in runnable}

    in_turn = _first_in_turn(database, [call for call in chosen if call.turn], sockets)
    return sorted([call for call in chosen if not call.turn] + in_turn)


def _first_in_turn(
    database: Database, oldest: Sequence[_Waiting], sockets: Mapping[Partition, Collection[str]]
) -> list[_Waiting]:
    """Replace each of these calls by the next in turn that has the same partition and priority."""
    places = Counter((call.limit_name, call.limit_partition, call.priority) for call in oldest)
    looks: dict[int, list[Row]] = {}
    for (name, value, rank), number in places.items():
        turns = place_turns(value)
        looks.setdefault(number, []).extend(
            (name, value, socket, rank, turns.start, turns.stop) for socket in sockets[name, value]
        )

    # The oldest calls stay candidates: a turn is out of range if the partition has been replaced.
    candidates = set(oldest)
    for number, rows in looks.items():
        query = f"{_FIRST_FOR_PLACE} LIMIT {number}"
        candidates.update(map(_Waiting._make, look_up(database, query, rows)))

    chosen = []
    for call in sorted(candidates, key=_BY_TURN):
        if places[key := (call.limit_name, call.limit_partition, call.priority)]:
            places[key] -= 1
            chosen.append(call)
    return chosen


def next_place_turns(database: Database, lines: Sequence[PlaceLine]) -> list[int]:
    """Return a turn for each call that begins to wait for a place, given the line of each.

    A call follows the last one of its line. The first call of a line follows the present round of
    its socket, or else that of the other sockets which share the limit. If the call joined that
    round, a stream of new lines would keep the round from ending.
    """
    ranks = {(name, value, rank) for name, value, _, rank, _ in lines}
    waiting = _first_waiting(database, list({(name, value) for name, value, _ in ranks}), 1)
    # The first turn of a range belongs to no round.
    ranges = {value: place_turns(value)[1:] for _, value, _ in ranks}
    looks = [
        (name, value, call.socket, rank, ranges[value].start, ranges[value].stop)
        for name, value, rank in ranks
        for call in waiting.get((name, value), ())
    ]
    rounds: dict[tuple[str, str, int], dict[str, int]] = {}
    for _, name, value, socket, rank, _, turn in look_up(
        database, f"{_FIRST_FOR_PLACE} LIMIT 1", looks
    ):
        rounds.setdefault((name, value, rank), {})[socket] = turn

    last_looks = [
        (name, value, socket, rank, ranges[value].start, ranges[value].stop, fair)
        for name, value, socket, rank, fair in set(lines)
        if (name, value, rank) in rounds
    ]
    last_turns = {row[1:-1]: row[-1] for row in look_up(database, _LAST_FOR_PLACE, last_looks)}

    turns = []
    for line in lines:
        name, value, socket, rank, _ = line
        present = rounds.get((name, value, rank), {socket: ranges[value].start})
        entry = (present.get(socket) or min(present.values())) + 1
        last_turns[line] = max(last_turns.get(line, 0) + TURN, entry)
        turns.append(last_turns[line])
    return turns


def _pass_over(database: Database, calls: Sequence[_Waiting]) -> None:
    """Make the first of these calls in each partition and socket due at the time 0."""
    first: dict[tuple[str, str, str], int] = {}
    for call in calls:
        first.setdefault((call.limit_name, call.limit_partition, call.socket), call.seq)
    if first:
        is_new = f"{seq_in(database, first.values())} AND COALESCE(due_at, 1) <> 0"
        database.execute(f"UPDATE held_call SET due_at = 0 WHERE {is_new}")


def wake_partitions(database: Database, partitions: Sequence[Partition]) -> None:
    """Let the workers of the calls that wait in these partitions look for free places."""
    waiting = _first_waiting(database, partitions, 1)
    _pass_over(database, [call for calls in waiting.values() for call in calls])


def fill_places(database: Database, limits: Limits, active: Collection[str], now: int) -> None:
    """Give the free places of these partitions to their first waiting calls.

    `active` are the sockets of the worker.
    """
    places = read_places(database, limits, now)
    free = _free(limits, places, now)
    _give_places(database, _next_calls(database, free, active), places)


def return_places(database: Database, limits: Limits, retries: Sequence[int], now: int) -> None:
    """Give places to the retries that have kept them until now, as far as their limits allow.

    Older calls may wait in a partition, after their debounce or a pause of their socket.
    """
    if not retries:
        return

    fields = columns(HeldCallRow, _Waiting._fields)
    rows = select(database, fields, among(database, HeldCallRow.seq, retries))
    places = read_places(database, limits, now)
    free = Counter(_free(limits, places, now))

    chosen = []
    left = []
    for call in sorted(map(_Waiting._make, rows), key=_BY_RANK):
        partition = call.limit_name, call.limit_partition
        if free[partition] > 0:
            free[partition] -= 1
            chosen.append(call)
        else:
            left.append((call.seq, call.limit_partition))

    _give_places(database, chosen, places)
    _put_first(database, left)


def _give_places(
    database: Database, calls: Sequence[_Waiting], places: Mapping[Partition, Places]
) -> None:
    lines = [(call.socket, call.priority, call.fair_partition) for call in calls]
    # The time of the next start must outlast the call that ended.
    values = [
        (call.seq, turn, places[call.limit_name, call.limit_partition].next_start)
        for call, turn in zip(calls, next_turns(database, lines), strict=True)
    ]
    make_ready(database, values)


def make_ready(database: Database, values: Sequence[tuple[int, int, int]]) -> None:
    """Let calls wait for an executor; `values` are their columns `seq`, `turn` and `next_start`."""
    ready = "reason = 'fair', partition = fair_partition, due_at = NULL"
    set_numbers(database, f"{ready}, turn = new.column2, next_start = new.column3", values)


def next_turns(database: Database, lines: Sequence[Line]) -> list[int]:
    """Return a turn for each new call, given the line of each.

    A call follows the last one of its line, but does not precede the turns that are being served.
    """
    last_rows = look_up(database, _LAST_TURN, list(dict.fromkeys(lines)))
    last_turns = {(socket, rank, value): turn for socket, rank, value, turn in last_rows}
    present = look_up(database, _PRESENT_TURNS, list({(socket, rank) for socket, rank, _ in lines}))
    entry_turns = {
        (socket, rank): entry_turn(max(last_running, last_ended), first_ready)
        for socket, rank, last_running, last_ended, first_ready in present
    }
    turns = []
    for line in lines:
        socket, rank, _ = line
        turn = max(last_turns.get(line, -TURN) + TURN, entry_turns[socket, rank])
        last_turns[line] = turn
        turns.append(turn)
    return turns


def set_numbers(database: Database, assignments: str, rows: Sequence[tuple[int, ...]]) -> None:
    """Update the rows whose `seq` is the first number; the others are `new.column2` and so on."""
    for chunk in chunks(rows):
        values = ", ".join(map(repr, chunk))
        # The list of keys keeps Postgres from reading the whole table.
        database.execute(
            f"UPDATE held_call SET {assignments} FROM (VALUES {values}) AS new"
            f" WHERE seq = new.column1 AND {seq_in(database, (row[0] for row in chunk))}"
        )


def commit_places(database: Database, outcomes: Sequence[Finished], won: Collection[str]) -> None:
    """Free the places of calls with their commit, unless a retry or a composition keeps them."""
    places = [outcome.place for outcome in outcomes if outcome.place]
    lock_held(database, {place.socket for place in places})
    launches = []
    for outcome in outcomes:
        if outcome.place is None or outcome.call.id not in won:
            continue
        if outcome.retry:
            _keep_for_retry(database, outcome.place, outcome.retry)
        elif outcome.launch and outcome.launch.canvas.keeps_place:
            launches.append((outcome.place, outcome.launch.canvas))
    keep_places(database, launches)
    end_places(database, places)


def _keep_for_retry(database: Database, place: LimitPlace, retry: Outgoing) -> None:
    """Turn a running row into that of its retry, which keeps the place until it is due."""
    row = HeldCallRow
    message = retry.message
    is_running_row = [row.seq == place.seq, row.lease == place.lease, row.reason == RUNNING]
    is_held = count(
        database, row, row.call_id == message.id, row.attempt == message.attempt, IS_OPEN
    )
    if is_held or not (next_starts := select(database, [row.next_start], *is_running_row)):
        put(database, [(message.id, retry.as_repeat())])  # another worker has taken the place
        return

    due_at = max(micros(server_time(database) + timedelta(seconds=retry.delay)), next_starts[0][0])
    update(
        database,
        row,
        is_running_row,
        reason=HoldReason.RETRY,
        partition=row.limit_partition,
        due_at=due_at,
        attempt=message.attempt,
        message=message,
        lease="",
        starts=0,
    )


def _pass_on_single_places(database: Database, where: str, lease: str) -> None:
    """Delete running rows, and give each partition that has no other call a successor."""
    read = f"SELECT socket, limit_name, limit_partition FROM held_call {where}"
    if not (rows := database.execute(read, [lease]).fetchall()):
        return
    ending = Counter((name, value) for _, name, value in rows)
    places = read_places(database, dict.fromkeys(ending), 0)
    free = {key: 1 for key, number in ending.items() if places[key].taken == number}
    active = {socket for socket, _, _ in rows}
    # Before the rows are deleted: they have the last turns of their partitions.
    _give_places(database, _next_calls(database, free, active), places)
    database.execute(f"DELETE FROM held_call {where}", [lease])


def end_places(database: Database, places: Sequence[LimitPlace]) -> None:
    """End the rows of running calls, unless their leases have passed to other workers.

    A row remains as `ENDED` if a call waits for its place, or if it has the next start of its
    partition: the next `take` knows the present limit. A single place is passed on at once, since
    no limit allows fewer calls.
    """
    groups: dict[tuple[str, bool], list[int]] = {}
    for place in places:
        groups.setdefault((place.lease, place.is_single), []).append(place.seq)
    for (lease, is_single), rows in groups.items():
        in_group = seq_in(database, rows)
        where = f"WHERE {in_group} AND reason = 'running' AND lease = {database.driver.parameter}"
        database.execute(f"DELETE FROM held_call {where} AND next_start = 0 AND {IS_LAST}", [lease])
        if is_single:
            _pass_on_single_places(database, f"{where} AND next_start = 0", lease)
        ended = "reason = 'ended', due_at = 0, message = NULL"
        database.execute(f"UPDATE held_call SET {ended} {where}", [lease])
