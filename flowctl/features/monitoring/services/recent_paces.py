"""The recent calls of a network by input, with work that does not depend on their rate.

Few calls are counted from their records. Beyond `MOST_READ`, the numbers are those of the samples
of the scheduler, and so a few seconds old. Without samples, they are estimated from the newest
records.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from msgspec import structs

from flowctl.model.addresses import SocketName
from flowctl.model.calls.call_queries import InputRate
from flowctl.model.cluster.charts import Traffic
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import Topology
from flowctl.model.networks.naming import with_queue
from flowctl.model.states import CallStatus
from flowctl.services.control import Control

MOST_READ = 5000
"""Records of calls that one reading examines."""
_SHORTEST = timedelta(milliseconds=100)
"""The least time that an estimate assumes for `MOST_READ` calls."""


def read(control: Control, topology: Topology, now: datetime, span: timedelta) -> list[InputRate]:
    """Return the calls that ended within a span before now."""
    rates = control.store.traffic.rates
    network = topology.network.name
    since = now - span

    cut = rates.start_of_newest(network, since, MOST_READ)
    if cut is None:
        return rates.pace(network, since, batched=batched_sockets(topology))

    if sampled := list(_from_samples(control, topology, now, span)):
        return sampled

    newest = rates.pace(network, since, received_since=cut, batched=batched_sockets(topology))
    if cut <= since:
        return newest

    factor = span / max(now - cut, _SHORTEST)
    return [
        structs.replace(
            pace, calls=round(pace.calls * factor), seconds=pace.seconds * factor, first=since
        )
        for pace in newest
    ]


def batched_sockets(topology: Topology) -> list[SocketName]:
    """Return the sockets whose functions take several calls at once."""
    return [socket.name for socket in topology.sockets if socket.spec.batch]


def _from_samples(
    control: Control, topology: Topology, now: datetime, span: timedelta
) -> Iterator[InputRate]:
    """Yield the calls of the last span that was sampled, as if that ended now."""
    inputs: dict[str, tuple[SocketName, str]] = {
        socket.queue: (socket.name, "") for socket in topology.sockets
    }
    for plug in with_queue(topology.plugs):
        inputs[plug.queue] = (SocketName(plug.spec.target), plug.name)

    samples = control.store.scheduling.samples_of("queue", [*inputs], ["traffic"], now - 2 * span)
    end = _sampled_until(samples, now)
    for sample in samples:
        if not (sample.traffic and sample.traffic.seconds and sample.at > end - span):
            continue

        length = timedelta(seconds=sample.traffic.seconds)
        start = max(sample.at - length, end - span)
        share = (sample.at - start) / length
        socket, plug_name = inputs[sample.object]

        for status, calls, seconds in _by_status(sample.traffic):
            if part := round(calls * share):
                yield InputRate(
                    socket=socket,
                    plug=plug_name,
                    status=status,
                    calls=part,
                    seconds=seconds * part / calls,
                    first=start + (now - end),
                )


def _sampled_until(samples: Sequence[Sample], now: datetime) -> datetime:
    """Return the time of the last sample, or now if the next is overdue: the traffic has ended."""
    if not (samples and (traffic := samples[-1].traffic)):
        return now
    last = samples[-1].at
    return last if (now - last).total_seconds() <= 2 * traffic.seconds else now


def _by_status(traffic: Traffic) -> list[tuple[CallStatus, int, float]]:
    """Return the number of calls with each status, and their share of the duration."""
    finished = min(traffic.calls - traffic.unstarted, traffic.calls - traffic.failed)
    mean = traffic.busy_seconds / max(1, finished + traffic.failed)
    return [
        (CallStatus.FINISHED, finished, finished * mean),
        (CallStatus.FAILED, traffic.failed, traffic.failed * mean),
        (CallStatus.JOINED, max(0, traffic.taken - traffic.calls), 0.0),
    ]
