"""Totals of the calls of each processor and task: numbers that only grow, for metrics."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable

from flowctl.model.calls.call_events import Attempt
from flowctl.model.calls.failing_tasks import has_failed
from flowctl.model.states import CallStatus

Totals = dict[tuple[str, str], Counter[str]]
"""By network, and processor or `processor.socket`: the number of calls by outcome, of retries
(`retrying`), of ended calls by range of their duration, `FAILED_ATTEMPTS` and `MICROSECONDS`.
"""

OUTCOMES = (CallStatus.FINISHED, CallStatus.FAILED, CallStatus.CANCELLED)
"""How a call ends."""
CAUGHT = "caught"
"""The outcome of a call whose failure a composition has caught."""
EXPECTED = "expected"
"""The outcome of a call whose task lists the exception as an ordinary answer."""
FAILED_ATTEMPTS = "failed_attempts"
MICROSECONDS = "microseconds"
"""The sum of the durations of ended calls."""
BOUNDS = (0.005, 0.025, 0.1, 0.5, 2.5, 10.0, 60.0, 300.0, 1800.0)
"""The upper bounds of the ranges of durations, in seconds; the last range has none."""
RANGES = (*map(str, BOUNDS), "+Inf")
"""The names of the ranges, as Prometheus writes them."""


def _outcome_of(attempt: Attempt) -> str:
    if attempt.is_expected:
        return EXPECTED
    return CAUGHT if attempt.is_caught and attempt.status == CallStatus.FAILED else attempt.status


def totals_of(attempts: Iterable[Attempt]) -> Counter[str]:
    """Return what these attempts add to the totals of their processor or task."""
    ended = [attempt for attempt in attempts if attempt.finished]
    totals = Counter(_outcome_of(attempt) for attempt in ended if not attempt.is_poll)
    if failed := sum(map(has_failed, ended)):
        totals[FAILED_ATTEMPTS] = failed
    ran = [attempt for attempt in ended if attempt.has_run]
    durations = [attempt.duration for attempt in ran if attempt.status in OUTCOMES]
    totals.update(RANGES[bisect_left(BOUNDS, duration)] for duration in durations)
    if durations:
        totals[MICROSECONDS] = round(sum(durations) * 1e6)
    return totals
