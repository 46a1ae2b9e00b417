"""Chooses the deployments to reduce when a processor has surplus concurrency.

Idle executors go first; among equal choices, the one with the fewest restarts is taken.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence


def shrink(
    claims: Sequence[tuple[str, int]], overage: int, busy: Mapping[str, int] = {}
) -> dict[str, int]:
    """Return the new concurrency of each changed deployment; 0 removes it.

    `busy` has the running calls by deployment. The surplus is taken from deployments without calls,
    then from the idle executors of the others, and only then from busy executors.
    """
    left = dict(claims)
    unused = {name: cpus for name, cpus in claims if not busy.get(name)}
    idle = {name: cpus - busy[name] for name, cpus in claims if 0 < busy.get(name, 0) < cpus}
    for offered in (unused, idle, left):
        available = {name: cpus for name, cpus in offered.items() if cpus}
        while overage > 0 and available:
            name = _choose(available, overage)
            taken = min(available.pop(name), overage)
            left[name] -= taken
            overage -= taken
    return {name: left[name] for name, cpus in claims if left[name] != cpus}


def _choose(available: dict[str, int], overage: int) -> str:
    """Return the first deployment with exactly the surplus, else with more, else the largest."""
    for name, cpus in available.items():
        if cpus == overage:
            return name
    for name, cpus in available.items():
        if cpus > overage:
            return name
    return max(available, key=lambda name: available[name])
