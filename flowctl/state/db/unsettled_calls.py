"""SQL conditions for failures that get no dead letter, and for those that were dealt with.

Each `call` is `CallRow`, or the alias of the innermost query.
"""

from typing import Any

from peewee import SQL, fn

from flowctl.model.calls.failed_tickets import MISSING_VALUE_OF_CALL
from flowctl.model.calls.messages import INCOMPLETE, PURGED, REMOVED
from flowctl.model.calls.pointers import KEEP_MARK
from flowctl.model.networks.flow import PlugKind
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.tables import NetworkRow, PlugRow
from flowctl.state.db.traffic_tables import IS_UNFINISHED, CallRow, SettlementRow

_OF_CANVASES = ("TooLarge", "segment", REMOVED, PURGED)
"""A canvas cannot use a value, or the message of its step has reached no worker."""
FINAL_MARK = " (final)"
"""Ends the `error` of a composition that has failed itself, with a failure of any type."""
IS_FINAL = f"substr(error, length(error) - {len(FINAL_MARK) - 1}) = '{FINAL_MARK}'"
_HAS_TYPE = " OR ".join(
    f"substr(error, 1, {len(type_) + 1}) = '{type_}:'"
    for type_ in ("record", INCOMPLETE, *_OF_CANVASES)
)
MAY_BE_SILENT = f"status = 'failed' AND ({_HAS_TYPE} OR {IS_FINAL})"
"""The condition of the index `call_silent`; SQLite needs queries to repeat it."""


def is_silent(call: Any = CallRow) -> list[Any]:
    """Return the conditions that a call has failed without a dead letter, by its type.

    A canvas of a recipe also meets them if a step has failed with one of these types. A gather
    that lacks the value of a call does not: that call was cancelled, or has a dead letter.
    """

    def begins(text: str) -> Any:
        return fn.substr(call.error, 1, len(text)) == text

    is_canvas = fn.EXISTS(CanvasRow.select(SQL("1")).where(CanvasRow.id == call.id))
    is_incomplete = begins(f"{INCOMPLETE}:") & ~begins(f"{INCOMPLETE}: {MISSING_VALUE_OF_CALL}")
    has_type = begins("record:") | is_incomplete | (SQL(IS_FINAL) & is_canvas)
    for failure_type in _OF_CANVASES:
        has_type |= begins(f"{failure_type}:") & is_canvas
    return [SQL(MAY_BE_SILENT), has_type]


def is_repeated(call: Any = CallRow) -> Any:
    """Return the condition that another call does the work of a call."""
    row = SettlementRow
    has_new_call = (row.successor != "") & (row.successor != row.call_id)
    return fn.EXISTS(row.select(SQL("1")).where(row.call_id == call.id, has_new_call))


def is_unsettled(call: Any) -> list[Any]:
    """Return the conditions that a silent failure still needs a person.

    It does not if it was repeated, if a composition omits it, or if an error plug has received it.
    In doubt, as after a renaming of its processor, the conditions are met.
    """
    has_network = fn.EXISTS(NetworkRow.select(SQL("1")).where(NetworkRow.name == call.network))

    # The failure of a step goes over the plugs of the outermost call around it.
    outer = CallRow.alias("outermost")
    is_outermost = outer.socket.contains(".") | (outer.id == outer.run_id), outer.canvas == ""
    is_around = outer.run_id == call.run_id, (outer.id == call.id) | (call.canvas != "")
    has_failed = SQL(IS_UNFINISHED), SQL("status = 'failed'")
    unhandled = outer.select(SQL("1")).where(
        *is_around, *has_failed, *is_outermost, ~has_error_plug(outer)
    )

    is_omitted = call.canvas.contains(KEEP_MARK)
    return [*is_silent(call), ~is_omitted, ~is_repeated(call), has_network, fn.EXISTS(unhandled)]


def has_error_plug(call: Any) -> Any:
    """Return the condition that the socket of a call has an error plug since before its end."""
    is_of_errors = PlugRow.spec.cast("text").contains(f'"kind":"{PlugKind.ERROR}"')
    is_own = PlugRow.network == call.network, PlugRow.source == call.socket
    plugs = PlugRow.select(SQL("1")).where(*is_own, PlugRow.created_at <= call.finished_at)
    return fn.EXISTS(plugs.where(is_of_errors))
