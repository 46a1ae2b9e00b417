"""The places and turns of partitions. All functions run in a transaction that has locked the held calls.

Nothing is counted in a column: the places in use are the rows that have one. Each query reads a few entries of an
index, however many calls are held.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain

from flowctl.model.networks.limits import PartitionLimit
from flowctl.planning.partitions import TURN, Places, entry_turn, free_places, latest_start
from flowctl.state.calls.held_calls import numbers
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.database import Database

Partition = tuple[str, str]
"""The columns `limit_name` and `limit_partition`."""
Limits = Mapping[Partition, PartitionLimit | None]
Line = tuple[str, int, str]
"""The columns `socket`, `priority` and `fair_partition`: calls that have their turns one after the other."""

_PLACES = (
    "SELECT {0}, {1}, COUNT(CASE reason WHEN 'fair' THEN 1 END), COUNT(NULLIF(reason, 'ended')),"
    " MAX(CASE WHEN next_start <= {2} THEN next_start ELSE 0 END) FROM held_call"
    " WHERE limit_name = {0} AND limit_partition = {1}"
    " AND reason IN ('fair', 'running', 'retry', 'ended') AND limit_name <> ''"
)
_NEXT = (
    "SELECT seq, limit_name, limit_partition, socket, priority, fair_partition FROM held_call"
    " WHERE reason = 'limit' AND limit_name = {0} AND limit_partition = {1}"
    " ORDER BY priority, seq"
)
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
    return {row[:2]: Places(row[2], row[3], row[4] or 0) for row in rows}


def unclaimed_places(database: Database, limits: Limits, now: int) -> dict[Partition, int]:
    """Return the free places of the partitions that have some; 0 where calls wait for them."""
    places = read_places(database, limits, now)
    free = {key: n for key in limits if (n := free_places(limits[key], places[key], now))}
    for row in look_up(database, f"{_NEXT} LIMIT 1", list(free)):
        free[row[1:3]] = 0
    return free


def fill_places(database: Database, limits: Limits, now: int) -> None:
    """Give the free places of these partitions to their first waiting calls."""
    places = read_places(database, limits, now)
    looks: dict[int, list[Partition]] = {}
    for key, limit in limits.items():
        looks.setdefault(free_places(limit, places[key], now), []).append(key)
    # For a limit that is a parameter, Postgres would plan to read a tenth of the rows.
    found = (look_up(database, f"{_NEXT} LIMIT {free}", looks[free]) for free in looks if free)
    rows = sorted(chain.from_iterable(found))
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
    for some in chunks(rows):
        values = ", ".join(map(repr, some))
        # The list of keys keeps Postgres from reading the whole table.
        database.execute(
            f"UPDATE held_call SET {assignments} FROM (VALUES {values}) AS new"
            f" WHERE seq = new.column1 AND seq IN ({numbers(row[0] for row in some)})"
        )
