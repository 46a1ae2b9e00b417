"""Finds the failures that get no dead letter, by their types."""

from typing import Any

from peewee import SQL, fn

from flowctl.model.calls.failed_tickets import MISSING_VALUE_OF_CALL
from flowctl.model.calls.messages import INCOMPLETE, PURGED, REMOVED
from flowctl.model.ids import CallId
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow

_OF_CANVASES = ("TooLarge", "segment", REMOVED, PURGED)
"""A canvas cannot use a value, or the message of its step has reached no worker."""
FINAL_MARK = " (final)"
"""Ends the `error` of a composition that has failed itself, with a failure of any type."""
_IS_FINAL = f"substr(error, length(error) - {len(FINAL_MARK) - 1}) = '{FINAL_MARK}'"
_HAS_TYPE = " OR ".join(
    f"substr(error, 1, {len(type_) + 1}) = '{type_}:'"
    for type_ in ("record", INCOMPLETE, *_OF_CANVASES)
)
_MAY_BE_SILENT = f"status = 'failed' AND ({_HAS_TYPE} OR {_IS_FINAL})"
"""The condition of the index `call_silent`; SQLite needs queries to repeat it."""


class SilentFailures(Repository):
    """Failed calls without a dead letter."""

    @reading
    def newest(self, network: str, limit: int) -> list[CallId]:
        """Return the newest ones of a network, or of all.

        A canvas of a recipe is also returned if a step has failed with one of these types. A gather
        that lacks the value of a call is left out: that call was cancelled, or has a dead letter.
        """
        order = (CallRow.finished_at.desc(),)
        # The scheduler asks every few seconds, and the full query is slow to generate.
        if not select(self.database, [CallRow.id], SQL(_MAY_BE_SILENT), order=order, limit=1):
            return []

        is_canvas = fn.EXISTS(CanvasRow.select(SQL("1")).where(CanvasRow.id == CallRow.id))
        is_incomplete = _begins(f"{INCOMPLETE}:")
        lacks_call = _begins(f"{INCOMPLETE}: {MISSING_VALUE_OF_CALL}")
        is_silent = _begins("record:") | (is_incomplete & ~lacks_call)
        is_silent |= SQL(_IS_FINAL) & is_canvas
        for failure_type in _OF_CANVASES:
            is_silent |= _begins(f"{failure_type}:") & is_canvas

        where = [SQL(_MAY_BE_SILENT), is_silent]
        if network:  # by its index, SQLite would read all calls of the network
            where.append(CallRow.network.concat("") == network)
        rows = select(self.database, [CallRow.id], *where, order=order, limit=limit)
        return [id_ for (id_,) in rows]


def _begins(text: str) -> Any:
    return fn.substr(CallRow.error, 1, len(text)) == text
