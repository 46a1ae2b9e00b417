"""The table `dropped`: the keys by which workers drop messages. `cancels.py` lists their forms.

A row does not say that a call is cancelled. The run of a handler is cancelled, and the handler
still runs; a key stays although it came too late for its call. So only `find_cancelled` interprets
rows, by the rule of the workers (`model/calls/cancellation_keys.py`). Whoever follows all new keys,
as workers and the scheduler do, applies that rule to messages.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from flowctl.model.calls.cancellation_keys import Cancellable, Recipient, keys_around, keys_of
from flowctl.model.calls.messages import Message
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.tag_requests import RULE_PREFIX, TagRule
from flowctl.model.cluster.access import Role
from flowctl.model.ids import alone, canvas_of_key, in_network, is_mark, not_spared, spared
from flowctl.state.calls.worker_reports import WorkerReports
from flowctl.state.db.bulk_sql import Row, delete_keys, insert_new, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import delete, select
from flowctl.state.db.tables import NetworkRow
from flowctl.state.db.traffic_tables import FAILS_WITH_STEP, DroppedRow
lazy from flowctl.state.accounts.accounts import Accounts

_DROPPED = "SELECT id, seq, at FROM dropped WHERE id = {0}"
_ALL_DROPPED = "SELECT id, seq, at FROM dropped LIMIT {0}"
_MANY_KEYS = 5_000
_RECORD = "SELECT id, network, socket, run_id, canvas, parent FROM call WHERE id = {0}"
_QUEUED = "SELECT call_id, cleans_up FROM queued_call WHERE run_id = {0} AND call_id = {1}"
_HAS_RETURNED = f"""SELECT id FROM call WHERE id = {{0}} AND (status || '' = 'finished'
OR status || '' = 'waiting' AND started_at IS NOT NULL OR {FAILS_WITH_STEP})"""
"""Finds a call whose function has returned a result or a composition."""
_IS_IN_JOIN = "SELECT call_id FROM slot WHERE call_id = {0} LIMIT 1"


def drop(database: Database, keys: Sequence[str]) -> None:
    """Let workers drop the messages of calls, canvases and runs. Increment the revision first.

    Nothing may be on record that assigns them to a network. So an account that is limited to
    networks writes a key for each of these, which applies to no other.
    """
    networks = Accounts(database).limited_networks()
    written = [in_network(network, key) for key in keys for network in networks] or keys
    now = micros(database.clock.now())
    insert_new(database, "dropped", ("id", "at"), [(key, now) for key in written])


def keys_to_cancel(database: Database, call_id: str, *, interrupts: bool) -> list[str]:
    """Return the keys that cancel a call; a cancellation that interrupts it prevails."""
    present = {row.key for row in _find_keys(database, [alone(call_id), spared(call_id)])}
    if interrupts and spared(call_id) in present:
        return [alone(call_id), not_spared(call_id)]
    if interrupts or present:
        return [alone(call_id)]
    return [spared(call_id), alone(call_id)]


# Whether a call will still run


class Cancellation(NamedTuple):
    """Why a call starts no further attempt."""

    at: datetime
    """The time of the first cancellation that covers it."""
    is_alone: bool
    """Only the call itself is cancelled, and not its run or a part around it."""


class _Key(NamedTuple):
    """A row of the table."""

    key: str
    """Without the prefix of its network."""
    position: int
    at: int


def find_cancelled(
    database: Database, calls: Iterable[Cancellable], *, confirmed: bool = False
) -> dict[str, Cancellation]:
    """Return the calls that workers drop instead of starting or retrying them, by their IDs.

    With `confirmed`, a cancellation counts only if each worker that can receive the call knows it.
    Only then may a call without an outcome be reported as cancelled.
    """
    complete = _with_records(database, list(calls))
    keys = _keys_naming(database, complete)
    if not keys:
        return {}

    named = [call for call in complete if call.id in keys]
    is_caller = _is_caller(database)  # such an account reads only records and keys
    void = _void_keys(database, named, keys, is_caller=is_caller)

    positions = {}
    if confirmed and not is_caller:
        positions = WorkerReports(database).confirmed_positions({call.recipient for call in named})

    cancelled = {}
    for call in named:
        rows = [row for row in keys[call.id] if (call.id, row.key) not in void]
        if positions:
            rows = [row for row in rows if row.position <= positions[call.recipient]]
        if rows:
            is_alone = all(row.key == alone(call.id) for row in rows)
            cancelled[call.id] = Cancellation(moment(min(row.at for row in rows)), is_alone)
    return cancelled


def find_cancelled_scopes(
    database: Database, calls: Iterable[Cancellable], *, confirmed: bool = False
) -> set[str]:
    """Return those of `find_cancelled` that are cancelled with their run or a part around them."""
    cancelled = find_cancelled(database, calls, confirmed=confirmed)
    return {id_ for id_, cancellation in cancelled.items() if not cancellation.is_alone}


def _with_records(database: Database, calls: Sequence[Cancellable]) -> list[Cancellable]:
    """Complete the calls of which only the ID is given."""
    looks = [(call.id,) for call in calls if not call.run_id]
    records = {
        id_: Cancellable(id_, Recipient(network, socket), run_id, canvas, parent=parent)
        for id_, network, socket, run_id, canvas, parent in look_up(database, _RECORD, looks)
    }
    complete = []
    for call in calls:
        known = call if call.run_id else records.get(call.id) or call._replace(run_id=call.id)
        is_placed = bool(call.recipient.network)
        complete.append(known._replace(recipient=call.recipient) if is_placed else known)
    return complete


def _keys_naming(database: Database, calls: Sequence[Cancellable]) -> dict[str, list[_Key]]:
    """Return the rows that name calls or their scopes, by the IDs of those calls that have any."""
    by_network = defaultdict[str, dict[str, list[str]]](dict)
    for call in calls:
        scopes = keys_around(call.run_id, call.canvas, cleans_up=bool(call.cleans_up))
        by_network[call.recipient.network][call.id] = [alone(call.id), *scopes]
    naming: dict[str, list[_Key]] = {}
    for network, keys in by_network.items():
        every = sorted({key for of_call in keys.values() for key in of_call})
        rows = defaultdict[str, list[_Key]](list)
        for row in _find_keys(database, every, network):
            rows[row.key].append(row)
        for id_, of_call in keys.items():
            if found := [row for key in of_call for row in rows.get(key, ())]:
                naming[id_] = found
    return naming


def _void_keys(
    database: Database,
    calls: Sequence[Cancellable],
    keys: dict[str, list[_Key]],
    *,
    is_caller: bool,
) -> set[tuple[str, str]]:
    """Return the pairs of a call without its message and a key that does not stop it."""
    recorded = [call for call in calls if call.cleans_up is None]
    present = {(call.id, row.key) for call in recorded for row in keys[call.id]}
    wished = [(call.id,) for call in recorded if (call.id, alone(call.id)) in present]
    too_late = look_up(database, _HAS_RETURNED, wished)
    if not is_caller:
        too_late += look_up(database, _IS_IN_JOIN, wished)
    of_runs = [call for call in recorded if (call.id, call.run_id) in present]
    exempt = find_cleaning_up(database, of_runs, is_caller=is_caller)
    return {(id_, alone(id_)) for (id_,) in too_late} | {
        (call.id, call.run_id) for call in of_runs if call.id in exempt
    }


def find_cleaning_up(
    database: Database, calls: Iterable[Cancellable], *, is_caller: bool = False
) -> set[str]:
    """Return the IDs of the recorded calls that are handlers, or follow from one.

    The nearest call decides that is a step or still queued: the call itself, or one before it.
    """
    flags: dict[str, bool] = {}
    parents: dict[str, str] = {}
    level = {call.id: call for call in calls}
    ids = list(level)

    while level:
        looks = [(call.run_id, id_) for id_, call in level.items() if id_ != call.run_id]
        flags |= {} if is_caller else dict(look_up(database, _QUEUED, looks))
        for id_, call in level.items():
            parents[id_] = call.parent
            if pointer := read_pointer(call.canvas):
                flags[id_] = pointer.cleans_up

        runs = {call.parent: call.run_id for id_, call in level.items() if id_ not in flags}
        unread = [Cancellable(id_) for id_ in runs if id_ and id_ not in parents]
        level = {
            call.id: call._replace(run_id=runs[call.id]) for call in _with_records(database, unread)
        }

    return {id_ for id_ in ids if _inherited(id_, parents, flags)}


def _inherited(call_id: str, parents: dict[str, str], flags: dict[str, bool]) -> bool:
    """Return the flag of a call or of its nearest ancestor, and store it for the calls between."""
    between = []
    while call_id in parents and call_id not in flags:
        between.append(call_id)
        flags[call_id] = False  # ends a cycle in the parents of foreign messages
        call_id = parents[call_id]
    flag = bool(flags.get(call_id))
    flags.update(dict.fromkeys(between, flag))
    return flag


def _is_caller(database: Database) -> bool:
    account = Accounts(database).current()
    return account is not None and account.role is Role.CALLER


def _find_keys(database: Database, keys: Sequence[str], network: str = "") -> list[_Key]:
    """Return those of these keys that apply to a network, or to any that the user may read."""
    if not keys:
        return []
    networks = [network] if network else [name for (name,) in select(database, [NetworkRow.name])]
    stored = {in_network(name, key): key for key in keys for name in networks}
    stored |= {key: key for key in keys}
    return [_Key(stored[key], position, at) for key, position, at in _rows_of(database, stored)]


def _rows_of(database: Database, keys: Collection[str]) -> list[Row]:
    """Return the rows of these keys; for a long listing, a small table is read whole."""
    if len(keys) >= _MANY_KEYS:
        most = len(keys) // 4
        rows = look_up(database, _ALL_DROPPED, [(most,)])
        if len(rows) < most:
            return [row for row in rows if row[0] in keys]
    return look_up(database, _DROPPED, [(key,) for key in keys])


def find_marks(database: Database, marks: Collection[str], network: str = "") -> set[str]:
    """Return the stored ones of these keys, which cancel nothing; see `is_mark`."""
    if not all(map(is_mark, marks)):
        raise ValueError("only `find_cancelled` reads the keys that cancel calls")
    return {row.key for row in _find_keys(database, sorted(marks), network)}


# The keys in their order


def last_position(database: Database) -> int:
    """Return the position of the newest key; 0 if there is none."""
    rows = select(database, [DroppedRow.seq], order=[DroppedRow.seq.desc()], limit=1)
    return rows[0][0] if rows else 0


def keys_after(database: Database, position: int) -> list[tuple[int, str]]:
    """Return the later keys with their positions, in that order."""
    fields = (DroppedRow.seq, DroppedRow.id)
    return select(database, fields, DroppedRow.seq > position, order=(DroppedRow.seq,))


def add_rules(database: Database, rules: Iterable[TagRule]) -> None:
    """Let workers drop the earlier messages with some tags. Increment the revision first."""
    insert_new(database, "dropped", ("id", "at"), [(rule.key(), micros(rule.at)) for rule in rules])


def rule_keys(database: Database) -> list[str]:
    """Return the keys of the rules of all networks."""
    rows = select(database, [DroppedRow.id], DroppedRow.id.contains(RULE_PREFIX))
    return [key for (key,) in rows]


def runs_before(database: Database, before: datetime) -> list[str]:
    """Return the runs that were cancelled earlier, in any network."""
    keys = (key for (key,) in select(database, [DroppedRow.id], DroppedRow.at < before))
    return sorted({run_id for names in cancelled_names(keys) for run_id in names.runs})


def forget_before(database: Database, before: datetime) -> int:
    """Delete older keys, and return their number."""
    return delete(database, DroppedRow, DroppedRow.at < before)


def forget_keys(database: Database, keys: Sequence[str]) -> None:
    """Delete keys, given with the prefixes of their networks."""
    delete_keys(database, "dropped", "id", keys)


class CancelledNames(NamedTuple):
    """What the keys of one network name."""

    network: str
    """Empty for the keys that apply to all."""
    keys: frozenset[str]
    calls: list[str]
    runs: list[str]
    canvases: list[str]
    """Those of which at least a part is closed."""

    def cover(self, message: Message) -> bool:
        """Return whether workers drop a message of one of these calls, runs or canvases."""
        return not self.keys.isdisjoint(keys_of(message))


def cancelled_names(keys: Iterable[str]) -> Iterator[CancelledNames]:
    """Group the keys of the table `dropped` by their networks."""
    by_network: defaultdict[str, list[str]] = defaultdict(list)
    for key in keys:
        network, _, name = key.rpartition(":")
        if not name.startswith(RULE_PREFIX):
            by_network[network].append(name)
    for network, names in by_network.items():
        calls = [name.removeprefix(alone("")) for name in names if name.startswith(alone(""))]
        groups = [name for name in names if name and not name.startswith(alone(""))]
        runs = [name for name in groups if not canvas_of_key(name)]
        # Commands of 0.6.0 cancelled a canvas by its plain ID.
        canvases = sorted({canvas_of_key(name) or name for name in groups})
        yield CancelledNames(network, frozenset(names), calls, runs, canvases)
