"""Writes and reads the keys by which workers drop messages; `cancels.py` lists their forms."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from flowctl.model.calls.cancellation_keys import keys_of
from flowctl.model.calls.messages import Message
from flowctl.model.ids import alone, canvas_of_key, in_network
from flowctl.state.db.bulk_sql import insert_new, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import select
from flowctl.state.db.tables import NetworkRow

_DROPPED = "SELECT id, at FROM dropped WHERE id = {0}"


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


def dropped_times(
    database: Database, keys: Sequence[str], network: str = ""
) -> list[tuple[str, int]]:
    """Return those of these keys that exist in a network, or in any, with their microseconds."""
    stored = stored_keys(database, keys, network)
    rows = look_up(database, _DROPPED, [(key,) for key in stored])
    return [(stored[key], at) for key, at in rows]


def stored_keys(database: Database, keys: Sequence[str], network: str = "") -> dict[str, str]:
    """Return keys by the forms in which they are stored for a network, or for any readable one."""
    networks = [network] if network else [name for (name,) in select(database, [NetworkRow.name])]
    prefixed = {in_network(name, key): key for key in keys for name in networks}
    return prefixed | {key: key for key in keys}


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
        # Commands of 0.6.0 cancel a canvas by its plain ID.
        canvases = sorted({canvas_of_key(name) or name for name in groups})
        yield CancelledNames(network, frozenset(names), calls, runs, canvases)
