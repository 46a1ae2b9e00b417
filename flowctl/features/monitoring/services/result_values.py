"""The numbers that the calls of a processor returned or emitted, as charts."""

import json
from collections.abc import Collection, Iterator
from contextlib import suppress
from datetime import datetime, timedelta

from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.errors import StateDenied
from flowctl.features.monitoring.services.metrics import POINTS, RECENT, Steps, TimedValue, resample
from flowctl.model.addresses import NO_SOCKET, SocketName, short_name_of, socket_prefix
from flowctl.model.cluster.charts import Chart, Series, Unit
from flowctl.model.cuts import Bounded, Cut
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.services.control import Control
lazy from flowctl.services.cluster import processors
lazy from flowctl.services.networks import sockets

_CALLS = 2000
"""Maximum number of results, and of emitted values, that are read."""
_CHARTS = 12
"""Maximum number of charts, unless their keys are named."""


def charts(
    control: Control,
    kind: str,
    address: str,
    *,
    minutes: float = RECENT,
    points: int = POINTS,
    keys: Collection[str] = (),
) -> Bounded[Chart]:
    """Return charts of the numbers that a processor or socket returned or emitted.

    Each of `keys` that has a number gets a chart; by default the first keys other than `id` and
    `..._id`. Other kinds have no charts, and neither do accounts that may not read results.
    """
    if kind == "socket":
        socket = sockets.find(control, address)
        network = socket.network
        name = socket.processor
        only = socket.name
    elif kind == "processor":
        processor = processors.find(control, address)
        network = processor.network
        name = processor.name
        only = NO_SOCKET
    else:
        return Bounded([])

    end = control.clock.now()
    by_key: dict[str, dict[str, list[TimedValue]]] = {}
    for at, verb, called, value in _values(
        control, network, name, end - timedelta(minutes=minutes)
    ):
        if only in ("", called) and called.startswith(socket_prefix(name)):
            for key, number in _numbers(value):
                series = by_key.setdefault(key, {}).setdefault(
                    f"{verb} by {short_name_of(SocketName(called))}", []
                )
                series.append(TimedValue(at.timestamp(), number))

    charted, cuts = Bounded([key for key in keys if key in by_key]) if keys else _first_keys(by_key)
    unmarked = (_chart(key, by_key[key], end, points) for key in charted)
    marks = control.store.journal.release_marks
    return Bounded(
        [replace(chart, releases=marks(network, chart.begin)) for chart in unmarked], cuts
    )


def _first_keys(keys: Collection[str]) -> Bounded[str]:
    """Return the keys that have a chart without a pin."""
    measures = sorted(key for key in keys if key.rpartition("_")[2] != "id")
    if len(measures) <= _CHARTS:
        return Bounded(measures)

    part = f"the first {_CHARTS} of {len(measures):,} values"
    note = f"only {part} have a chart; add others to `pages` in the recipe"
    return Bounded(measures[:_CHARTS], (Cut(note, part),))


def _values(
    control: Control, network: str, processor: str, since: datetime
) -> Iterator[tuple[datetime, str, str, object]]:
    """Yield the time, the way, the socket and the value of the latest results and emitted data."""
    with suppress(StateDenied):
        results = control.store.traffic.rates.short_results(network, processor, since, _CALLS)
        for at, socket, body in results:
            yield at, "returned", socket, _decode(body)
        for at, note in control.store.events.emitted(network, processor, since, _CALLS):
            if isinstance(event := _decode(note.encode()), dict):
                yield at, "emitted", str(event.get("socket")), event.get("data")


def _decode(body: bytes) -> object:
    return (
        json.loads(without_marks(body))
        if body and decoding.depth(body) <= decoding.MAX_DEPTH
        else None
    )


def _chart(name: str, by_title: dict[str, list[TimedValue]], end: datetime, points: int) -> Chart:
    """Return a chart from the first value until now; each is valid until the next."""
    first = min(value.at for values in by_title.values() for value in values)
    begin = min(datetime.fromtimestamp(first, end.tzinfo), end - timedelta(seconds=1))
    steps = Steps(begin.timestamp(), end.timestamp(), points)
    series = tuple(
        Series(title, resample(sorted(by_title[title]), steps)) for title in sorted(by_title)
    )
    return Chart(name=name, unit=Unit.NUMBER, begin=begin, end=end, series=series, is_value=True)


def _numbers(value: object) -> Iterator[tuple[str, float]]:
    """Yield the numbers in a value, by key; `value` for a number alone.

    >>> list(_numbers(2)), list(_numbers({"a": 1.5, "b": "x", "c": True}))
    ([('value', 2.0)], [('a', 1.5)])
    """
    values = value.items() if isinstance(value, dict) else [("value", value)]
    for key, member in values:
        if isinstance(member, int | float) and not isinstance(member, bool) and abs(member) < 1e300:
            yield key, float(member)
