"""The last start of each slow `rate`; `agentd/worker/intake/slow_rates.py` explains its use.

A row has the last start and not the next one, so that a changed rate applies at once.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any

from flowctl.model.calls.rate_starts import HORIZON, RateRequest, Reservation
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Repository, writing
from flowctl.state.db.rows import count, exactly, select, server_time, update
from flowctl.state.db.tables import NetworkRow
from flowctl.state.db.traffic_tables import RateStartRow

_CLOCK_CHANGE = timedelta(seconds=10)
"""A start so far in the future shows that the clock was set back."""


class RateStarts(Repository):
    """A row is added by the first call of a socket or processor with a slow rate."""

    @writing
    def reserve(self, requests: Sequence[RateRequest]) -> Reservation:
        """Reserve the first start that all these rates allow, unless it is beyond the `HORIZON`."""
        network = requests[0].network
        if not count(self.database, NetworkRow, NetworkRow.name == network):
            # It was renamed or deleted, and the worker is about to follow.
            return Reservation((2 * HORIZON,) * len(requests))

        last_starts = [self._lock(request) for request in requests]
        now = server_time(self.database)
        waits = tuple(
            _seconds_until_free(request, last, now)
            for request, last in zip(requests, last_starts, strict=True)
        )
        if (wait := max(waits)) > HORIZON:
            return Reservation(waits)

        start = now + timedelta(seconds=wait)
        for request in requests:
            update(self.database, RateStartRow, _is_row_of(request), at=start)
        return Reservation((wait,) * len(requests), start)

    def _lock(self, request: RateRequest) -> datetime:
        """Return the last start, which no other worker can change until the transaction ends."""
        database = self.database
        row = request.network, request.owner, request.agent, 0
        insert_new(database, "rate_start", ("network", "owner", "agent", "at"), [row])

        rows = select(database, [RateStartRow.at], *_is_row_of(request), locked=True)
        last: datetime = rows[0][0]
        return last


def _is_row_of(request: RateRequest) -> list[Any]:
    return exactly(RateStartRow, network=request.network, owner=request.owner, agent=request.agent)


def _seconds_until_free(request: RateRequest, last: datetime, now: datetime) -> float:
    if last == request.unused:
        return max(0.0, (last - now).total_seconds())
    if last > now + _CLOCK_CHANGE:
        return 0.0
    return max(0.0, (last - now).total_seconds() + request.interval)
