"""Alerts: measures what the rules watch, and raises and clears each alert once."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from math import inf

from flowctl.broker.base import Depth, QueueSpec
from flowctl.errors import InvalidInput
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.alerts import Alert, Rule
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.flow import Processor, Socket
from flowctl.model.networks.schedule import Catchup
from flowctl.model.states import AgentStatus, CallStatus, Desired
from flowctl.planning.alert_rules import sentence
from flowctl.planning.alerts import (
    Key,
    Subject,
    judge,
)
from flowctl.planning.health import should_run
from flowctl.planning.rates import DepthHistory, seconds_until_full
from flowctl.planning.schedule import next_due
from flowctl.services.control import Control
from flowctl.services.maintenance import certificates
from flowctl.services.maintenance.certificates import Certificate
from flowctl.services.monitoring import alerts
from schedulerd.flow_cache import CachedFlows
from schedulerd.monitoring.event_adaptors import Adaptors
from schedulerd.monitoring.stats import agent_values
from schedulerd.snapshot import SnapshotReader

log = logging.getLogger(__name__)

Readings = dict[Subject, float | None]
BROKER = "broker"
CERTIFICATES_EVERY = 3600.0
"""Seconds between reads of the certificates, which need connections to the servers."""
_GONE = (AgentStatus.SUSPECT, AgentStatus.LOST)
_JUST_NOW = timedelta(minutes=2)
_MAX_FAILURES = 1000
"""Maximum failures per minute that are counted by processor."""


class AlertMonitor:
    """The queue trends and pending alerts of one term."""

    def __init__(
        self, control: Control, snapshots: SnapshotReader, adaptors: Adaptors, term: int
    ) -> None:
        self._control = control
        self._snapshots = snapshots
        self._adaptors = adaptors
        self._term = term
        self._since: Mapping[Key, float] = {}
        self._histories: dict[str, DepthHistory] = {}
        self._blocked_since: float | None = None
        self._certificates: dict[str, Certificate] = {}
        self._certificates_read_at = -inf

    def run(self, now: datetime) -> int:
        """Measure, raise and clear; return the number of changes."""
        rules = alerts.rules(self._control)
        raised = {_key(alert): alert for alert in self._control.store.alerts.list()}
        moment = self._control.clock.monotonic()
        adaptors = self._adaptors.statuses()
        blocked = self._snapshots.current().blocked
        readings = self._measured(now)
        readings["broker", "", BROKER, "blocked"] = self._blocked_for(bool(blocked), moment)
        readings |= {("adaptor", "", place, "failing"): time for place, time, _ in adaptors}
        readings |= self._expiries(now, moment)
        verdict = judge(rules, readings, frozenset(raised), self._since, moment)
        self._since = verdict.since
        reasons = {place: why for place, _, why in adaptors} | {BROKER: blocked}
        new = [
            _alert(rules, key, value, now, reasons.get(key[-1], ""))
            for key, value in verdict.raised
        ]
        over = [raised[key] for key in verdict.cleared]
        if new or over:
            self._control.store.alerts.change(new, over, term=self._term)
            for alert in new:
                log.warning("alert %s: %s", alert.rule, alert.sentence)
        return len(new) + len(over)

    def _blocked_for(self, is_blocked: bool, moment: float) -> float:
        """Return for how many seconds the broker has refused messages; 0 if it accepts them."""
        if not is_blocked:
            self._blocked_since = None
            return 0.0
        self._blocked_since = moment if self._blocked_since is None else self._blocked_since
        return max(1.0, moment - self._blocked_since)

    def _expiries(self, now: datetime, moment: float) -> Readings:
        """Return the seconds until each certificate expires."""
        if moment - self._certificates_read_at >= CERTIFICATES_EVERY:
            self._certificates_read_at = moment
            # Those of a server that does not respond now stay known.
            read = certificates.in_use(self._control.settings)
            self._certificates |= {found.name: found for found in read}
        return {
            ("certificate", "", found.name, "expires"): max(
                0.0, (found.expires_at - now).total_seconds()
            )
            for found in self._certificates.values()
        }

    def _measured(self, now: datetime) -> Readings:
        seen = self._snapshots.current()
        failed = self._failed(now)
        return {
            **self._queues(seen.model, seen.depths),
            **processor_readings(seen.fleet.processors, failed),
            **agent_readings(seen.fleet.agents, now),
            **self._schedules(seen.model, seen.fleet.processors, now),
        }

    def _queues(self, model: CachedFlows, depths: Mapping[str, Depth]) -> Readings:
        now = self._control.clock.monotonic()
        histories = {
            name: self._histories.get(name, DepthHistory()).add(depth.ready, now)
            for name, depth in depths.items()
        }
        self._histories = histories
        return dict(
            pair for spec in model.queues for pair in queue_readings(spec, depths, histories, now)
        )

    def _failed(self, now: datetime) -> Counter[tuple[str, str]]:
        wanted = CallFilter(
            since=now - timedelta(minutes=1), status=(CallStatus.FAILED,),
            limit=_MAX_FAILURES, most=_MAX_FAILURES,
        )  # fmt: skip
        traffic = self._control.store.traffic
        calls = traffic.calls.page(wanted)[0] if traffic.calls.count(wanted) else ()
        return Counter((call.network, call.socket.partition(".")[0]) for call in calls)

    def _schedules(
        self, model: CachedFlows, processors: Iterable[Processor], now: datetime
    ) -> Readings:
        firing = {
            (processor.network, processor.name) for processor in processors if should_run(processor)
        }
        due = [
            socket
            for socket in model.sockets
            if socket.spec.schedule
            and not socket.spec.schedule.paused
            and (socket.network, socket.processor) in firing
        ]
        fires = self._control.store.scheduling.last_fires() if due else {}
        return {
            ("schedule", socket.network, socket.name, "late"): seconds_overdue(
                socket, fires.get(socket.queue), now
            )
            for socket in due
        }


def queue_readings(
    spec: QueueSpec, depths: Mapping[str, Depth], histories: Mapping[str, DepthHistory], now: float
) -> Iterator[tuple[Subject, float | None]]:
    """Yield the measurements of a queue; unknown while the broker is unavailable."""
    name = spec.name
    network = name.partition(".")[0]
    depth = depths.get(name)
    ready = float(depth.ready) if depth else None
    if name.endswith(".dead"):
        yield ("queue", network, name, "dead"), ready
        return
    yield ("queue", network, name, "ready"), ready
    growing = full = None
    if depth and (history := histories.get(name)):
        growing = 0.0 if history.growing_since is None else now - history.growing_since
        seconds = seconds_until_full(depth.ready, history.growth, spec.max_length)
        full = inf if seconds is None else seconds
    yield ("queue", network, name, "growing"), growing
    if spec.max_length:
        yield ("queue", network, name, "full_in"), full


def processor_readings(
    processors: Iterable[Processor], failed: Mapping[tuple[str, str], int]
) -> Readings:
    """Return the missing concurrency and the failures of processors."""
    found: Readings = {}
    for processor in processors:
        if should_run(processor) and processor.spec.cpus:
            found["processor", processor.network, processor.name, "running"] = float(
                processor.running_cpus
            )
        failures = float(failed.get((processor.network, processor.name), 0))
        found["processor", processor.network, processor.name, "failures"] = failures
    return found


def agent_readings(agents: Iterable[Agent], now: datetime) -> Readings:
    """Return the usage of hosts, and the seconds of silence of suspect ones."""
    found: Readings = {}
    for agent in agents:
        if agent.requested_status is Desired.STOPPED or agent.status is AgentStatus.STOPPED:
            continue
        silent = agent.status in _GONE
        values = agent_values(agent)
        for metric in ("cpu", "memory", "disk"):
            found["agent", "", agent.name, metric] = None if silent else values[metric]
        seconds = max(1.0, (now - agent.heartbeat_at).total_seconds()) if silent else 0.0
        found["agent", "", agent.name, "silent"] = seconds
    return found


def seconds_overdue(socket: Socket, last: datetime | None, now: datetime) -> float | None:
    """Return for how many seconds a schedule is overdue; None if unknown."""
    schedule = socket.spec.schedule
    if schedule is None:
        return None
    anchor = max(last, socket.timed_at) if last else socket.timed_at
    if schedule.catchup is Catchup.SKIP:
        # Times that were due while there was no leader are omitted on purpose.
        anchor = max(anchor, now - _JUST_NOW)
    try:
        due = next_due(schedule, anchor)
    except InvalidInput:
        return None
    return max(0.0, (now - due).total_seconds()) if due else 0.0


def _key(alert: Alert) -> Key:
    return alert.rule, alert.kind, alert.network, alert.object


def _alert(rules: Iterable[Rule], key: Key, value: float, now: datetime, why: str) -> Alert:
    name, kind, network, thing = key
    rule = next(rule for rule in rules if rule.name == name)
    said = sentence(rule, network, thing, value)
    return Alert(
        rule=name, kind=kind, network=network, object=thing, severity=rule.severity, at=now,
        value=min(value, 1e12), sentence=f"{said}: {why}" if why else said,
    )  # fmt: skip
