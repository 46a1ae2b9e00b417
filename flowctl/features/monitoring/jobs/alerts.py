"""Alerts: measures what the rules watch, and raises and clears each alert once.

The sentence of an active alert follows the finding about its object, which `flowctl status` shows
too.
"""

import logging
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from math import inf

from msgspec.structs import replace

from flowctl.broker.base import Depth, QueueSpec
from flowctl.errors import InvalidInput
from flowctl.features.alerts.rules.alert_rules import MEASUREMENTS, sentence
from flowctl.features.alerts.rules.alerts import (
    Key,
    Subject,
    judge,
)
from flowctl.features.alerts.rules.reminders import Reminders
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.jobs.failed_runs import FailedRunMeter
from flowctl.features.monitoring.jobs.late_periods import LatePeriodMeter
from flowctl.features.monitoring.jobs.server_members import MemberMeter
from flowctl.features.monitoring.jobs.skipped_times import SkipMeter
from flowctl.features.monitoring.jobs.stalls import StallMeter
from flowctl.features.monitoring.jobs.stats import agent_values
from flowctl.features.monitoring.jobs.stranded import StrandedMeter
from flowctl.features.monitoring.services.certificates import Certificate
from flowctl.model.addresses import QueueName, is_dead, network_of, split_queue
from flowctl.model.cluster.alerts import METRICS, Alert, Rule
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.model.cluster.extensions import SchedulerExtensions
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.flow import Processor, Socket
from flowctl.model.networks.nodes import HOLDING
from flowctl.model.networks.schedule import Catchup
from flowctl.model.states import AgentStatus, Desired
from flowctl.planning.periods import due_time
from flowctl.planning.rates import DepthHistory, seconds_until_full
from flowctl.planning.schedule import next_due
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows
from flowctl.services.leader.snapshot import Snapshot, SnapshotReader
from flowctl.services.repairs.rollout_remedies import has_calls_to_retry
lazy from flowctl.features.alerts.services import alerts
lazy from flowctl.features.monitoring.rules import backup_findings
lazy from flowctl.features.monitoring.services import certificates, checks, task_failures
lazy from flowctl.planning import extension_findings, findings, rollout_reports, socket_state

log = logging.getLogger(__name__)

Readings = dict[Subject, float | None]
"""None means unknown, which changes no alert; the alert of a subject that is missing is cleared."""
Texts = Mapping[Subject, str]
Failures = Sequence[tuple[Finding, int]]
BLOCKED: Subject = ("broker", "", "broker", "blocked")
CERTIFICATES_EVERY = 3600.0
"""Seconds between reads of the certificates, which need connections to the servers."""
CERTIFICATES_AGAIN = 60.0
"""The same while an alert about one is active, or a server did not show its certificate."""
_TIMED_HERE = frozenset({"growing", "failing", "blocked"})
"""Metrics that are durations, which each leader counts from 0."""
_NOTICED_WITHIN = 15.0
"""Seconds in which a new leader notices such a condition."""
_GONE = (AgentStatus.SUSPECT, AgentStatus.LOST)
_MOST_OVERDUE = 100
"""The due schedules that one pass reads."""
_JUST_NOW = timedelta(minutes=2)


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
        self._histories: dict[QueueName, DepthHistory] = {}
        self._blocked_since: float | None = None
        self._certificates: dict[str, Certificate] = {}
        self._unknown_certificates: set[str] = set()
        self._certificates_read_at = -inf
        self._began = inf

        self._stalls = StallMeter(control)
        self._failed_runs = FailedRunMeter(control)
        self._late_periods = LatePeriodMeter(control)
        self._failures = task_failures.FailureMeter()
        self._members = MemberMeter(control)
        self._stranded = StrandedMeter(control)
        self._skips = SkipMeter(control)
        self._reminders = Reminders()

        self._without_work: tuple[object, Readings] = None, {}
        """The last inputs and results of `_read_flows`, if no call ran or waited."""
        self._without_troubles: deque[object] = deque(maxlen=2)
        """The inputs of the last passes, if `_read_troubles` found nothing in them."""

    def run(self, now: datetime) -> int:
        """Measure, raise and clear; return the number of changes."""
        rules = {rule.name: rule for rule in alerts.rules(self._control)}
        active = {_key(alert): alert for alert in self._control.store.alerts.list()}
        moment = self._control.clock.monotonic()
        snapshot = self._snapshots.current()

        tasks, troubles = self._read_troubles(snapshot, now)
        failures = checks.recent_failures(self._control, tasks)
        report = self._control.store.scheduling.extensions()
        described = {
            **troubles,
            **extension_readings(report, snapshot.fleet.agents),
            **self._skips.read(now),
            **self._late_periods.read(snapshot.model, active.values(), now),
            **task_readings(tasks, active.values()),
            **backup_readings(self._control.store.backups.records(), now),
            **self._members.read(snapshot.fleet.agents, is_blocked=bool(snapshot.blocked)),
        }
        if self._members.has_several_nodes:
            described |= self._stranded.read(
                snapshot, has_management=self._members.has_listed_nodes
            )

        readings, stalls = self._read_flows(snapshot, failures, rules, active, now)
        readings |= self._readings(snapshot, now, moment)
        readings |= self._expiries(active.values(), now, moment)
        readings |= {subject: value for subject, (value, _) in described.items()}
        self._began = min(self._began, moment)
        readings |= _continued(rules, active.values(), readings, moment - self._began)

        verdict = judge(rules.values(), readings, frozenset(active), self._since, moment)
        self._since = verdict.since

        texts = self._texts(snapshot, failures, now) if active or verdict.raised else {}
        texts = {**texts, **stalls, **{subject: text for subject, (_, text) in described.items()}}
        new = [_alert(rules[key[0]], key, value, now, texts) for key, value in verdict.raised]
        cleared = [active.pop(key) for key in verdict.cleared]

        if new or cleared:
            self._control.store.alerts.change(new, cleared, term=self._term)
            self._adaptors.note_changes()
            for alert in new:
                log.warning("alert %s: %s", alert.rule, alert.sentence)

        self._update(rules, list(active.values()), readings, texts, now)

        # Last, so that the monitor also notices a leader that cannot evaluate the alerts.
        if _can_work(snapshot):
            self._adaptors.call_watchdogs()
        return len(new) + len(cleared)

    def _read_troubles(
        self, snapshot: Snapshot, now: datetime
    ) -> tuple[task_failures.Failures, dict[Subject, tuple[float, str]]]:
        """Return the failing tasks, and the readings of canaries and failed runs.

        None of these appears without an event or a change of the fleet. Two passes must have found
        nothing, because failed attempts are read from the samples of the pass before.
        """
        inputs = snapshot.reading, snapshot.depths, self._control.store.events.mark()
        if self._without_troubles.count(inputs) == self._without_troubles.maxlen:
            return {}, {}

        tasks = self._failures.read(self._control)
        readings = dict(self._canaries(snapshot, now)) | self._failed_runs.read()
        has_rollouts = any(processor.rollout for processor in snapshot.fleet.processors)
        self._without_troubles.append(None if tasks or readings or has_rollouts else inputs)
        return tasks, readings

    def _update(
        self,
        rules: Mapping[str, Rule],
        active: Sequence[Alert],
        readings: Readings,
        texts: Texts,
        now: datetime,
    ) -> None:
        """Store the present text of active alerts, and the reminders that are due."""
        present = [_with_present_sentence(rules[alert.rule], alert, texts) for alert in active]
        present, due = self._reminders.check(rules, present, readings, now)
        changed = [new for old, new in zip(active, present, strict=True) if new != old]
        if changed or due:
            self._control.store.alerts.reword(changed, due, term=self._term)
        if due:
            self._adaptors.note_changes()

    def _read_flows(
        self,
        snapshot: Snapshot,
        failures: Failures,
        rules: Mapping[str, Rule],
        active: Mapping[Key, Alert],
        now: datetime,
    ) -> tuple[Readings, Texts]:
        """Return the readings of queues and processors, and the texts of stalls.

        While the fleet rests without work, these stay the same. Only those of pending and active
        alerts can then change a verdict, and the others are omitted.
        """
        failed = {(finding.network, finding.processor): count for finding, count in failures}
        inputs = snapshot.reading, snapshot.model.revision, snapshot.depths, failed, rules
        known_inputs, known = self._without_work
        if inputs == known_inputs and not snapshot.blocked:
            keys = (key for key in (*active, *self._since) if key[0] in rules)
            subjects = ((*key[1:], rules[key[0]].metric) for key in keys)
            return {subject: known[subject] for subject in subjects if subject in known}, {}
        stalls = self._stalls.read(snapshot, active.values(), now)
        readings = self._queues(snapshot.model, snapshot.depths)
        readings |= processor_readings(snapshot.fleet.processors, failed)
        readings |= {subject: seconds for subject, (seconds, _) in stalls.items()}
        self._without_work = (None, {}) if _may_have_work(snapshot) else (inputs, dict(readings))
        return readings, {subject: text for subject, (_, text) in stalls.items()}

    def _readings(self, snapshot: Snapshot, now: datetime, moment: float) -> Readings:
        adaptors = self._adaptors.statuses()
        return {
            **agent_readings(snapshot.fleet.agents, now),
            **self._schedules(snapshot.model, snapshot.fleet.processors, now),
            BLOCKED: self._seconds_blocked(bool(snapshot.blocked), moment),
            **{("adaptor", "", place, "failing"): time for place, time, _ in adaptors},
        }

    def _texts(self, snapshot: Snapshot, failures: Failures, now: datetime) -> Texts:
        """Return the text of the finding, or the cause, that belongs to each reading."""
        by_subject: dict[Subject, Finding | None] = {
            BLOCKED: snapshot.blocked,
            **queue_findings(snapshot),
        }

        for processor in snapshot.fleet.processors:
            if fault := socket_state.main_obstacle(processor, among=socket_state.FAULTS):
                by_subject["processor", processor.network, processor.name, "running"] = (
                    fault.finding
                )
        for failure, _ in failures:
            by_subject["processor", failure.network, failure.processor, "failures"] = failure

        for agent in snapshot.fleet.agents:
            silence = findings.silent_agent(agent)
            by_subject["agent", "", agent.name, "silent"] = silence

        for name, certificate in self._certificates.items():
            expiry = findings.certificate(name, certificate.expires_at, now)
            by_subject["certificate", "", name, "expires"] = expiry

        return {
            **{subject: finding.text for subject, finding in by_subject.items() if finding},
            **{
                ("adaptor", "", place, "failing"): why
                for place, _, why in self._adaptors.statuses()
            },
        }

    def _canaries(
        self, snapshot: Snapshot, now: datetime
    ) -> Iterator[tuple[Subject, tuple[float, str]]]:
        """Yield the age and the text of each verdict that people should know."""
        rollouts = self._control.store.rollouts
        active = (
            rollouts.active()
            if any(processor.rollout for processor in snapshot.fleet.processors)
            else []
        )
        ended = rollouts.ended_since(now - timedelta(seconds=rollout_reports.RECENT))

        for rollout, seconds in rollout_reports.needing_attention(active + ended, now):
            can_retry = has_calls_to_retry(self._control, rollout)
            text = rollout_reports.findings(rollout, can_retry=can_retry)[0].sentence
            yield ("rollout", rollout.network, rollout.name, rollout.state), (seconds, text)

    def _seconds_blocked(self, is_blocked: bool, moment: float) -> float:
        """Return for how many seconds the broker has refused messages; 0 if it accepts them."""
        if not is_blocked:
            self._blocked_since = None
            return 0.0
        self._blocked_since = moment if self._blocked_since is None else self._blocked_since
        return max(1.0, moment - self._blocked_since)

    def _expiries(self, active: Iterable[Alert], now: datetime, moment: float) -> Readings:
        """Return the seconds until each certificate expires."""
        alerted = {alert.object for alert in active if alert.kind == "certificate"}
        every = CERTIFICATES_AGAIN if alerted or self._unknown_certificates else CERTIFICATES_EVERY
        if moment - self._certificates_read_at >= every:
            self._certificates_read_at = moment
            # Those of a server that does not respond now stay known.
            read, self._unknown_certificates = certificates.survey(self._control.settings)
            self._certificates |= {certificate.name: certificate for certificate in read}
        seconds: dict[str, float | None] = {
            name: max(0.0, (certificate.expires_at - now).total_seconds())
            for name, certificate in self._certificates.items()
        }
        # Only the server can end its alert, also if an earlier leader has raised it.
        seconds |= dict.fromkeys(alerted & self._unknown_certificates)
        return {("certificate", "", name, "expires"): value for name, value in seconds.items()}

    def _queues(self, model: CachedFlows, depths: Mapping[QueueName, Depth]) -> Readings:
        now = self._control.clock.monotonic()

        # More runs that wait for a person or an event do not mean that workers fall behind.
        holding = {
            (processor.network, processor.name)
            for processor in model.processors
            if processor.spec.type in HOLDING
        }
        depths = {
            name: replace(depth, held=0) if model.consumers.get(name) in holding else depth
            for name, depth in depths.items()
        }

        histories = {
            name: self._histories.get(name, DepthHistory()).add(depth.waiting, now)
            for name, depth in depths.items()
        }
        self._histories = histories

        # The broker has a queue for dead letters only after a `ttl`.
        declared = {spec.name: spec for spec in model.queues}
        specs = (declared.get(name) or QueueSpec(name=name) for name in model.owners)
        return dict(pair for spec in specs for pair in queue_readings(spec, depths, histories, now))

    def _schedules(
        self, model: CachedFlows, processors: Iterable[Processor], now: datetime
    ) -> Readings:
        by_key = {(processor.network, processor.name): processor for processor in processors}
        due = [
            socket
            for socket in model.sockets
            if socket.spec.schedule and not socket.spec.schedule.paused
            if (processor := by_key.get((socket.network, socket.processor)))
            if socket_state.should_run(processor, socket.name)
        ]

        scheduling = self._control.store.scheduling
        fires: dict[str, datetime | None] = {**scheduling.last_fires()} if due else {}
        for socket in due:
            if size := socket.spec.schedule and socket.spec.schedule.period:
                fires[socket.queue] = scheduling.last_fire(socket.queue, size=size)
        late = {
            socket.queue: seconds_overdue(socket, fires.get(socket.queue), now) for socket in due
        }

        # A socket has one reading for all its schedules: that of the one that is due longest.
        schedules = self._control.store.schedules
        for stored in schedules.due_keyed(now, _MOST_OVERDUE, with_payload=False):
            if stored.check_at and stored.socket not in model.held:
                seconds = (now - stored.check_at).total_seconds()
                late[stored.socket] = max(late.get(stored.socket) or 0.0, seconds)

        return {("schedule", *split_queue(queue), "late"): late[queue] for queue in late}


def _can_work(snapshot: Snapshot) -> bool:
    """Return whether the broker accepts messages, and an agent can execute them."""
    serving = (AgentStatus.RUNNING, AgentStatus.DRAINING)
    return not snapshot.blocked and any(agent.status in serving for agent in snapshot.fleet.agents)


def _may_have_work(snapshot: Snapshot) -> bool:
    """Return whether calls may run or wait, so that readings change with time."""
    reports = filter(None, (worker.call_report for worker in snapshot.fleet.workers))
    return (
        snapshot.blocked is not None
        or any(worker.busy for worker in snapshot.fleet.workers)
        or any(report.long_calls or report.queue_waits for report in reports)
        or any(depth.total and not is_dead(name) for name, depth in snapshot.depths.items())
    )


def _continued(
    rules: Mapping[str, Rule], active: Iterable[Alert], readings: Readings, term_age: float
) -> Iterator[tuple[Subject, float]]:
    """Yield the durations in the alerts of an earlier leader, to replace this leader's readings.

    A new leader counts durations from 0, which would clear an alert such as "growing for 10
    minutes". So the alert's value counts until the reading reaches it, if the condition has lasted
    for the whole term. Of several alerts about one subject, the largest value is yielded last.
    """
    for alert in sorted(active, key=lambda alert: alert.value):
        if (rule := rules.get(alert.rule)) and rule.metric in _TIMED_HERE:
            subject = alert.kind, alert.network, alert.object, rule.metric
            seconds = readings.get(subject) or 0.0
            if max(1.0, term_age - _NOTICED_WITHIN) <= seconds < alert.value:
                yield subject, alert.value


def queue_readings(
    spec: QueueSpec,
    depths: Mapping[QueueName, Depth],
    histories: Mapping[QueueName, DepthHistory],
    now: float,
) -> Iterator[tuple[Subject, float | None]]:
    """Yield the measurements of a queue; unknown while the broker is unavailable."""
    name = spec.name
    network = network_of(name)
    depth = depths.get(name)
    # The metric `ready` includes held calls, which wait in the database for a limit.
    ready = float(depth.waiting) if depth else None

    if is_dead(name):
        yield ("queue", network, name, "dead"), ready
        return
    yield ("queue", network, name, "ready"), ready

    growing = full = None
    if depth and (history := histories.get(name)):
        growing = 0.0 if history.growing_since is None else now - history.growing_since
        # The history includes held calls. If the broker has no message, its queue is not filling.
        growth = history.growth if depth.ready else 0.0
        seconds = seconds_until_full(depth.ready, growth, spec.max_length)
        full = inf if seconds is None else seconds

    yield ("queue", network, name, "growing"), growing
    if spec.max_length:
        yield ("queue", network, name, "full_in"), full


def queue_findings(seen: Snapshot) -> dict[Subject, Finding | None]:
    """Return the dead letters of queues, and why others are not consumed."""
    processors = {
        (processor.network, processor.name): processor for processor in seen.fleet.processors
    }

    by_subject: dict[Subject, Finding | None] = {}
    for queue, owner in seen.model.owners.items():
        depth = seen.depths.get(queue)
        network = network_of(queue)
        if not (depth and depth.waiting and owner in processors):
            continue

        if queue in seen.model.consumers:
            obstacle = socket_state.main_obstacle(processors[owner], seen.model.targets[queue])
            cause = obstacle.finding if obstacle else None
            by_subject |= {("queue", network, queue, key): cause for key in METRICS["queue"]}
        else:
            letters = findings.dead_letters(queue, owner[1], depth.total)
            by_subject["queue", network, queue, "dead"] = letters

    return by_subject


def processor_readings(
    processors: Iterable[Processor], failed: Mapping[tuple[str, str], int]
) -> Readings:
    """Return the missing concurrency and the failures of processors."""
    readings: Readings = {}
    for processor in processors:
        if processor.spec.concurrency and socket_state.should_run(processor):
            readings["processor", processor.network, processor.name, "running"] = float(
                processor.running_concurrency
            )
        failures = float(failed.get((processor.network, processor.name), 0))
        readings["processor", processor.network, processor.name, "failures"] = failures
    return readings


def task_readings(
    tasks: task_failures.Failures, active: Iterable[Alert]
) -> dict[Subject, tuple[float, str]]:
    """Return the failed attempts and the text of each task whose attempts fail."""
    readings: dict[Subject, tuple[float, str]] = {
        ("task", alert.network, alert.object, "failing_attempts"): (0.0, "")
        for alert in active
        if alert.kind == "task"
    }
    for task, failures in tasks.items():
        if failures.has_failing_attempts:
            text = findings.failing_attempts(*task, failures).text
            count = max(failures.attempts, failures.retried)
            readings["task", *task, "failing_attempts"] = count, text
    return readings


def agent_readings(agents: Iterable[Agent], now: datetime) -> Readings:
    """Return the usage of hosts, and the seconds of silence of suspect ones."""
    readings: Readings = {}
    for agent in agents:
        if agent.requested_status is Desired.STOPPED or agent.status is AgentStatus.STOPPED:
            continue
        silent = agent.status in _GONE
        values = agent_values(agent)
        for metric in ("cpu", "memory", "disk"):
            readings["agent", "", agent.name, metric] = None if silent else values[metric]

        offered = agent.resources.offer.memory
        percent = 100 * agent.resources.memory_used / offered if offered else 0.0
        readings["agent", "", agent.name, "offered_memory"] = None if silent else percent

        is_measured = not silent and agent.resources.disk_total
        free = float(agent.resources.disk_free) if is_measured else None
        readings["agent", "", agent.name, "disk_free"] = free
        seconds = max(1.0, (now - agent.heartbeat_at).total_seconds()) if silent else 0.0
        readings["agent", "", agent.name, "silent"] = seconds
    return readings


def extension_readings(
    report: SchedulerExtensions, agents: Iterable[Agent]
) -> dict[Subject, tuple[float, str]]:
    """Return 1 and the text for faulty extensions and unhealthy hosts, and 0 for the others."""
    by_subject: dict[Subject, Finding | None] = {
        ("extension", "", f"{kind}.{name}", "faulty"): None
        for kind, names in (report.installed or {}).items()
        for name in names
    }

    for fault in report.faults:
        finding = extension_findings.scheduler_fault(fault, fault.processors)
        by_subject["extension", "", f"{fault.kind}.{fault.name}", "faulty"] = finding

    for agent in agents:
        if agent.status is not AgentStatus.RUNNING:
            continue
        for extension in agent.resources.extensions:
            subject = "extension", "", f"{agent.name}.{extension.kind}.{extension.name}", "faulty"
            by_subject[subject] = (
                extension_findings.host_fault(agent.name, extension) if extension.fault else None
            )
            by_subject["agent", "", agent.name, "unhealthy"] = extension_findings.unhealthy(agent)

    return {
        subject: (1.0, problem.text) if problem else (0.0, "")
        for subject, problem in by_subject.items()
    }


def backup_readings(
    records: Sequence[BackupRecord], now: datetime
) -> dict[Subject, tuple[float, str]]:
    """Return the age of the last good backup with its text, if backups are automatic."""
    seconds = backup_findings.seconds_without_backup(records, now)
    if seconds is None:
        return {}
    return {
        ("backup", "", AUTOMATIC, "age"): (seconds, backup_findings.describe_delay(records, now))
    }


def seconds_overdue(socket: Socket, last: datetime | None, now: datetime) -> float | None:
    """Return for how many seconds a schedule is overdue; None if unknown."""
    schedule = socket.spec.schedule
    if schedule is None:
        return None
    anchor = max(due_time(schedule, last), socket.timed_at) if last else socket.timed_at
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


def _alert(rule: Rule, key: Key, value: float, now: datetime, texts: Texts) -> Alert:
    _, kind, network, name = key
    text = texts.get((kind, network, name, rule.metric), "")
    return Alert(
        rule=rule.name,
        kind=kind,
        network=network,
        object=name,
        severity=rule.severity,
        at=now,
        value=min(value, 1e12),
        sentence=sentence(rule, network, name, value, text),
    )


def _with_present_sentence(rule: Rule, alert: Alert, texts: Texts) -> Alert:
    text = texts.get((alert.kind, alert.network, alert.object, rule.metric), "")
    # An alert that outlasts its finding is about to be cleared, and keeps the last words.
    if not (text or rule.metric in MEASUREMENTS):
        return alert
    return replace(alert, sentence=sentence(rule, alert.network, alert.object, alert.value, text))
