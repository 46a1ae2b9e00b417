"""The registry of the features that have work for the scheduler, which also runs without them."""

import threading
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime
from importlib.util import find_spec

from flowctl.model.cluster.alerts import Alerting
from flowctl.services.control import Control
from flowctl.services.leader.leader_jobs import FeatureJobs
from flowctl.services.leader.snapshot import SnapshotReader

_HAS_MONITORING = find_spec("flowctl.features.monitoring") is not None
if _HAS_MONITORING:
    from flowctl.features.alerts.jobs.database_watch import DatabaseWatch
    from flowctl.features.monitoring.jobs import leader, otlp


def adaptors_of(variables: Mapping[str, str]) -> tuple[str, ...]:
    """Return the adaptors of events that these environment variables request."""
    return tuple(otlp.adaptors(variables)) if _HAS_MONITORING else ()


class Watch:
    """The report of outages of the database, which also a standby makes."""

    def __init__(self, control: Control, name: str, holder: str) -> None:
        self._watch = DatabaseWatch(control, name, holder) if _HAS_MONITORING else None

    def attempt(self) -> AbstractContextManager[None]:
        """Note whether the database serves the requests in the `with` block."""
        return self._watch.attempt() if self._watch else nullcontext()

    def read(self) -> Alerting:
        """Read what a report will need; return what this scheduler can do for alerts."""
        return self._watch.read() if self._watch else Alerting()

    def report(self) -> float:
        """Send what is due; return the seconds until the next call."""
        return self._watch.report() if self._watch else threading.TIMEOUT_MAX


class Features:
    """The jobs of all features in one term."""

    def __init__(self, control: Control, snapshots: SnapshotReader, term: int) -> None:
        self._features: list[FeatureJobs] = []
        if _HAS_MONITORING:
            self._features.append(leader.start(control, snapshots, term))

    def run(self, job: str, now: datetime) -> int:
        """Run the jobs of this name, and return how much they have done."""
        return sum(
            feature.by_name[job](now) for feature in self._features if job in feature.by_name
        )

    def finish(self, seconds: float) -> None:
        """Let each feature complete its begun work, within so many seconds."""
        for feature in self._features:
            feature.finish(seconds)
