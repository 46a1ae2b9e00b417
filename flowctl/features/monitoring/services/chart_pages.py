"""The charts that belong together on a screen: those of an object, a network, or a page."""

from collections.abc import Callable, Collection
from functools import cache

from flowctl.errors import NotFound
from flowctl.model.addresses import split_name
from flowctl.model.cluster.charts import CHARTS, Chart
from flowctl.model.cuts import Bounded
from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.model.networks.pages import Pin
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import plugs, sockets
lazy from flowctl.features.monitoring.services import metrics, result_values
lazy from flowctl.services.queues import queues

_FINDERS: dict[str, Callable[[Control, str], Processor | Socket | Plug]] = {
    "processor": processors.find,
    "socket": sockets.find,
    "plug": plugs.find,
}


def address_of(control: Control, kind: str, name: str) -> str:
    """Return the full address of an object whose name may lack its network.

    Raises:
        NotFound: there is no such object.
    """
    if kind == "queue":
        return queues.find(control, name)
    if kind == "network":
        return control.store.flows.network(name).name
    if kind in _FINDERS:
        return _FINDERS[kind](control, name).address
    return name


def of_object(control: Control, kind: str, address: str, minutes: float) -> Bounded[Chart]:
    """Return the charts of an object that have data: the values of its calls, then its metrics."""
    of_values, cuts = result_values.charts(control, kind, address, minutes=minutes)
    of_metrics = metrics.charts(control, kind, address, minutes=minutes).values()
    return Bounded([chart for chart in (*of_values, *of_metrics) if chart.series], cuts)


def of_network(control: Control, network: str, chart: str = "messages") -> tuple[Pin, ...]:
    """Return the pins for all charts of a whole network, and for one chart of each processor."""
    declared = (
        processor.name
        for processor in control.store.flows.processors(network)
        if not processor.spec.original
    )
    return (
        *(Pin(chart=name) for name in CHARTS["network"]),
        *(Pin(chart=chart, processor=name) for name in declared),
    )


def read(
    control: Control,
    network: str,
    pins: Collection[Pin],
    minutes: float,
    samples: metrics.SampleCache | None = None,
) -> dict[Pin, Chart | None]:
    """Return the chart of each pin, or None if it has no data. Each object is read once."""

    @cache
    def charts(kind: str, address: str, is_value: bool) -> dict[str, Chart]:
        own = [pin for pin in pins if (pin.kind, pin.address(network)) == (kind, address)]
        try:
            if is_value:
                keys = {pin.value for pin in own if pin.value}
                of_values = result_values.charts(control, kind, address, minutes=minutes, keys=keys)
                return {chart.name: chart for chart in of_values.rows}

            only = {pin.chart for pin in own}
            return metrics.charts(control, kind, address, minutes=minutes, only=only, cache=samples)
        except NotFound:
            return {}

    return {
        pin: charts(pin.kind, pin.address(network), bool(pin.value)).get(pin.value or pin.chart)
        for pin in pins
    }


def pin_of(control: Control, kind: str, address: str) -> tuple[str, Pin] | None:
    """Return the network of an object and a pin that names it; None if it cannot be pinned.

    A host has no network. A queue stands for its plug or socket.
    """
    network, name = split_name(address)
    if kind == "queue":
        row = next((row for row in queues.rows_of(control) if row.name == address), None)
        if row is None:
            return None
        network = row.network
        name = row.owner
        kind = "plug" if row.role == "plug" else "socket"
    if kind == "network":
        return address, Pin()
    if kind == "agent":
        return "", Pin(host=address)
    return None if kind in ("worker", "version") else (network, Pin(**{kind: name}))
