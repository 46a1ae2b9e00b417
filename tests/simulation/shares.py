"""Divides the time among the kinds of flows, by the time that they have taken so far."""

from collections import Counter

STEPPED = {
    "combined-workers": 6,
    "combined-disturbed-workers": 6,
    "outages": 4,
    "long-calls": 4,
    "workers": 3,
    "single-starts": 3,
    "disturbed-workers": 2,
    "events-workers": 1,
    "late-daemons": 1,
}
LOCAL = {
    "combined": 2,
    "combined-disturbances": 2,
    "extensions": 2,
    "histories": 2,
    "advice": 1,
    "restarts": 1,
    "requests": 1,
    "flows": 1,
    "disturbances": 1,
    "choices": 1,
    "corners": 1,
    "guards": 1,
    "events": 1,
    "releases": 1,
}
"""The weights within each half. Some flows of `choices`, `guards`, `extensions` and `advice` run on stepped workers, and count for that half."""


class Shares:
    def __init__(self) -> None:
        self.seconds: Counter[str] = Counter()
        """Of the whole machine, by kind."""
        self.stepped_seconds = 0.0

    def add(self, kind: str, seconds: float, *, is_stepped: bool) -> None:
        self.seconds[kind] += seconds
        self.stepped_seconds += seconds * is_stepped

    def next_kind(self) -> str:
        """Return the kind that is furthest behind its share, in the half that is behind."""
        weights = STEPPED if self.stepped_seconds <= self.seconds.total() / 2 else LOCAL
        return min(weights, key=lambda kind: self.seconds[kind] / weights[kind])
