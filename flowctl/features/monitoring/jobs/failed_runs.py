"""Measures the runs that have failed without a dead letter, for the rule `failed-runs`."""

from math import inf

from flowctl.features.alerts.rules.alerts import Subject
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.services import checks

_REST_FACTOR = 20
"""A search may examine many runs, so the next one follows only after so many times as long."""


class FailedRunMeter:
    """Keeps the result of the last search."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._due = -inf
        self._readings: dict[Subject, tuple[float, str]] = {}

    def read(self) -> dict[Subject, tuple[float, str]]:
        """Return the number of such runs in each network that has any, with its text."""
        began = self._control.clock.monotonic()
        if began >= self._due:
            self._readings = {
                ("network", finding.network, finding.network, "unhandled"): (runs, finding.sentence)
                for finding, runs in checks.failed_runs(self._control)
            }
            ended = self._control.clock.monotonic()
            self._due = ended + _REST_FACTOR * (ended - began)
        return self._readings
