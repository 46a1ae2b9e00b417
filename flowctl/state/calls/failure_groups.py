"""Counts all failed calls by socket and exception."""

from peewee import SQL, fn

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.ids import CallId
from flowctl.state.calls.call_conditions import conditions_of
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.traffic_tables import CallRow

_SAME_LENGTH = 10**18
_NEWEST = (
    f"MAX(CAST(at + {_SAME_LENGTH} AS TEXT) || CAST(seq + {_SAME_LENGTH} AS TEXT) || ' ' || id)"
)
"""A text that sorts as listings do, and ends with the ID of the call."""


class FailureGroups(Repository):
    """Failures by socket and exception."""

    @reading
    def count(self, call_filter: CallFilter) -> dict[CallId, tuple[int, int]]:
        """Return the numbers of calls and of distinct messages of each group, by its newest call.

        The newest is first.
        """
        position = "STRPOS" if self.database.driver.has_procedures else "INSTR"
        exception = SQL(f"substr(error, 1, {position}(error, ':'))")
        query = CallRow.select(SQL(_NEWEST), fn.COUNT(SQL("*")), fn.COUNT(SQL("DISTINCT error")))
        query = query.where(*conditions_of(self.database, call_filter))
        rows = self.database.rows(query.group_by(CallRow.network, CallRow.socket, exception))
        return {
            CallId(text.partition(" ")[2]): (calls, messages)
            for text, calls, messages in sorted(rows, reverse=True)
        }
