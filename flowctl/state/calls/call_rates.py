"""Queries for the throughput and the latest results of sockets, for graphs and monitoring."""

from collections.abc import Collection
from datetime import datetime, timedelta
from typing import Any

from peewee import SQL, Case, fn

from flowctl.model.calls.call_queries import InputRate
from flowctl.model.calls.values import JSON
from flowctl.model.states import CallStatus
from flowctl.state.calls.call_conditions import OWN_STATUS
from flowctl.state.calls.former_records import NOT_RELAY
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.traffic_tables import (
    IS_UNFINISHED,
    CallRow,
    ResultRow,
)

_MAY_COMPOSE = "(outputs > 0 AND duration > 0 AND (status = 'waiting' OR finished_at IS NOT NULL))"
_FUNCTION_END = "started_at + CAST(duration * 1000000 AS BIGINT)"
_RECEIVED_BEFORE = timedelta(minutes=1)
_SHORT_RESULT_BYTES = 1000

_SEARCHED_FOR_SHORT = 10
"""Calls that are examined for each short result that is requested."""


class CallRates(Repository):
    """Measurements from the records of recent calls."""

    @reading
    def start_of_newest(self, network: str, since: datetime, number: int) -> datetime | None:
        """Return the time since which a number of calls came; None if `pace` would read fewer."""
        return self._start_of_newest(
            number, CallRow.network == network, CallRow.at >= since - _RECEIVED_BEFORE
        )

    def _start_of_newest(self, number: int, *where: Any) -> datetime | None:
        newest = CallRow.select(CallRow.at).where(*where).order_by(CallRow.at.desc())
        return next((at for (at,) in self.database.rows(newest.limit(1).offset(number - 1))), None)

    @reading
    def pace(
        self,
        network: str,
        since: datetime,
        until: datetime | None = None,
        *,
        received_since: datetime | None = None,
        batched: Collection[str] = (),
    ) -> list[InputRate]:
        """Return the throughput of the sockets of a network since a time, or in a period.

        Calls received more than a minute before it, or before `received_since`, are not counted:
        their number is unbounded, and this is read every second.

        A call that has returned a composition counts when its function has ended. That time follows
        from its duration, which at the sockets `batched` is only its share of a batch.
        """
        may_compose = SQL(_MAY_COMPOSE) & CallRow.socket.not_in(sorted(batched))
        ended = Case(None, [(may_compose, SQL(_FUNCTION_END))], CallRow.finished_at)
        keys = (CallRow.socket, CallRow.plug, OWN_STATUS)
        total_seconds = fn.COALESCE(fn.SUM(CallRow.duration), 0.0)
        first = fn.MIN(ended).coerce(False)
        query = CallRow.select(*keys, fn.COUNT(SQL("*")), total_seconds, first)

        in_period = [
            CallRow.at >= (received_since or since - _RECEIVED_BEFORE),
            ended >= micros(since),
        ]
        if until is not None:
            in_period += [CallRow.at <= until, ended <= micros(until)]
        where = [CallRow.network == network, *in_period, NOT_RELAY]

        return [
            InputRate(
                socket=socket,
                plug=plug,
                status=CallStatus.FINISHED if status == CallStatus.WAITING else CallStatus(status),
                calls=calls,
                seconds=float(seconds),
                first=moment(first),
            )
            for socket, plug, status, calls, seconds, first in self.database.rows(
                query.where(*where).group_by(*keys)
            )
        ]

    @reading
    def count_joined(self, since: datetime, until: datetime) -> list[tuple[str, str, str, int]]:
        """Count a period's messages whose values joins have stored, by network, socket and plug."""
        keys = (CallRow.network, CallRow.socket, CallRow.plug)
        query = CallRow.select(*keys, fn.COUNT(SQL("*"))).where(
            SQL(IS_UNFINISHED),
            CallRow.status.in_([CallStatus.WAITING, CallStatus.JOINED]),
            CallRow.at > since,
            CallRow.at <= until,
            CallRow.started_at.is_null(),
            CallRow.worker != "",
        )
        return list(self.database.rows(query.group_by(*keys)))

    @reading
    def short_results(
        self, network: str, processor: str, since: datetime, limit: int
    ) -> list[tuple[datetime, str, bytes]]:
        """Return end, socket and JSON result of the latest calls with short ones, oldest first."""
        is_recent = CallRow.processor == processor, CallRow.at >= since
        since = self._start_of_newest(_SEARCHED_FOR_SHORT * limit, *is_recent) or since

        query = (
            CallRow.select(CallRow.finished_at, CallRow.socket, ResultRow.body)
            .join(ResultRow, on=(ResultRow.call_id == CallRow.id))
            .where(
                CallRow.processor == processor,
                CallRow.network == network,
                CallRow.at >= since,
                CallRow.finished_at.is_null(False),
                NOT_RELAY,
                ResultRow.content_type == JSON,
                fn.LENGTH(ResultRow.body) <= _SHORT_RESULT_BYTES,
            )
            .order_by(CallRow.at.desc())
            .limit(limit)
        )

        return [(at, socket, bytes(body)) for at, socket, body in self.database.rows(query)][::-1]
