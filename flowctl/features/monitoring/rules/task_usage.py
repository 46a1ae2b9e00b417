"""The samples of the CPU time and memory of a task; their object is the queue of its socket."""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from flowctl.model.cluster.reports import Sample

CPU = "cpu_seconds"
ESTIMATED_CPU = "estimated_cpu_seconds"
"""Both count the time since the previous sample; the second is what may be of another task."""
PEAK = "peak_memory"
ESTIMATED_PEAK = "estimated_peak_memory"
"""Levels in bytes, of which a task has one or the other."""
GAP = "usage_gap"
"""Marks that reports on the task may have been missed since the previous sample."""
METRICS = (CPU, ESTIMATED_CPU, PEAK, ESTIMATED_PEAK, GAP)
_TOLERATED = 0.1
"""The estimated part of the CPU time up to which the whole counts as measured."""


class Usage(NamedTuple):
    """These fields of `TaskLoad`."""

    cpu_seconds: float | None
    peak_memory: int | None
    is_cpu_estimated: bool
    is_memory_estimated: bool


UNKNOWN = Usage(None, None, is_cpu_estimated=False, is_memory_estimated=False)


def total(samples: Iterable[Sample]) -> Usage:
    """Return the usage of a task in the period of its samples."""
    values = defaultdict[str, list[float]](list)
    for sample in samples:
        values[sample.metric].append(sample.value)

    cpu_seconds = sum(values[CPU])
    peaks = values[PEAK] + values[ESTIMATED_PEAK]
    has_gap = bool(values[GAP])
    if has_gap and not (cpu_seconds or peaks):
        return UNKNOWN

    return Usage(
        cpu_seconds=round(cpu_seconds, 3),
        peak_memory=int(max(peaks, default=0)),
        is_cpu_estimated=has_gap or sum(values[ESTIMATED_CPU]) > _TOLERATED * cpu_seconds,
        is_memory_estimated=has_gap or bool(values[ESTIMATED_PEAK]),
    )
