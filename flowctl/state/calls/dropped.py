"""Writes and reads the keys by which workers drop messages; `cancels.py` lists their forms."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from flowctl.model.calls.cancellation_keys import keys_of
from flowctl.model.calls.messages import Message
from flowctl.model.ids import alone, canvas_of_key, in_network
from flowctl.state.calls.worker_reports import WorkerReports
from flowctl.state.db.bulk_sql import insert_new, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import select
from flowctl.state.db.tables import NetworkRow

_DROPPED = "SELECT id, seq, at FROM dropped WHERE id = {0}"


def drop(database: Database, keys: Sequence[str]) -> None:
    """Let workers drop the messages of calls, canvases and runs. Increment the revision first.

    Nothing may be on record that assigns them to a network. So an account that is limited to
    networks writes a key for each of these, which applies to no other.
    """
    from flowctl.state.accounts.accounts import Accounts  # only now: few workers need them

    networks = Accounts(database).limits()
    written = [in_network(network, key) for key in keys for network in networks] or keys
    now = micros(database.clock.now())
    insert_new(database, "dropped", ("id", "at"), [(key, now) for key in written])


class DroppedKey(NamedTuple):
    """A row of the table `dropped`."""

    key: str
    """Without the prefix of its network."""
    position: int
    at: int
    """In microseconds."""


def find_keys(database: Database, keys: Sequence[str], network: str = "") -> list[DroppedKey]:
    """Return those of these keys that apply to a network, or to any that the user may read."""
    networks = [network] if network else [name for (name,) in select(database, [NetworkRow.name])]
    stored = {in_network(name, key): key for key in keys for name in networks}
    stored |= {key: key for key in keys}
    rows = look_up(database, _DROPPED, [(key,) for key in stored])
    return [DroppedKey(stored[key], position, at) for key, position, at in rows]


def confirmed_keys(database: Database, keys: Sequence[str], network: str = "") -> set[str]:
    """Return those of `find_keys` that all workers know, so that none starts their calls."""
    rows = find_keys(database, keys, network)
    if not rows:
        return set()
    confirmed = WorkerReports(database).confirmed_position()
    return {row.key for row in rows if row.position <= confirmed}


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
        by_network[network].append(name)
    for network, names in by_network.items():
        calls = [name.removeprefix(alone("")) for name in names if name.startswith(alone(""))]
        groups = [name for name in names if name and not name.startswith(alone(""))]
        runs = [name for name in groups if not canvas_of_key(name)]
        # Commands of 0.6.0 cancelled a canvas by its plain ID.
        canvases = sorted({canvas_of_key(name) or name for name in groups})
        yield CancelledNames(network, frozenset(names), calls, runs, canvases)
