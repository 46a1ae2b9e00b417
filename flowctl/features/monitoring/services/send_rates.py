"""The numbers on the edges that are no plugs: sends, and the steps of compositions.

The scheduler counts the calls of each pair of sockets (`jobs/send_learner.py`). Its samples are
some seconds older than the rates on the cards. So an edge shows its recorded share of these rates:
with two calls on it for each call of its sender, it has twice the rate of that sender.

All calls wait in the queue of the receiver, so an edge has a backlog only if no other leads there.
"""

from collections import Counter
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import NamedTuple

from flowctl.features.monitoring.rules.build import VertexKind, send_edges
from flowctl.features.monitoring.rules.live import PlugLive
from flowctl.features.monitoring.services.flow_graphs import SPAN, Reading
from flowctl.model.cluster.charts import sent_metric
from flowctl.model.networks.flow import Topology
from flowctl.model.networks.naming import with_queue
from flowctl.services.control import Control

_SAMPLED = timedelta(seconds=2 * SPAN)


class Share(NamedTuple):
    """The calls of a pair, for each call of its sender and for each direct call of its receiver."""

    of_sender: float
    of_receiver: float


Shares = Mapping[tuple[str, str], Share]


def read(control: Control, topology: Topology, now: datetime) -> Shares:
    """Return the recent shares of the learned pairs of a network."""
    ends = {socket for pair in (*topology.sends, *topology.catches) for socket in pair}
    sockets = [socket for socket in topology.sockets if socket.name in ends]
    senders = {sent_metric(socket.id): socket.name for socket in sockets}
    direct: dict[str, str] = {socket.queue: socket.name for socket in sockets}
    consumers = direct | {
        plug.queue: plug.spec.target
        for plug in with_queue(topology.plugs)
        if plug.spec.target in ends
    }

    sent = Counter[tuple[str, str]]()
    calls = Counter[str]()
    direct_calls = Counter[str]()
    metrics = ["traffic", *senders]
    for sample in control.store.scheduling.samples_of(
        "queue", [*consumers], metrics, now - _SAMPLED
    ):
        socket = consumers[sample.object]
        if sample.metric in senders:
            sent[senders[sample.metric], socket] += int(sample.value)
        else:
            calls[socket] += int(sample.value)
            if sample.object in direct:
                direct_calls[socket] += int(sample.value)

    return {
        (source, target): Share(
            count / calls[source] if calls[source] else 0.0,
            count / max(count, direct_calls[target]),
        )
        for (source, target), count in sent.items()
    }


def of_edges(topology: Topology, shares: Shares, reading: Reading) -> dict[str, PlugLive]:
    """Return the numbers of the edges between sockets and between processors, by their names."""
    inputs = Counter(target for _, target in {*topology.sends, *topology.catches})
    inputs.update(s.name for s in topology.sockets if s.spec.schedule or s.spec.webhook)
    numbers = {}
    for edge in (edge for grain in VertexKind for edge in send_edges(topology, grain)):
        (_, target), *others = edge.sends
        if not others and inputs[target] == 1 and reading.sockets[target].has_backlog:
            numbers[edge.name] = reading.sockets[target]
        else:
            rate = sum(_rate(*pair, shares[pair], reading) for pair in edge.sends if pair in shares)
            numbers[edge.name] = PlugLive(in_rate=rate, out_rate=rate)
    return numbers


def _rate(source: str, target: str, share: Share, reading: Reading) -> float:
    """Return the rate by the end that shows it.

    A sender has no rate while it waits for its steps, and a receiver has none while a list fills.
    """
    sending = reading.overlay.sockets[source].rate or 0.0
    receiving = reading.sockets[target].out_rate or 0.0
    return max(share.of_sender * sending, share.of_receiver * receiving)
