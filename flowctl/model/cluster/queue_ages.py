"""The age of the oldest message of a queue, from its samples. Pure.

Reading the message would disturb RabbitMQ. So the arrivals in the samples are counted backwards
until they add up to the present depth. A sample has either `traffic`, with the arrivals in a
period, or the number of `ready` or `unacked` messages.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from flowctl.model.cluster.reports import Sample

METRICS = ("ready", "unacked", "traffic")
"""The samples that are needed."""


class Arrival(NamedTuple):
    """When a message entered its queue."""

    at: datetime
    is_earlier: bool = False
    """Whether it arrived before `at`, at a time that the samples do not cover."""


def oldest_arrival(samples: Sequence[Sample]) -> Arrival | None:
    """Return when the oldest message arrived; None if the samples, oldest first, show no message.

    Messages leave in their order, so a queue of 100 contains the last 100 that arrived.
    """
    depths = _depths(samples)
    left = depths[max(depths)] if depths else 0
    if not left:
        return None
    emptied = [at for at, depth in depths.items() if not depth]
    filled = min(at for at in depths if not emptied or at > emptied[-1])
    for sample in reversed(samples):
        left -= sample.traffic.arrived if sample.traffic else 0
        if left <= 0:
            return Arrival(max(sample.at, filled) if emptied else sample.at)
    return Arrival(filled, is_earlier=not emptied)


def _depths(samples: Sequence[Sample]) -> dict[datetime, float]:
    """Return the number of messages at each time at which it was sampled."""
    levels: dict[str, float] = {}
    depths = {}
    for sample in samples:
        if not sample.traffic:
            levels[sample.metric] = sample.value
            if "ready" in levels:
                depths[sample.at] = sum(levels.values())
    return depths
