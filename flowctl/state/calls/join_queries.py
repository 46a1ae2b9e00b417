"""Queries for values that wait in joins."""

from __future__ import annotations

from typing import Any

from peewee import SQL, fn

from flowctl.model.calls.joining import Gathering, Slot, WaitingValues
from flowctl.state.db.database import Repository, reading, snapshot
from flowctl.state.db.rows import exactly, load
from flowctl.state.db.traffic_tables import CallRow, GatheringRow, SlotRow


class JoinQueries(Repository):
    """Waiting values, for users."""

    @reading
    def piles(self, network: str = "", socket: str = "", limit: int = 1000) -> list[WaitingValues]:
        """Return the number of waiting values for each argument of each join, oldest join first.

        `socket` is `network.processor.socket`. Values of gathers are omitted: see `gatherings`.
        """
        since = fn.MIN(CallRow.at)
        query = (
            SlotRow.select(SlotRow.socket, SlotRow.key, SlotRow.argument, fn.COUNT("*"), since)
            .join(CallRow, on=(CallRow.id == SlotRow.call_id))
            .where(*_inside(SlotRow, network, socket), _no_gather())
            .group_by(SlotRow.socket, SlotRow.key, SlotRow.argument)
            .order_by(since)
        )
        return [
            WaitingValues(socket=place, key=key, argument=argument, count=count, oldest_at=oldest)
            for place, key, argument, count, oldest in self.database.rows(query.limit(limit))
        ]

    @snapshot
    def gatherings(self, network: str = "", socket: str = "", limit: int = 200) -> list[Gathering]:
        """Return the progress of each waiting gather."""
        query = GatheringRow.select(GatheringRow.socket, GatheringRow.key, GatheringRow.arrived)
        rows = self.database.rows(query.where(*_inside(GatheringRow, network, socket)).limit(limit))
        return [found for row in rows if (found := self._gathering(*row)) is not None]

    def _gathering(self, socket: str, key: str, arrived: int) -> Gathering | None:
        query = SlotRow.select(SlotRow.message, CallRow.at)
        query = query.join(CallRow, on=(CallRow.id == SlotRow.call_id))
        query = query.where(SlotRow.socket == socket, SlotRow.key == key)
        rows = self.database.rows(query.order_by(SlotRow.seq).limit(1))
        if not rows:
            return None
        message, at = rows[0]
        total = [gather.total for gather in message.gathers if key.endswith(f":{gather.call_id}")]
        return Gathering(
            socket=socket, key=key, arrived=arrived, total=max([arrived, *total]), oldest_at=at
        )

    @reading
    def held(self, socket: str, key: str, limit: int = 50) -> list[Slot]:
        """Return the waiting values of one join, oldest first."""
        where, order = exactly(SlotRow, socket=socket, key=key), (SlotRow.seq,)
        return load(self.database, Slot, SlotRow, *where, order=order, limit=limit)


def _inside(table: Any, network: str, socket: str) -> list[Any]:
    """Return the condition that a row belongs to this network or socket (`.` is followed by `/`)."""
    if socket:
        return [table.socket == socket]
    if network:
        return [table.socket >= f"{network}.", table.socket < f"{network}/"]
    return [SQL("1 = 1")]


def _no_gather() -> Any:
    same = (GatheringRow.socket == SlotRow.socket) & (GatheringRow.key == SlotRow.key)
    return ~fn.EXISTS(GatheringRow.select(SQL("1")).where(same))
