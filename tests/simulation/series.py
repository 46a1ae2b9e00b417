"""The ways in which a seed becomes a flow, by the name of the option that runs them."""

from __future__ import annotations

from collections.abc import Callable

from tests.simulation import disturbances, histories
from tests.simulation.grammar import draw
from tests.simulation.graph import Flow
from tests.simulation.long_loops import with_long_loop
from tests.simulation.workers.backlogs import with_cluster

SERIES: dict[str, Callable[[int], Flow]] = {
    "flows": lambda seed: with_long_loop(draw(seed)),
    "histories": lambda seed: histories.with_operations(draw(seed)),
    "disturbances": lambda seed: disturbances.with_disturbances(draw(seed)),
    "workers": lambda seed: with_cluster(draw(seed)),
    "disturbed-workers": lambda seed: with_cluster(disturbances.with_disturbances(draw(seed))),
}
