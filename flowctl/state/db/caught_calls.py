"""The SQL condition for failures that a composition has caught."""

from typing import Any

from peewee import SQL, fn

from flowctl.model.calls.pointers import CAUGHT_MARK, MARKS_AFTER_CAUGHT
from flowctl.state.db.traffic_tables import CallRow


def has_caught_failure(call: Any = CallRow) -> Any:
    """Return the condition that a call has failed and `Call.is_caught`; `call` may be an alias."""
    # The ID of the canvas may contain the mark, too.
    up_to_mark = fn.RTRIM(call.canvas, SQL(f"'{MARKS_AFTER_CAUGHT}'"))
    without_mark = fn.RTRIM(call.canvas, SQL(f"'{CAUGHT_MARK}{MARKS_AFTER_CAUGHT}'"))
    return (call.status == SQL("'failed'")) & (up_to_mark != without_mark)
