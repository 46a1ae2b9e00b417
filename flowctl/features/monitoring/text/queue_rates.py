"""The table of queues with depth, rates, trend and the time until they are empty or full."""

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import NOTHING, count, duration
from flowctl.model.summaries import QueueRates, Trend
from flowctl.output.render.basics.table import Field, Table, attributes, build, number


def _rate(value: Any, _now: datetime) -> str:
    if value is None:
        return NOTHING
    return f"{count(round(value, 1))}/s" if value else "0"


_TRENDS = {Trend.STEADY: "steady", Trend.GROWING: "▲ growing", Trend.SHRINKING: "▼ draining"}


def _trend(value: Any, _now: datetime) -> str:
    return _TRENDS.get(value, NOTHING)


def _until(value: Any, _now: datetime) -> str:
    return NOTHING if value is None else duration(float(int(value)) or 1.0)


def _why(queue: QueueRates) -> str:
    if queue.role == "dead" and queue.total:
        return "dead letters"
    return queue.reason or (f"waits for {queue.awaited}" if queue.awaited else "")


LEVELS = (
    Field("name"),
    Field("network", wide=True),
    Field("waiting", show=number, right=True),
    Field("in", lambda level: level.in_rate, _rate, right=True),
    Field("out", lambda level: level.out_rate, _rate, right=True),
    Field("note", _why),
    Field("trend", show=_trend),
    Field("until", lambda level: level.seconds, _until, right=True, title="EMPTY/FULL IN"),
    Field("delayed", show=number, right=True),
    Field("unacked", show=number, right=True),
    Field("ready", show=number, right=True, wide=True),
    Field("held_calls", show=number, right=True, wide=True, title="HELD"),
    Field("consumers", show=number, right=True, wide=True),
    *attributes("role status owner reason", wide=True),
    Field("limit", lambda level: level.limit or None, number, right=True, wide=True),
)


def levels(values: Iterable[QueueRates], now: datetime) -> Table:
    """Return the table of queues with their rates; a footer explains unknown numbers."""
    rows = list(values)
    silent = any(row.ready is None for row in rows)
    footer = "the broker does not respond: ? means unknown" if silent else ""
    return build("queues", LEVELS, rows, now, footer=footer)
