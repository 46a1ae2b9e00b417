"""Places and turns of partitions. All functions need a transaction that locked the held calls.

Nothing is counted in a column: the places in use are the rows that have one. Each query reads a few
entries of an index, however many calls are held.

The calls of a paused socket or processor have no places in a limit that it shares. They are *passed
over*: the first of each partition is due at the time 0, so their worker continues the partition
when it takes calls again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import timedelta
from operator import itemgetter

from flowctl.model.addresses import QueueName, network_of, processor_of, socket_of
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.held_calls import HoldReason, Place
from flowctl.model.calls.messages import Outgoing
from flowctl.model.networks.limits import PartitionLimit
from flowctl.model.states import Desired, ProcessorStatus
from flowctl.planning.partitions import TURN, Places, entry_turn, free_places, latest_start
from flowctl.state.calls.held_calls import IS_LAST, IS_OPEN, RUNNING, lock_held, seq_in
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import Row, chunks, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import count, select, server_time, update
from flowctl.state.db.tables import ProcessorRow, SocketRow
from flowctl.state.db.traffic_tables import HeldCallRow
from flowctl.state.networks.socket_pauses import IS_PAUSED

Partition = tuple[str, str]
"""The columns `limit_name` and `limit_partition`."""
Limits = Mapping[Partition, PartitionLimit | None]
Line = tuple[str, int, str]
"""The columns `socket`, `priority` and `fair_partition`: calls whose turns follow each other."""

_IN_PLACES = (
    "FROM held_call WHERE limit_name = {0} AND limit_partition = {1}"
    " AND reason IN ('fair', 'running', 'retry', 'ended') AND limit_name <> ''"
)
_PLACES = (
    "SELECT {0}, {1}, COUNT(CASE reason WHEN 'fair' THEN 1 END), COUNT(NULLIF(reason, 'ended')),"
    " MAX(CASE WHEN next_start <= {2} THEN next_start ELSE 0 END),"
    f" MAX(CASE reason WHEN 'fair' THEN priority END) {_IN_PLACES}"
)
# A row with a later `next_start` is all that remains of the rate of its partition.
_OVERTAKEN = (
    f"SELECT seq {_IN_PLACES} AND reason || '' = 'fair' AND priority > {{2}}"
    " AND starts = 0 AND attempt = 1 AND next_start <= {3}"
)
_NEXT = (
    "SELECT seq, limit_name, limit_partition, socket, priority, fair_partition FROM held_call"
    " WHERE reason = 'limit' AND limit_name = {0} AND limit_partition = {1} AND socket > {2}"
    " ORDER BY socket, priority, seq"
)
_IN_ORDER = itemgetter(3, 4, 0)
_BY_RANK = itemgetter(4, 0)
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
    " ORDER BY turn DESC LIMIT 1"
)
_TURN = (
    "COALESCE((SELECT turn FROM held_call WHERE socket = {{0}} AND reason = '{}'"
    " AND priority = {{1}} ORDER BY turn {} LIMIT 1), 0)"
)
_PRESENT_TURNS = "SELECT {0}, {1}, " + ", ".join(
    _TURN.format(*part) for part in (("running", "DESC"), ("ended", "DESC"), ("fair", "ASC"))
)


def read_places(database: Database, limits: Limits, now: int) -> dict[Partition, Places]:
    """Return the places that these partitions use."""
    rows = look_up(
        database, _PLACES, [(*key, latest_start(limit, now)) for key, limit in limits.items()]
    )
    return {row[:2]: Places(row[2], row[3], row[4] or 0, row[5] or 0) for row in rows}


def unclaimed_places(
    database: Database, limits: Limits, places: Mapping[Partition, Places], now: int
) -> dict[Partition, int]:
    """Return the free places of the partitions that have some; 0 where calls wait for them."""
    free = {key: n for key in limits if (n := free_places(limits[key], places[key], now))}
    for row in look_up(database, f"{_NEXT} LIMIT 1", [(*key, "") for key in free]):
        free[row[1:3]] = 0
    return free


def overtake(database: Database, ranks: Mapping[Partition, int], now: int) -> None:
    """Take the places of calls that have lower priorities than these, and have never started."""
    rows = look_up(database, _OVERTAKEN, [(*key, rank, now) for key, rank in ranks.items()])
    take_places(database, [row[0] for row in rows])


def take_places(database: Database, rows: Sequence[int]) -> None:
    """Let calls that wait for an executor wait for a place again.

    Their partitions must be filled afterwards.
    """
    waits = "reason = 'limit', partition = limit_partition, due_at = NULL, turn = 0, next_start = 0"
    for chunk in chunks(rows):
        database.execute(f"UPDATE held_call SET {waits} WHERE {seq_in(database, chunk)}")


def paused_sockets(database: Database, names: Collection[str]) -> set[str]:
    """Return the sockets with one of these limits that are paused, or whose processor is.

    A processor counts as paused whenever it takes no calls.
    """
    if not names:
        return set()
    owner = ProcessorRow
    networks = sorted({network_of(QueueName(name)) for name in names})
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


def _first_calls(database: Database, looks: Sequence[Row], most: int) -> dict[Partition, list[Row]]:
    """Return the first rows of `_NEXT` of each socket that has calls in these partitions."""
    first_calls: dict[Partition, list[Row]] = {}
    while looks:
        sockets: dict[Partition, str] = {}
        # For a limit that is a parameter, Postgres would plan to read a tenth of the rows.
        for row in sorted(look_up(database, f"{_NEXT} LIMIT {most}", looks), key=_IN_ORDER):
            if sockets.setdefault(key := row[1:3], row[3]) == row[3]:
                first_calls.setdefault(key, []).append(row)
        looks = [(*key, socket) for key, socket in sockets.items() if socket != key[0]]
    return first_calls


def _next_calls(
    database: Database, free: Mapping[Partition, int], active: Collection[str]
) -> list[Row]:
    """Return the calls that get these free places, and pass over those of paused sockets."""
    looks: dict[int, list[Row]] = {}
    for key, most in free.items():
        looks.setdefault(most, []).append((*key, ""))
    candidates: dict[Partition, list[Row]] = {}
    for most in filter(None, looks):
        candidates |= _first_calls(database, looks[most], most)
    others = [row for rows in candidates.values() for row in rows if row[3] not in active]
    paused = paused_sockets(database, {row[1] for row in others}).difference(active)
    if passed := {row[1:4]: row[0] for row in others[::-1] if row[3] in paused}:
        is_new = f"{seq_in(database, passed.values())} AND COALESCE(due_at, 1) <> 0"
        database.execute(f"UPDATE held_call SET due_at = 0 WHERE {is_new}")
    return sorted(
        row
        for key, rows in candidates.items()
        for row in sorted((row for row in rows if row[3] not in paused), key=_BY_RANK)[: free[key]]
    )


def fill_places(database: Database, limits: Limits, active: Collection[str], now: int) -> None:
    """Give the free places of these partitions to their first waiting calls.

    `active` are the sockets of the worker.
    """
    places = read_places(database, limits, now)
    free = {key: free_places(limit, places[key], now) for key, limit in limits.items()}
    _give_places(database, _next_calls(database, free, active), places)


def _give_places(
    database: Database, rows: Sequence[Row], places: Mapping[Partition, Places]
) -> None:
    turns = next_turns(database, [row[3:] for row in rows])
    # The time of the next start must outlast the call that ended.
    values = [
        (row[0], turn, places[row[1:3]].next_start) for row, turn in zip(rows, turns, strict=True)
    ]
    make_ready(database, values)


def make_ready(database: Database, values: Sequence[tuple[int, int, int]]) -> None:
    """Let calls wait for an executor; `values` are their columns `seq`, `turn` and `next_start`."""
    ready = "reason = 'fair', partition = fair_partition, due_at = NULL"
    set_numbers(database, f"{ready}, turn = new.column2, next_start = new.column3", values)


def next_turns(database: Database, lines: Sequence[Line]) -> list[int]:
    """Return the turns of further calls, which are in these lines."""
    looks = list(dict.fromkeys(lines))
    last = {row[:3]: row[3] for row in look_up(database, _LAST_TURN, looks)}
    present = look_up(database, _PRESENT_TURNS, list({line[:2] for line in looks}))
    entries = {row[:2]: entry_turn(max(row[2:4]), row[4]) for row in present}
    turns = []
    for line in lines:
        last[line] = max(last.get(line, -TURN) + TURN, entries[line[:2]])
        turns.append(last[line])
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
    """Free the places of calls when their outcomes are committed, unless a retry keeps them."""
    places = [outcome.place for outcome in outcomes if outcome.place]
    lock_held(database, {place.socket for place in places})
    for outcome in outcomes:
        if outcome.place and outcome.retry and outcome.call.id in won:
            _keep_for_retry(database, outcome.place, outcome.retry)
    end_places(database, places)


def _keep_for_retry(database: Database, place: Place, retry: Outgoing) -> None:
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


def _pass_on(database: Database, where: str, lease: str) -> None:
    """Delete running rows, and give each partition that has no other call a successor."""
    read = f"SELECT socket, limit_name, limit_partition FROM held_call {where}"
    if not (rows := database.execute(read, [lease]).fetchall()):
        return
    ending = Counter(row[1:] for row in rows)
    places = read_places(database, dict.fromkeys(ending), 0)
    free = {key: 1 for key, number in ending.items() if places[key].taken == number}
    # First: the rows have the last turns of their partitions.
    _give_places(database, _next_calls(database, free, {row[0] for row in rows}), places)
    database.execute(f"DELETE FROM held_call {where}", [lease])


def end_places(database: Database, places: Sequence[Place]) -> None:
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
            _pass_on(database, f"{where} AND next_start = 0", lease)
        ended = "reason = 'ended', due_at = 0, message = NULL"
        database.execute(f"UPDATE held_call SET {ended} {where}", [lease])
