"""Finds the failures that get no dead letter, by their types."""

from peewee import SQL

from flowctl.model.ids import CallId
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.db.unsettled_calls import MAY_BE_SILENT, is_repeated, is_silent


class SilentFailures(Repository):
    """Failed calls without a dead letter."""

    @reading
    def newest(self, network: str, limit: int) -> list[CallId]:
        """Return the newest ones of a network, or of all, whose work no other call does."""
        order = (CallRow.finished_at.desc(),)
        # The scheduler asks every few seconds, and the full query is slow to generate.
        if not select(self.database, [CallRow.id], SQL(MAY_BE_SILENT), order=order, limit=1):
            return []

        where = [*is_silent(), ~is_repeated()]
        if network:  # by its index, SQLite would read all calls of the network
            where.append(CallRow.network.concat("") == network)
        rows = select(self.database, [CallRow.id], *where, order=order, limit=limit)
        return [id_ for (id_,) in rows]
