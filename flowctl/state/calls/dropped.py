"""Writes the keys by which workers drop messages; `cancels.py` lists their forms."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.model.ids import in_network
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros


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
