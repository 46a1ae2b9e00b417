"""Ends and reopens the records of calls for which no message moves, such as values in joins."""

from collections.abc import Sequence
from typing import Any

from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.state.db.database import Database
from flowctl.state.db.rows import update
from flowctl.state.db.traffic_tables import CallRow


def record_cancelled(
    database: Database, where: Sequence[Any], failure: Failure, **columns: Any
) -> int:
    """Record that calls end now without running; return their number."""
    return update(
        database,
        CallRow,
        where,
        status=CallStatus.CANCELLED,
        finished_at=database.clock.now(),
        failure=failure,
        error=f"{failure.type}: {failure.message}",
        **columns,
    )


def record_reopened(
    database: Database, where: Sequence[Any], status: CallStatus, **columns: Any
) -> int:
    """Record that calls which had ended wait again; return their number."""
    return update(
        database, CallRow, where, status=status, finished_at=None, failure=None, error="", **columns
    )
