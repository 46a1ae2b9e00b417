"""The numbers that the calls of a processor returned, as time series for charts."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import timedelta

from flowctl import decoding
from flowctl.errors import StateDenied
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.monitoring.metrics import Series, TimedValue, resample
from flowctl.services.networks import sockets

_CALLS = 2000
"""Maximum number of calls that are read."""
_SERIES = 12
"""Maximum number of series."""


def of(
    control: Control, kind: str, address: str, *, minutes: float, points: int
) -> dict[str, Series]:
    """Return the numbers that a processor or socket returned in the last `minutes`, by name.

    An object contributes a series for each of its keys with a number. Other kinds return none, and so do
    accounts that may not read results.
    """
    if kind == "socket":
        socket = sockets.find(control, address)
        network, name, only = socket.network, socket.processor, socket.name
    elif kind == "processor":
        processor = processors.find(control, address)
        network, name, only = processor.network, processor.name, ""
    else:
        return {}
    end = control.clock.now()
    begin = end - timedelta(minutes=minutes)
    try:
        found = control.store.traffic.calls.short_results(network, name, begin, _CALLS)
    except StateDenied:
        return {}
    steps: dict[str, list[TimedValue]] = {}
    for at, called, body in found:
        if only in ("", called):
            for key, number in _numbers(body):
                series = f"{key} returned by {called.partition('.')[2]}"
                steps.setdefault(series, []).append(TimedValue(at.timestamp(), number))
    return {
        title: Series(
            kind="result", object=address, metric=title, begin=begin, end=end,
            values=tuple(resample(sorted(steps[title]), begin.timestamp(), end.timestamp(), points)),
        )
        for title in sorted(steps)[:_SERIES]
    }  # fmt: skip


def _numbers(body: bytes) -> Iterator[tuple[str, float]]:
    """Yield the numbers in a result, by key; `value` for a number alone.

    >>> list(_numbers(b"2")), list(_numbers(b'{"a": 1.5, "b": "x", "c": true}'))
    ([('value', 2.0)], [('a', 1.5)])
    """
    value = json.loads(body) if decoding.depth(body) <= decoding.MAX_DEPTH else None
    values = value.items() if isinstance(value, dict) else [("value", value)]
    for key, item in values:
        if isinstance(item, int | float) and not isinstance(item, bool) and abs(item) < 1e300:
            yield key, float(item)
