"""Which socket sends to which, as the leading scheduler has learned it from the calls.

A pair is one counter, named after the IDs of its sockets, which a renaming keeps and which reveal
nothing to the readers of other networks. So reading them takes the same time with any number of
calls.
"""

from collections.abc import Collection, Mapping

from peewee import fn

from flowctl.state.db.bulk_sql import delete_keys, insert_rows, look_up
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.tables import CounterRow

Pair = tuple[str, str]
"""The IDs of the socket that sends and of the one that receives."""
_PREFIXES = {False: "sends/", True: "catch/"}
"""By whether the receiver is the task of a `catch`."""
_REPLACE = "ON CONFLICT (name) DO UPDATE SET value = excluded.value"
# Patterns of canvases and values of joins are parents too, but no function runs for them.
_SENDER = (
    "SELECT id, network, socket FROM call"
    " WHERE id = {0} AND worker <> '' AND started_at IS NOT NULL"
)


class LearnedSends(Repository):
    """The pairs of sockets, with the time of their latest send."""

    @reading
    def read(self, *, is_catch: bool = False) -> dict[Pair, int]:
        """Return the pairs of all networks, with their times in seconds since 1970."""
        prefix = _PREFIXES[is_catch]
        is_pair = fn.SUBSTR(CounterRow.name, 1, len(prefix)) == prefix
        query = CounterRow.select(CounterRow.name, CounterRow.value).where(is_pair)
        rows = ((name.split("/"), at) for name, at in self.database.rows(query))
        return {(source, target): at for (_, source, target), at in rows}

    @reading
    def senders(self, ids: Collection[str]) -> dict[str, tuple[str, str]]:
        """Return the network and the socket of those of these calls whose function has run."""
        rows = look_up(self.database, _SENDER, [(call_id,) for call_id in ids])
        return {call_id: (network, socket) for call_id, network, socket in rows}

    @writing
    def record(
        self, seen: Mapping[Pair, int], forgotten: Collection[Pair], *, is_catch: bool = False
    ) -> None:
        """Store the times of some pairs, and delete others."""
        prefix = _PREFIXES[is_catch]
        rows = sorted((prefix + "/".join(pair), at) for pair, at in seen.items())
        insert_rows(self.database, "counter", ("name", "value"), rows, _REPLACE)
        delete_keys(
            self.database, "counter", "name", [prefix + "/".join(pair) for pair in forgotten]
        )
