"""The kinds of flows: the ways in which a seed becomes a flow.

The seeds of `seeds.py` must keep their flows. So a new way to draw is a new kind.
"""

from collections.abc import Callable

from tests.simulation.advice_laws import draw_troubled, with_advice
from tests.simulation.awaited_events import draw_events, draw_late_daemons
from tests.simulation.combined_grammar import draw_combined, with_cover
from tests.simulation.disturbances import with_disturbances
from tests.simulation.extensions import extended
from tests.simulation.grammar import draw, draw_corner, draw_plugs
from tests.simulation.graph import Flow
from tests.simulation.guard_grammar import draw_with_guards
from tests.simulation.histories import with_operations
from tests.simulation.long_loops import with_long_loop
from tests.simulation.release_grammar import draw_releases
from tests.simulation.request_laws import with_removal
from tests.simulation.restart_laws import draw_failing, with_restarts
from tests.simulation.workers.backlogs import with_cluster
from tests.simulation.workers.long_calls import with_long_calls
from tests.simulation.workers.outages import with_outages
from tests.simulation.workers.single_starts import with_single_starts


def _starting_once(seed: int) -> Flow:
    return with_single_starts(with_cluster(draw_with_guards(seed) if seed % 3 == 0 else draw(seed)))


def _guarded(seed: int) -> Flow:
    """Return a flow with handlers. By its seed it is plain, disturbed, on stepped workers, both, or has operations."""
    flow = draw_with_guards(seed)
    if seed % 5 in (1, 3):
        flow = with_disturbances(flow)
    if seed % 5 == 4:
        flow = with_operations(flow)
    return with_cluster(flow) if seed % 5 in (2, 3) else flow


def _extended(seed: int) -> Flow:
    """Return a flow with the extensions. By its seed it has handlers, or runs on stepped workers."""
    flow = draw_with_guards(seed) if seed % 4 == 1 else draw(seed)
    return extended(with_cluster(flow) if seed % 6 == 2 else flow)


def _combined(seed: int, *, is_disturbed: bool = False, on_workers: bool = False) -> Flow:
    """Return a combined flow. Without disturbances it has the extensions, and so the laws of records."""
    flow = with_disturbances(draw_combined(seed)) if is_disturbed else draw_combined(seed)
    flow = with_cluster(flow) if on_workers else flow
    return with_cover(flow if is_disturbed else extended(flow))


def _advised(seed: int) -> Flow:
    """Return a flow whose user follows the advice. By its seed it is combined, disturbed, or on stepped workers."""
    flow = draw_troubled((draw_with_guards, draw_combined, draw)[seed % 3], seed)
    flow = with_disturbances(flow) if seed % 4 == 3 else flow
    flow = with_cluster(flow) if seed % 7 == 0 else flow
    return with_advice(flow)


def _restarted(seed: int) -> Flow:
    """Return a combined flow whose keys start again. By its seed it is disturbed, or on stepped workers."""
    flow = draw_failing(seed)
    flow = with_disturbances(flow) if seed % 3 == 2 else flow
    return with_restarts(with_cluster(flow) if seed % 4 == 1 else flow)


def _choosing(seed: int) -> Flow:
    """Return a flow with a generator that chooses plugs. By its seed it runs on stepped workers."""
    flow = draw_plugs(seed, with_choice=True)
    return with_cluster(flow) if seed % 5 == 0 else flow


def _on_workers(seed: int) -> Flow:
    """Return a flow on stepped workers. By its seed it is plain, combined, starts once, or is disturbed."""
    kinds = ("workers", "combined-workers", "workers", "single-starts", "disturbed-workers")
    return SERIES[kinds[seed % 5]](seed)


def _with_long_calls(seed: int) -> Flow:
    """Return a flow with long calls. By its seed it also has outages."""
    flow = with_long_calls(_on_workers(seed))
    return with_outages(flow) if seed % 3 == 0 else flow


SERIES: dict[str, Callable[[int], Flow]] = {
    "flows": lambda seed: with_long_loop(draw(seed)),
    "histories": lambda seed: with_operations(draw(seed)),
    "disturbances": lambda seed: with_disturbances(draw(seed)),
    "workers": lambda seed: with_cluster(draw(seed)),
    "disturbed-workers": lambda seed: with_cluster(with_disturbances(draw(seed))),
    "single-starts": _starting_once,
    "outages": lambda seed: with_outages(_on_workers(seed)),
    "long-calls": _with_long_calls,
    "choices": _choosing,
    "corners": draw_corner,
    "guards": _guarded,
    "extensions": _extended,
    "advice": _advised,
    "restarts": _restarted,
    "releases": draw_releases,
    "requests": lambda seed: with_removal(_extended(seed)),
    "events": draw_events,
    "events-workers": lambda seed: draw_events(seed, on_workers=True),
    "late-daemons": draw_late_daemons,
    "combined": _combined,
    "combined-disturbances": lambda seed: _combined(seed, is_disturbed=True),
    "combined-workers": lambda seed: _combined(seed, on_workers=True),
    "combined-disturbed-workers": lambda seed: _combined(seed, is_disturbed=True, on_workers=True),
}
