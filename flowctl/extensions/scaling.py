"""The input of scaling policies, and the built-in ones. Pure."""

from collections.abc import Mapping
from math import ceil

from msgspec import Struct

from flowctl.model.networks.limits import CPU_TARGET
from flowctl.model.networks.reservations import executors_for

TOLERANCE = 0.1
"""Share by which the use of CPU may differ from its target without a change."""
IDLE_PERCENT = 2.0
"""Use of one core below which workers without calls count as idle."""


class Load(Struct, frozen=True, kw_only=True):
    """The work of a processor now, over all its queues and hosts, and the keys of its `scale`."""

    network: str = ""
    processor: str = ""
    concurrency: int = 0
    """The desired concurrency now."""
    calls_per_executor: int = 1
    executors: int = 0
    """Executors that are ready."""
    waiting: int = 0
    """Messages that wait for an executor, not for a gate or a limit."""
    received: int = 0
    """Messages that workers have received and not finished."""
    running: int = 0
    """Calls that run."""
    cpu_percent: float = 0.0
    """Sum over its workers, their ready executors and the children of these; 100 is one core."""
    min: int = 0
    max: int = 1
    queue: int = 100
    target: float = 0.0
    """0 if the recipe has none."""
    options: Mapping[str, str] = {}


def backlog(load: Load) -> int:
    """Return one unit of concurrency for every `queue` waiting messages.

    The result is at least the number of running calls.
    """
    needed = load.waiting // max(1, load.queue) + 1 if load.waiting else 0
    if load.queue == 1:  # no message waits for a running call
        needed = max(needed, load.waiting + load.running)
    needed = max(needed, int(load.received > 0), load.running)
    # An executor costs the same however many of its calls are used.
    return executors_for(needed, load.calls_per_executor) * load.calls_per_executor


def cpu(load: Load) -> int:
    """Return the concurrency at which each executor uses `target` percent of a core.

    The result follows from the sum, not from an average: executors that are starting or have no
    host add nothing, so they cause no further growth.
    """
    if not (load.waiting or load.received or load.running) and load.cpu_percent < IDLE_PERCENT:
        return 0
    target = load.target or CPU_TARGET
    present = executors_for(load.concurrency, load.calls_per_executor)
    # One thread cannot use more than a core, so the upper edge must stay below that.
    upper = min(target * (1 + TOLERANCE), (target + 100) / 2)
    if present and target * (1 - TOLERANCE) <= load.cpu_percent / present <= upper:
        return load.concurrency
    return max(1, ceil(load.cpu_percent / target)) * load.calls_per_executor
