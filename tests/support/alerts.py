"""The alerts of a cluster without daemons."""

from flowctl.features.alerts.services import alerts
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader


def raised_alerts(control: Control) -> dict[str, str]:
    """Measure once as the leader, and return the sentence of each rule that has an alert."""
    term = control.store.scheduling.acquire("test", 1e6).term
    snapshots = SnapshotReader(control, FlowCache(control), good_for=0)
    AlertMonitor(control, snapshots, Adaptors(control, term), term).run(control.clock.now())

    return {alert.rule: alert.sentence for alert in alerts.list_alerts(control)}
