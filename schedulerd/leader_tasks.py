"""The tasks of a leader, created for each term."""

from __future__ import annotations

from flowctl.services.control import Control
from flowctl.services.queues.timers import CancelledTimers, Dispatcher
from schedulerd.fleet.autoscale import Autoscaler
from schedulerd.fleet.planner import Planner
from schedulerd.flow_cache import FlowCache
from schedulerd.monitoring.alerts import AlertMonitor
from schedulerd.monitoring.event_adaptors import Adaptors
from schedulerd.monitoring.stats import Sampler
from schedulerd.policy import Policy
from schedulerd.queues.outbox import LeasedCalls
from schedulerd.queues.queue_requests import QueueRequests
from schedulerd.queues.queues import QueueSync
from schedulerd.queues.unrun_calls import UnrunCalls
from schedulerd.schedules.cron import Cron
from schedulerd.snapshot import SnapshotReader


class LeaderTasks:
    """The tasks of one term; they keep no state of earlier terms."""

    def __init__(self, control: Control, policy: Policy, term: int, *, observe: bool) -> None:
        self.term = term
        self.flow_cache = FlowCache(control)
        self.planner = Planner(control, policy, term, observe=observe)
        self.cron = Cron(control, self.flow_cache, term)
        snapshots = SnapshotReader(control, self.flow_cache)
        self.autoscaler = Autoscaler(control, self.flow_cache, snapshots.quiet)
        self.queues = QueueSync(control, self.flow_cache, policy.queues_every, snapshots.quiet)
        self.claims = LeasedCalls(control)
        self.timers = Dispatcher(control)
        self.cancelled_timers = CancelledTimers(control)
        self.unrun_calls = UnrunCalls(control, self.flow_cache)
        self.queue_requests = QueueRequests(control)
        self.adaptors = Adaptors(control, term)
        self.sampler = Sampler(control, snapshots, term)
        self.alert_monitor = AlertMonitor(control, snapshots, self.adaptors, term)
