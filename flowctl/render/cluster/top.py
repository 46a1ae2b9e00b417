"""The table of `flowctl top`: processors with their load, resources and queues."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from flowctl.model.summaries import ProcessorLoad
from flowctl.render.basics.table import Field, Table, build, number
from flowctl.text.formatting import NOTHING, count, size


def _percent(value: Any, _now: datetime) -> str:
    return NOTHING if value is None else f"{value:.0f}%"


def _rate(value: Any, _now: datetime) -> str:
    return NOTHING if value is None else f"{count(round(value, 1))}/s"


LOADS = (
    Field("network", lambda load: load.processor.network),
    Field("name", lambda load: load.processor.name),
    Field("status", lambda load: load.processor.status),
    Field("concurrency", lambda load: load.processor.spec.concurrency, right=True),
    Field(
        "running_concurrency",
        lambda load: load.processor.running_concurrency,
        right=True,
        title="RUN",
    ),
    Field("busy_percent", show=_percent, right=True, title="BUSY"),
    Field("cpu_percent", show=_percent, right=True, title="CPU"),
    Field("memory", show=lambda value, _: size(value), right=True),
    Field("ready", show=number, right=True),
    Field("in", lambda load: load.in_rate, _rate, right=True),
    Field("out", lambda load: load.out_rate, _rate, right=True),
    Field("busy", right=True, wide=True, title="CALLS"),
    Field("executors", right=True, wide=True),
)


def loads(values: Iterable[ProcessorLoad], now: datetime) -> Table:
    """Return the table of processors, the busiest first."""
    ranked = sorted(values, key=lambda load: (-load.cpu_percent, -(load.ready or 0)))
    return build("processors", LOADS, ranked, now, name=_address)


def _address(load: ProcessorLoad) -> str:
    return f"{load.processor.network}/{load.processor.name}"
