"""The work of monitoring, for as long as one scheduler leads.

`schedulerd/daemon.py` decides when each job runs.
"""

from collections.abc import Callable
from datetime import datetime

from flowctl.features.monitoring.jobs import channel_trials
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.jobs.stats import Sampler
from flowctl.services.control import Control
from flowctl.services.leader.leader_jobs import FeatureJobs
from flowctl.services.leader.snapshot import SnapshotReader


def start(control: Control, snapshots: SnapshotReader, term: int) -> FeatureJobs:
    """Return the jobs that take samples, raise alerts and deliver events."""
    adaptors = Adaptors(control, term)
    jobs: dict[str, Callable[[datetime], int]] = {
        "stats": Sampler(control, snapshots, term).run,
        "alerts": AlertMonitor(control, snapshots, adaptors, term).run,
        "adaptors": lambda _now: adaptors.run(),
        "due adaptors": lambda _now: adaptors.count_due(),
        "channels": lambda _now: channel_trials.accept(control, adaptors, term),
    }
    return FeatureJobs(jobs, finish=adaptors.finish)
