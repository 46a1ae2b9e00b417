"""Queues with their depths, rates and the time until they are empty or full."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from operator import attrgetter

from msgspec import structs

from flowctl.features.monitoring.rules.live import PlugLive
from flowctl.features.monitoring.services import flow_graphs
from flowctl.model.calls.waits import DELAY, JOIN
from flowctl.model.cluster.findings import Finding
from flowctl.model.networks.flow import Topology
from flowctl.model.networks.naming import with_queue
from flowctl.model.summaries import QueueRates, QueueRow, Trend, urgency
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.planning import findings
lazy from flowctl.services.networks import networks
lazy from flowctl.services.queues import queues
lazy from flowctl.services.waits import blocked_messages, waits

Measured = Sequence[tuple[Topology, flow_graphs.Reading]]
"""Networks with their current numbers."""


def measure(control: Control, network: str = "") -> Measured:
    """Return the current numbers of a network, or of all."""
    chosen = scope(control, network)
    names = [
        record.name for record in control.store.flows.networks() if chosen in ("", record.name)
    ]
    topologies = [networks.topology(control, name) for name in names]
    return [(topology, flow_graphs.measure(control, topology)) for topology in topologies]


def list_rates(control: Control, network: str = "") -> list[QueueRates]:
    """Return the queues of a network, or of all, with their rates; urgent and active ones first."""
    numbers = measure(control, network)
    rows = queues.list_queues(control, network)
    explained = blocked_messages.explain_queues(control, rows, scope(control, network))
    rates = with_awaited(control, with_rates(explained, numbers), network)
    return sorted(rates, key=lambda queue: (*urgency(queue), not queue.in_rate))


def with_awaited(control: Control, rows: Sequence[QueueRates], network: str) -> list[QueueRates]:
    """Add to each queue with held calls what most of those of its socket wait for."""
    awaited: dict[tuple[str, str], str] = {}
    if any(row.held_calls for row in rows):
        for wait in sorted(waits.list_waits(control, network, groups=0), key=attrgetter("count")):
            if wait.reason not in (JOIN, DELAY):
                awaited[wait.network, wait.socket] = wait.awaited
    return [
        structs.replace(row, awaited=awaited.get((row.network, row.target or row.owner), ""))
        if row.held_calls
        else row
        for row in rows
    ]


def with_rates(rows: Iterable[QueueRow], numbers: Measured) -> list[QueueRates]:
    """Add the rates to queues."""
    live = _live(numbers)
    return [_level(row, live.get(row.name)) for row in rows]


def bottlenecks(numbers: Measured) -> Iterator[Finding]:
    """Yield the processor that limits each flow; `reading.limit` is that bottleneck.

    One that processes nothing (`stuck`) or waits for its rate limit (`rated`) is left out, because
    the reason that is shown for its queues already explains it.
    """
    for topology, reading in numbers:
        if (limit := reading.limit) is not None and not (limit.stuck or limit.rated):
            processor = next(
                candidate for candidate in topology.processors if candidate.name == limit.processor
            )
            text = f"{processor.address} limits the flow: {limit.reason}"
            yield findings.about(processor, text, limit.advice)


def _live(numbers: Measured) -> Mapping[str, PlugLive]:
    """Return the rates of each queue by name; `PlugLive` also describes those of sockets."""
    by_queue: dict[str, PlugLive] = {}
    for topology, reading in numbers:
        by_queue |= {
            plug.queue: reading.overlay.plugs[plug.name] for plug in with_queue(topology.plugs)
        }
        by_queue |= {socket.queue: reading.sockets[socket.name] for socket in topology.sockets}
    return by_queue


def _level(row: QueueRow, live: PlugLive | None) -> QueueRates:
    """Return a queue with its rates; `live.limit` is its maximum length."""
    idle = QueueRates(**structs.asdict(row))
    is_filled = live is not None and bool(live.depth or live.held)
    if live is None or not (live.in_rate or live.out_rate or is_filled):
        return idle
    # The row was read at another moment than the rates.
    has_trend = live.in_rate is not None and is_filled and bool(row.waiting)
    return structs.replace(
        idle,
        in_rate=live.in_rate,
        out_rate=live.out_rate,
        trend=str(live.trend if has_trend else Trend.STEADY),
        seconds=(live.fills_in or live.drains_in) if is_filled else None,
        limit=live.limit,
    )
