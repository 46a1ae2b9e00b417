"""The ways in which a seed becomes a flow, by the name of the option that runs them."""

from __future__ import annotations

from collections.abc import Callable

from tests.simulation import disturbances, histories
from tests.simulation.grammar import draw
from tests.simulation.graph import Flow
from tests.simulation.long_loops import with_long_loop
from tests.simulation.workers.backlogs import with_cluster


def _flow(seed: int) -> Flow:
    return with_long_loop(draw(seed))


def _history(seed: int) -> Flow:
    return histories.with_operations(draw(seed))


def _disturbed(seed: int) -> Flow:
    return disturbances.with_disturbances(draw(seed))


def _on_workers(seed: int) -> Flow:
    return with_cluster(draw(seed))


def _disturbed_on_workers(seed: int) -> Flow:
    return with_cluster(_disturbed(seed))


SERIES: dict[str, Callable[[int], Flow]] = {
    "flows": _flow,
    "histories": _history,
    "disturbances": _disturbed,
    "workers": _on_workers,
    "disturbed-workers": _disturbed_on_workers,
}
"""These are no lambdas, because `make simulate` passes them to other processes."""
