"""Measures what passes through each queue and network, for charts.

Queues without traffic are skipped, so that an idle system writes nothing.

`call_counter.py` passes the attempts of calls to `count`. A sample has the counts of `Traffic`
since the previous one. Its `value` is the number of messages that left the queue; with the metric
`BY_VERSION`, it is the number of the version.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timedelta
from functools import partial

from flowctl.broker.base import Depth
from flowctl.model.addresses import QueueName, SocketName, address_of, network_of, processor_of
from flowctl.model.calls.call_events import Attempt
from flowctl.model.calls.call_totals import OUTCOMES
from flowctl.model.calls.failing_tasks import has_failed, is_judged
from flowctl.model.cluster.charts import BY_VERSION, Traffic, bucket_of
from flowctl.model.cluster.reports import Sample
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows

_COMMIT = timedelta(seconds=1)
"""The time until a received message is certainly recorded."""


class TrafficMeter:
    """The traffic since the last samples, while this scheduler leads."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._first = control.clock.now().timestamp() * 1e6
        """Calls that ended earlier belong to the time without a leader."""
        self._at: datetime | None = None
        self._lengths: dict[QueueName, int] = {}
        self._inputs: dict[tuple[str, str, str, int], Traffic] = defaultdict(Traffic)
        """By network, socket and plug, and by the version that ran the calls (0: none is known)."""

    def count(self, network: str, attempts: Iterable[Attempt]) -> None:
        """Add the attempts of a commit, and its calls that have ended."""
        for attempt in attempts:
            if attempt.finished < self._first:
                continue

            traffic = self._inputs[network, attempt.socket, attempt.plug, attempt.version]
            traffic.attempts += is_judged(attempt)
            traffic.failed_attempts += has_failed(attempt)

            if attempt.status in OUTCOMES:
                traffic.taken += 1
                is_handled = attempt.is_caught or attempt.is_expected
                traffic.failed += attempt.status == CallStatus.FAILED and not is_handled
                traffic.bytes_in += attempt.input_size
                traffic.bytes_out += attempt.size
                if attempt.has_run:
                    bucket = bucket_of(attempt.duration)
                    traffic.durations[bucket] = traffic.durations.get(bucket, 0) + 1
                else:
                    traffic.unstarted += 1

    def samples(
        self, now: datetime, model: CachedFlows, depths: Mapping[QueueName, Depth]
    ) -> list[Sample]:
        """Return the traffic since the last call, and begin to count again."""
        since = self._at
        self._at = now
        lengths = {
            name: depth.ready + depth.unacked
            for name, depth in depths.items()
            if name in model.consumers
        }
        before = self._lengths
        self._lengths = lengths
        if since is None or (seconds := (now - since).total_seconds()) <= 0:
            return []

        empty = partial(Traffic, round(seconds, 3))
        by_object: dict[tuple[str, str], Traffic] = defaultdict(empty)
        grown = [
            (name, Traffic(growth=lengths[name] - before[name])) for name in lengths.keys() & before
        ]

        by_version = self._version_samples(now, empty)
        for queue, traffic in [*self._of_queues(since, now, model), *grown]:
            if traffic.taken or traffic.growth or traffic.attempts:
                by_object["queue", queue].add(traffic)
                by_object["network", network_of(QueueName(queue))].add(traffic)

        return [
            Sample(
                at=now,
                kind=kind,
                object=name,
                metric="traffic",
                value=traffic.taken,
                traffic=traffic,
            )
            for (kind, name), traffic in by_object.items()
        ] + by_version

    def _version_samples(self, now: datetime, empty: Callable[[], Traffic]) -> list[Sample]:
        """Return the traffic of each version of each processor."""
        versions: dict[tuple[str, int], Traffic] = defaultdict(empty)
        for (network, socket, _, version), traffic in self._inputs.items():
            if version and traffic.taken:
                processor = address_of(network, processor_of(SocketName(socket)))
                versions[processor, version].add(traffic)

        return [
            Sample(
                at=now,
                kind="processor",
                object=name,
                metric=BY_VERSION,
                value=version,
                traffic=traffic,
            )
            for (name, version), traffic in versions.items()
        ]

    def _of_queues(
        self, since: datetime, now: datetime, model: CachedFlows
    ) -> list[tuple[str, Traffic]]:
        """Remove and return what was counted, with values that entered joins without a call."""
        if any(plug.spec.argument or plug.spec.gather for plug in model.plugs):
            rates = self._control.store.traffic.rates
            for network, socket, plug, number in rates.count_joined(since - _COMMIT, now - _COMMIT):
                self._inputs[network, socket, plug, 0].taken += number

        inputs = self._inputs
        self._inputs = defaultdict(Traffic)
        if not inputs:
            return []

        plugs = {(plug.network, plug.name): plug.queue for plug in model.plugs}
        sockets: dict[tuple[str, str], str] = {
            (socket.network, socket.name): socket.queue for socket in model.sockets
        }
        return [
            (queue, traffic)
            for (network, socket, plug, _), traffic in inputs.items()
            # Plugs of other networks, which are unknown here, send to the queue of the socket.
            if (queue := plugs.get((network, plug)) or sockets.get((network, socket)))
        ]
