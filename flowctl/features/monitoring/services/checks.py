"""The checks of a running cluster, for `status`, `why`, `doctor` and the cockpit.

`observe` reads what several checks need, and `run` returns the findings of all `CHECKS`. Conditions
and words that alerts, waits or listings need too are in `planning/findings.py`.
"""

import dataclasses
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

from msgspec.structs import replace

from flowctl.base.clock import host_offset
from flowctl.base.text.formatting import age, duration
from flowctl.errors import BrokerUnavailable, Denied
from flowctl.features.alerts.rules.alert_rules import (
    CHECKED_RULES,
    MEMBER_RULES,
    NO_PROGRESS,
    QUEUE_FULL,
    SERVER_MISSING,
    STRANDED_CALLS,
    STRANDED_MESSAGES,
)
from flowctl.features.monitoring.services.flow_graphs import group_by
from flowctl.features.monitoring.services.task_failures import Failures, Task
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    network_of,
    processor_of,
    socket_of,
    socket_queue,
    split_queue,
)
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.failing_tasks import TaskFailures
from flowctl.model.calls.joining import IncompleteJoins
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.cluster.alerts import subject
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Agent, Lease, Worker
from flowctl.model.cluster.hosts import Host
from flowctl.model.cluster.servers import Member
from flowctl.model.cuts import ALL, Cut
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.schedule import Catchup, Overlap
from flowctl.model.networks.webhooks import REFUSED
from flowctl.model.states import DeploymentStatus
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control
from flowctl.services.object_names import scope, unknown_network_error
lazy from flowctl.features.alerts.services import alerts
lazy from flowctl.features.monitoring.rules import (
    backup_findings,
    daemon_findings,
    executor_findings,
    server_findings,
    stalls,
)
lazy from flowctl.features.monitoring.services import (
    keyed_schedule_checks,
    task_failures,
    usual_durations,
)
lazy from flowctl.planning import findings, liveness, load_findings, rollout_reports, socket_state
lazy from flowctl.services.access import accounts
lazy from flowctl.services.calls import run_states
lazy from flowctl.services.cluster import extensions, fleet, health, obstacles
lazy from flowctl.services.editing.library import find_outdated
lazy from flowctl.services.networks import unfinished_removals
lazy from flowctl.services.networks.outdated_copies import check as check_outdated_copies
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs import remedies, unhandled_failures
lazy from flowctl.services.waits import blocked_messages

_LONG_TRANSACTION = 60.0
_SKEW = 5.0
"""Maximum seconds that a heartbeat may be in the future."""
_RECENT_REFUSAL = timedelta(minutes=10)
_RECENT_SKIP = timedelta(hours=1)
_RECENT_POISON = timedelta(hours=1)
_LONG_OVERLAP = timedelta(hours=1)
_MOST_SKIPS = 1000


@dataclass(frozen=True)
class Observation:
    """A network, or all, with the daemons and servers at about one moment."""

    control: Control
    network: str
    leader: Lease | None
    agents: Sequence[Agent]
    workers: Sequence[Worker]
    processors: Sequence[Processor]
    queues: Sequence[QueueRow] | None
    """None if the broker did not respond, or was left out."""
    servers: Sequence[Finding]
    """Why the database or the broker accepts no changes."""
    members: Sequence[Member] = ()
    """The members of the servers, if the caller has surveyed them; otherwise alerts name faults."""


def observe(
    control: Control, network: str = "", *, with_broker: bool = True, may_write: bool = True
) -> Observation:
    """Read a network, or all.

    Only with `may_write` is the database probed by a write without effect.
    """
    network = scope(control, network)
    workers = control.store.fleet.workers(network=network)
    processors = health.with_live_status(control, network, workers)
    database = obstacles.database(control) if may_write else None
    rows, broker = _read_queues(control, network, processors) if with_broker else (None, None)

    return Observation(
        control=control,
        network=network,
        leader=fleet.leader(control),
        agents=fleet.observed_agents(control),
        workers=workers,
        processors=processors,
        queues=rows,
        servers=list(filter(None, (database, broker))),
    )


def with_members(observation: Observation, members: Sequence[Member]) -> Observation:
    """Add a survey; if all servers of a host are silent, its agent may miss no heartbeat."""
    now = observation.control.clock.now()
    overdue = liveness.with_overdue(observation.agents, now, has_scheduler=True, late=1.0)
    agents = [
        judged if server_findings.is_absent(agent.name, members) else agent
        for agent, judged in zip(observation.agents, overdue, strict=True)
    ]
    return dataclasses.replace(observation, agents=agents, members=members)


def _read_queues(
    control: Control, network: str, processors: Sequence[Processor]
) -> tuple[list[QueueRow] | None, Finding | None]:
    try:
        rows = queues.list_with_orphans(control, network)
    except BrokerUnavailable as error:
        return None, findings.blocked_broker(error.message, error.remedy)
    explained = blocked_messages.explain_queues(control, rows, network, processors)
    return explained, obstacles.broker(control)


def run(seen: Observation) -> list[Finding]:
    """Return the findings of all checks that the user may run, causes before their effects."""
    all_findings = list(seen.servers)
    for check in CHECKS:
        with suppress(Denied):
            all_findings += check(seen)
    return distinct(all_findings)


def distinct(all_findings: Iterable[Finding]) -> list[Finding]:
    """Return the first finding of each text in each network."""
    first: dict[tuple[str, str], Finding] = {}
    for finding in all_findings:
        first.setdefault((finding.network, finding.text), finding)
    return list(first.values())


def _network(observation: Observation) -> Iterator[Finding]:
    if error := unknown_network_error(observation.control, observation.network):
        yield Finding("network", Severity.ERROR, error.message, error.remedy)


def _removals(observation: Observation) -> Iterator[Finding]:
    for entry in unfinished_removals.find(observation.control, observation.network):
        text = f"the deletion of {entry.network} is not complete"
        remedy = f"if it was interrupted: {unfinished_removals.command_for(entry.network)}"
        yield Finding("network", Severity.NOTICE, text, remedy, network=entry.network)


def _members(observation: Observation) -> Iterator[Finding]:
    return server_findings.of_members(observation.members)


def _daemons(observation: Observation) -> Iterator[Finding]:
    yield from findings.missing_daemons(observation.leader, observation.agents)
    hosts: Sequence[Host] = ()
    if any(map(findings.silent_agent, observation.agents)):
        with suppress(Denied):
            hosts = fleet.hosts(observation.control)
    for agent in observation.agents:
        yield from findings.of_agent(agent, observation.workers, hosts)


def _loads(observation: Observation) -> Iterator[Finding]:
    # Also the workers of other networks, which may be the cause.
    read_workers = observation.control.store.fleet.workers
    for agent in filter(load_findings.is_short_of_memory, observation.agents):
        yield from load_findings.exceeded_memory(agent, read_workers(agent=agent.name))

    saturated, idle = load_findings.find_saturated(observation.agents)
    for agent in saturated:
        yield load_findings.saturation(agent, read_workers(agent=agent.name), idle)


def _hosts(observation: Observation) -> Iterator[Finding]:
    hosts = fleet.hosts(observation.control)
    yield from daemon_findings.missing_standbys(fleet.schedulers(observation.control), hosts)
    yield from daemon_findings.incomplete_hosts(hosts)
    if exposed := list(daemon_findings.exposed_owner(hosts)):
        with suppress(Denied):
            yield from exposed if accounts.has_developers(observation.control) else ()
    workers = fleet.with_releases(observation.control, observation.workers)
    yield from daemon_findings.outdated_workers(workers, observation.agents, hosts)


def _backups(observation: Observation) -> Iterator[Finding]:
    control = observation.control
    if not control.limits():  # the others see no backups
        yield from backup_findings.of_backups(
            control.store.backups.records(),
            fleet.hosts(control),
            control.clock.now(),
            is_production=control.settings.production,
        )


def _extensions(observation: Observation) -> Iterator[Finding]:
    return extensions.find_problems(observation.control, observation.leader, observation.processors)


def _processors(observation: Observation) -> Iterator[Finding]:
    """Yield the faults of processors, and then the requests that their statuses do not show."""
    for processor in observation.processors:
        if fault := socket_state.main_obstacle(processor, among=socket_state.FAULTS):
            yield fault.finding
        elif error := findings.in_error(processor):
            yield error  # its previous version serves all calls
    for processor in observation.processors:
        for request in socket_state.find_obstacles(processor, among=socket_state.BESIDE_STATUS):
            yield request.finding
    for processor in observation.processors:
        for request in socket_state.held_sockets(processor).values():
            yield request.finding


def _executors(observation: Observation) -> Iterator[Finding]:
    reporting = list(filter(executor_findings.has_findings, observation.workers))
    for processor in observation.processors:
        yield from executor_findings.of_executors(processor, reporting)


def _progress(observation: Observation) -> Iterator[Finding]:
    """Yield the stalled processors, which only the scheduler knows, and other long calls."""
    named = set()
    for alert in alerts.list_stalls(observation.control, observation.network):
        named.add(call_id := stalls.named_call(alert.sentence))
        yield findings.stalled(alert, call_id)

    agents = {agent.name for agent in observation.agents if agent.status in stalls.REPORTING}
    workers = group_by(
        (worker for worker in observation.workers if worker.agent in agents),
        lambda worker: (worker.network, worker.processor),
    )

    now = observation.control.clock.now()
    for processor in observation.processors:
        own = workers.get((processor.network, processor.name), ())
        longest = partial(usual_durations.longest, observation.control, processor)
        for call, text in stalls.find_unusual(processor, own, longest, now):
            if (call_id := call.id[: stalls.SHORT_ID]) not in named:
                notice = findings.about(processor, text, f"flowctl cancel {call_id} ends it")
                yield replace(notice, check=findings.PROGRESS, running_call=call_id)


def _deployments(observation: Observation) -> Iterator[Finding]:
    for deployment in fleet.deployments(observation.control, observation.network):
        if deployment.status is DeploymentStatus.LOST:
            yield findings.failed_deployment(deployment)


def _rollouts(observation: Observation) -> Iterator[Finding]:
    if any(processor.rollout for processor in observation.processors):
        for rollout in observation.control.store.rollouts.active(observation.network):
            yield from rollout_reports.findings(rollout)


def _queues(observation: Observation) -> Iterator[Finding]:
    return filter(None, map(blocked_messages.finding, observation.queues or ()))


def _joins(observation: Observation) -> Iterator[Finding]:
    """Yield the joins that their runs cannot complete, and those that wait too long.

    A join waits too long if it has waited long without being meant to.
    """
    now = observation.control.clock.now()
    incomplete = observation.control.store.traffic.joins.incomplete
    expected = [
        socket_queue(processor.network, processor.name, socket.name)
        for processor in observation.processors
        for socket in processor.spec.sockets
        if socket.join.field or socket.join.timeout
    ]

    explained: dict[str, IncompleteJoins] = {}
    # `runs` selects joins whose run has `failed` or `ended`, and at last any (""). A later cause is
    # reported for a socket only if it covers more joins, or older ones.
    for runs in findings.JOIN_CAUSES:
        before = now - (findings.BRIEF_JOIN if runs else findings.LONG_JOIN)
        for joins in incomplete(
            observation.network, before, runs=runs, without=() if runs else expected
        ):
            known = explained.get(joins.socket)
            if known is None or joins.count > known.count or joins.oldest_at < known.oldest_at:
                explained[joins.socket] = joins
                noun = "gather" if _gathers(observation.control, joins.socket) else "join"
                yield findings.incomplete_joins(joins, now, runs, noun)


def _gathers(control: Control, queue: QueueName) -> bool:
    network, socket = split_queue(queue)
    plugs = control.store.flows.plugs(network)
    return any(plug.spec.gather and plug.spec.target == socket for plug in plugs)


def _webhooks(observation: Observation) -> Iterator[Finding]:
    if any(
        socket.webhook for processor in observation.processors for socket in processor.spec.sockets
    ):
        yield from refused_deliveries(observation.control, observation.network)


def refused_deliveries(control: Control, network: str) -> list[Finding]:
    """Return a finding for each recent reason for which a webhook refused deliveries."""
    now = control.clock.now()
    events = control.store.events.list(
        "socket",
        network=network,
        action=REFUSED,
        since=now - _RECENT_REFUSAL,
        limit=ALL,
        newest=True,
    )

    return distinct(
        Finding(
            "webhooks",
            Severity.WARNING,
            f"webhook {event.object} refused deliveries: {event.note}",
            details=f" ({age(event.at, now)} ago)",
            kind="socket",
            name=event.object,
            network=event.network,
            processor=processor_of(SocketName(event.object)),
        )
        for event in reversed(events)
    )


def _recent_skips(observation: Observation) -> list[Event]:
    return observation.control.store.events.list(
        "schedule",
        network=observation.network,
        action="missed",
        since=observation.control.clock.now() - _RECENT_SKIP,
        newest=True,
        limit=_MOST_SKIPS,
    )


def _silent_schedules(observation: Observation) -> Iterator[Finding]:
    yield from keyed_schedule_checks.stranded(observation.control, observation.network)
    if observation.leader:
        yield from keyed_schedule_checks.not_fired(observation.control, observation.processors)


def _overlapping(observation: Observation, events: Sequence[Event]) -> Iterator[Finding]:
    """Yield the run-time schedules that a run holds, and what was not checked."""
    skipping, cuts = keyed_schedule_checks.skipping(observation.control, events)
    if len(events) >= _MOST_SKIPS:
        cuts += (Cut(f"only the newest {_MOST_SKIPS:,} skipped times of schedules were checked"),)
    for cut in cuts:
        yield Finding(
            "schedules",
            Severity.NOTICE,
            cut.note,
            "flowctl events schedule",
            network=observation.network,
        )

    for stored in skipping:
        if not stored.schedule.paused:
            yield from _held_schedule(
                observation.control, stored.socket, stored.fire_name, stored.name
            )


def _schedules(observation: Observation) -> Iterator[Finding]:
    """Yield the times that `overlap` or the default of `catchup` has just left out."""
    store = observation.control.store
    events = _recent_skips(observation)
    yield from _overlapping(observation, events)

    skips = [event for event in events if f"catchup: {Catchup.ONCE}" in event.note]
    if not skips:
        return
    yield from keyed_schedule_checks.missed(observation.control, skips)

    for socket in store.flows.sockets(observation.network):
        if not (socket.spec.schedule and socket.spec.schedule.cron):
            continue
        for event in skips:
            if (event.network, event.object) == (socket.network, socket.name):
                yield Finding(
                    "schedules",
                    Severity.NOTICE,
                    f"schedule {socket.name} has {event.note}",
                    f"flowctl schedule backfill {socket.address} --from TIME",
                    kind="socket",
                    name=socket.name,
                    network=socket.network,
                    processor=socket.processor,
                )


def _held_schedules(observation: Observation) -> Iterator[Finding]:
    """Yield the schedules whose due times do not run because of a run that may wait for long."""
    control = observation.control
    for processor in observation.processors:
        for socket in processor.spec.sockets:
            schedule = socket.schedule
            if schedule is None or schedule.paused or schedule.overlap is Overlap.ALLOW:
                continue
            queue = socket_queue(processor.network, processor.name, socket.name)
            yield from _held_schedule(control, queue, queue, socket_of(queue))


def _held_schedule(
    control: Control, queue: QueueName, fire_name: QueueName, name: str
) -> Iterator[Finding]:
    if run := _find_holding_run(control, fire_name):
        yield Finding(
            "schedules",
            Severity.NOTICE,
            f"schedule {name} is held by run {run.id}",
            f"flowctl trace {run.id}; to end it: flowctl cancel --run {run.id}",
            details=f": {run.reason}",
            kind="socket",
            name=socket_of(queue),
            network=network_of(queue),
            processor=processor_of(socket_of(queue)),
        )


def _find_holding_run(control: Control, queue: QueueName) -> RunState | None:
    """Return a run that has kept the last due time from running: for a person, or for long."""
    scheduling = control.store.scheduling
    last_run = scheduling.last_fire(queue, called=True)
    if last_run is None or last_run == scheduling.last_fire(queue):
        return None
    is_long = control.clock.now() - last_run > _LONG_OVERLAP
    for run in run_states.holding_schedule(control, queue):
        if run.count(RunStatus.APPROVAL) or (is_long and run.status is not RunStatus.RUNNING):
            return run
    return None


def _failures(observation: Observation) -> Iterator[Finding]:
    """Report failing tasks and failed runs; a single call only once, with its run's remedy."""
    control = observation.control
    of_runs = []
    with suppress(Denied):
        of_runs = [finding for finding, _ in failed_runs(control, observation.network)]
    poisoned = _poisoned_calls(control, observation.network)
    yield from poisoned

    named = {finding.name for finding in (*of_runs, *poisoned)}
    for task, failures in task_failures.read(control, observation.network).items():
        for finding, count in _failed_calls(control, {task: failures}):
            if count > 1 or finding.name not in named:
                yield finding
        if failures.has_failing_attempts:
            yield findings.failing_attempts(*task, failures)
    yield from of_runs


def _poisoned_calls(control: Control, network: str) -> list[Finding]:
    since = control.clock.now() - _RECENT_POISON
    tasks = control.store.traffic.recent_failures.poisoned(network, since)
    return [findings.poisoned_calls(t.network, t.socket, t.last, t.calls) for t in tasks]


def recent_failures(control: Control, tasks: Failures | None = None) -> list[tuple[Finding, int]]:
    """Return a finding and a count for each processor whose calls failed in the last minute."""
    by_processor: dict[tuple[str, str], dict[Task, TaskFailures]] = {}
    for task, failures in (task_failures.read(control) if tasks is None else tasks).items():
        by_processor.setdefault((task[0], processor_of(task[1])), {})[task] = failures
    return [pair for group in by_processor.values() for pair in _failed_calls(control, group)]


def _failed_calls(control: Control, tasks: Failures) -> Iterator[tuple[Finding, int]]:
    """Yield the finding about the failed calls of some tasks of one processor, if they have any."""
    failed = {socket: failures for (_, socket), failures in tasks.items() if failures.calls}
    if calls := [failures.last for failures in failed.values() if failures.last]:
        last = max(calls, key=lambda call: call.finished_at or control.clock.now())
        has_several = len(control.store.flows.sockets(last.network, processor_of(last.socket))) > 1
        counts = {socket: failures.calls for socket, failures in failed.items()}
        count = sum(counts.values())
        runs = failed[last.socket].runs if len(failed) == 1 else 0
        named = counts if has_several else None
        yield findings.failed_calls(last, count, "in the last minute", named, runs), count


def failed_runs(control: Control, network: str = "") -> list[tuple[Finding, int]]:
    """Return a finding and a count for each network whose runs failed without a dead letter."""
    by_network: dict[str, list[Call]] = {}
    calls, cuts = unhandled_failures.find(control, network)
    for call in calls:
        by_network.setdefault(call.network, []).append(call)
    return [
        _failed_runs_of(control, by_network[name], is_cut=bool(cuts)) for name in sorted(by_network)
    ]


def _failed_runs_of(
    control: Control, newest_first: Sequence[Call], *, is_cut: bool
) -> tuple[Finding, int]:
    last = newest_first[0]
    count = len({call.run_id for call in newest_first})
    remedy = remedies.of_failure(control, last, has_no_letter=True)
    return findings.failed_runs(last, count, remedy, is_cut=is_cut), count


def _library(observation: Observation) -> Iterator[Finding]:
    processors: dict[str, Processor] = {
        processor.address: processor
        for processor in observation.processors
        if processor.spec.library
    }
    if processors:
        for outdated in find_outdated(observation.control, processors.values()):
            yield findings.about(processors[outdated.address], outdated.text, outdated.remedy)


def _copies(observation: Observation) -> Iterator[Finding]:
    """Yield the networks whose copies of another network, used as a processor, are outdated."""
    if users := {
        processor.network for processor in observation.processors if processor.spec.network
    }:
        yield from filter(
            None, (check_outdated_copies(observation.control, name) for name in sorted(users))
        )


def _clocks(observation: Observation) -> Iterator[Finding]:
    """Check the clock of this host, and of agents that cannot compare theirs to the database."""
    clock = observation.control.clock
    wrong_clocks = [findings.wrong_clock(round(host_offset(clock)))]
    for agent in observation.agents:
        ahead = (agent.heartbeat_at - clock.now()).total_seconds()
        if ahead > _SKEW and not agent.resources.clock_offset:
            wrong_clocks.append(findings.wrong_clock(round(ahead), agent.name))
    return filter(None, wrong_clocks)


def _transactions(observation: Observation) -> Iterator[Finding]:
    if observation.control.store.events.has_moved():
        text = (
            "the database was moved from another server:"
            " `listen`, adaptors and counters of calls wait until its events are renumbered"
        )
        remedy = "the scheduler does that when it runs; or: flowctl db migrate"
        yield Finding("transactions", Severity.NOTICE, text, remedy)

    since = observation.control.store.events.first_held_at()
    seconds = (observation.control.clock.now() - since).total_seconds() if since else 0.0
    if seconds >= _LONG_TRANSACTION:
        text = (
            f"a transaction in the database has been open for {duration(seconds)}:"
            " `listen`, adaptors and counters of calls wait for it"
        )
        remedy = "end it: see backend_xid in pg_stat_activity"
        yield Finding("transactions", Severity.NOTICE, text, remedy)


def _alerts(observation: Observation) -> Iterator[Finding]:
    """Yield the active alerts about what only the scheduler measures."""
    checked = server_findings.checked_objects(observation.members)
    empty = {row.name for row in observation.queues or () if row.ready == 0}
    for alert in alerts.list_alerts(observation.control, observation.network):
        if alert.rule in CHECKED_RULES or alert.rule == NO_PROGRESS:
            continue
        if alert.rule in MEMBER_RULES and alert.object in checked:
            continue
        if alert.rule == QUEUE_FULL and alert.object in empty:  # the alert clears with a delay
            continue

        needs_attention = alert.severity == "critical" or alert.rule == STRANDED_MESSAGES
        severity = Severity.WARNING if needs_attention else Severity.NOTICE
        kind, name = subject(alert.kind, alert.object, alert.name)
        readers = (
            row.reader for row in observation.queues or () if (kind, name) == ("queue", row.name)
        )
        # Firewalls often admit only the members to Patroni and etcd, so the leader checks those.
        is_problem = alert.kind == "adaptor" or alert.rule in (SERVER_MISSING, STRANDED_CALLS)
        yield Finding(
            "alerts",
            Severity.ERROR if is_problem else severity,
            alert.sentence,
            details=f", since {age(alert.at, observation.control.clock.now())}",
            kind=kind,
            name=name,
            network=alert.network,
            processor=processor_of(SocketName(name))
            if kind in ("processor", "socket")
            else next(readers, ""),
        )


CHECKS: tuple[Callable[[Observation], Iterable[Finding]], ...] = (
    _network,
    _removals,
    _members,
    _daemons,
    _loads,
    _hosts,
    _backups,
    _extensions,
    _processors,
    _executors,
    _progress,
    _deployments,
    _rollouts,
    _queues,
    _failures,
    _joins,
    _webhooks,
    _silent_schedules,
    _schedules,
    _held_schedules,
    _library,
    _copies,
    _clocks,
    _transactions,
    _alerts,
)
