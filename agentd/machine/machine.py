"""All decisions of agentd: inputs in, commands out, without I/O or clock.

An input only updates the recorded state; then each deployment is asked for the commands it needs.
So the order of inputs does not matter, and a missed input costs one tick.

Invariants: no deployment has two workers; what is not desired is stopped; what cannot be known (the
database is unavailable, a recovered worker before the first read) is left alone.

Ticks skip an idle deployment that only waits for its next message (`idle_deployments.py`).
"""

from collections.abc import Callable, Iterator
from functools import singledispatchmethod
from math import inf

from agentd.machine.daemon_actions import (
    BuildCanary,
    Command,
    Exit,
    OfferCanary,
    ReportAgent,
    ReportDeployment,
    ReportWorker,
)
from agentd.machine.deployment_state import (
    DeploymentState,
    Timeouts,
    WorkerProcess,
    decide,
    record_deletion,
    record_exit,
    set_assignment,
    update_worker,
)
from agentd.machine.deployment_status import activities, describe
from agentd.machine.exit_reasons import MAX_REASON
from agentd.machine.idle_deployments import as_idle, end_idle, follow_idle, is_waking, rests, wake
from agentd.machine.inputs import (
    UNKNOWN_VERSION,
    Adopted,
    AssignmentsRead,
    BuildFailure,
    BuildInputsChanged,
    Built,
    CanaryBuild,
    DatabaseUnavailable,
    EnvironmentDeleted,
    Exited,
    IdleRecovered,
    Input,
    Key,
    MessageArrived,
    Started,
    StartFailed,
    StopRequested,
    Tick,
    WorkerGone,
    WorkerReport,
)
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.states import (
    HALTED,
    AgentStatus,
    DeploymentStatus,
    Desired,
    WorkerStatus,
)

MAX_TICK = 2.5
"""Most seconds that one tick adds to a worker's silence: the agent may have been paused."""
NEWS_INTERVAL = 2.0
"""Most seconds between heartbeats of a worker whose counters change."""
MEASURE_INTERVAL = 9.5
"""Seconds after which such a heartbeat has new measurements, unless they are needed sooner."""
IDLE_INTERVAL = 10.0
"""Seconds between heartbeats of a worker with unchanged counters: at first, or while calls run."""
QUIET_INTERVAL = 30.0
"""The same in all other cases."""
ABSENT_INTERVAL = 600.0
"""The same for an idle deployment, which has no process: there may be thousands of them."""
_CHANGING = frozenset(
    {
        DeploymentStatus.BUILDING,
        DeploymentStatus.STARTING,
        DeploymentStatus.UPDATING,
        DeploymentStatus.STOPPING,
    }
)


class Machine:
    """The state and decisions of one agent."""

    def __init__(
        self,
        agent: str,
        *,
        jitter: Callable[[], float],
        interval: float = 2.0,
        drain_timeout: float = inf,
        max_launching: int = 8,
    ) -> None:
        self.agent = agent
        self.deployments: dict[Key, DeploymentState] = {}
        self.has_assignments = False
        """Whether the assignments were read from the state database."""
        self.database_error = ""
        """Why the state database cannot be used; empty if it can."""
        self.ending = False
        self.requested = Desired.RUNNING

        self._jitter = jitter
        self._interval = interval
        self._max_launching = max_launching
        self._timeouts = Timeouts()
        self._drain_timeout = drain_timeout

        self._cut_short_at: float | None = None
        """When running calls are interrupted; set by the first signal that stops the workers."""
        self._ticked_at: float | None = None
        self._beat_at = self._news_at = -inf
        """When the last heartbeat of this agent was sent, and those of its workers."""
        self._reported: ReportAgent | None = None
        self._changed: set[Key] = set()
        """The deployments for whose worker a heartbeat is to be written."""
        self._exit_requested = False
        self._exit_sent = False

        self._described: list[tuple[DeploymentState, tuple[DeploymentStatus, str]]] = []
        """The known deployments, except resting ones, with status and reason at the last input."""
        self._resting: dict[Key, DeploymentStatus] = {}
        """Idle deployments that only an input about them can change: there may be thousands."""

    def handle(self, event: Input, now: float) -> list[Command]:
        """Process an input and return the commands that follow."""
        if isinstance(event, AssignmentsRead | StopRequested):
            self._resting.clear()
        elif not isinstance(event, Tick | DatabaseUnavailable):
            self._resting.pop(event.key, None)
        self._handle(event, now)

        commands: list[Command] = []
        active = self._active()
        # Many new processes at once would delay the heartbeats, and the scheduler take this agent
        # for lost.
        room = self._max_launching - sum(state.is_launching for state in active)
        is_forced = self._cut_short_at is not None and now >= self._cut_short_at

        for state in active:
            version = state.running_version
            had_worker = state.worker is not None
            commands += follow_idle(state)
            commands += follow_canary(state)
            commands += decide(
                state,
                self.agent,
                now,
                self._timeouts,
                ending=self.ending,
                may_start=room > 0,
                is_forced=is_forced,
            )
            room -= state.worker is not None and not had_worker
            if state.running_version not in (version, None):
                self._changed.add(state.key)
            if state.removed and state.worker is None and state.building is None:
                del self.deployments[state.key]

        self._described = [
            (state, describe(state, ending=self.ending))
            for state in self._active()
            if state.assignment or state.worker
        ]
        commands += self._report(now)

        self._resting |= {
            state.key: status for state, (status, _) in self._described if rests(state, now)
        }
        self._described = [entry for entry in self._described if entry[0].key not in self._resting]

        commands += self._report_status(now)
        commands += self._exit()
        return commands

    def _active(self) -> list[DeploymentState]:
        return [state for key, state in self.deployments.items() if key not in self._resting]

    @singledispatchmethod
    def _handle(self, event: Input, now: float) -> None:
        raise TypeError(f"not an input: {event!r}")

    @_handle.register
    def _tick(self, event: Tick, now: float) -> None:
        blind = event.blind or self._ticked_at is None
        passed = 0.0 if blind else min(now - (self._ticked_at or now), MAX_TICK)
        self._ticked_at = now
        for state in self._active():
            report = event.reports.get(state.worker.name) if state.worker else None
            if update_worker(state, report, passed, now, self._timeouts.stable_after):
                self._changed.add(state.key)

    @_handle.register
    def _assignments_read(self, event: AssignmentsRead, now: float) -> None:
        self.has_assignments = True
        self.database_error = ""
        self.requested = event.requested
        self.ending = self.ending or event.requested in HALTED
        for state in self.deployments.values():
            state.removed = True
        for assignment in event.assignments:
            key = Key(assignment.deployment.network, assignment.deployment.name)
            set_assignment(self._deployment(key), assignment)

    @_handle.register
    def _database_unavailable(self, event: DatabaseUnavailable, now: float) -> None:
        self.database_error = event.reason

    @_handle.register
    def _on_built(self, event: Built, now: float) -> None:
        if state := self.deployments.get(event.key):
            state.building = None
            state.environment = event.environment
            state.environment_version = event.version
            state.error = state.error if state.crash_loop else ""

    @_handle.register
    def _build_failure(self, event: BuildFailure, now: float) -> None:
        if state := self.deployments.get(event.key):
            state.building = None
            # A failure of an outdated version does not concern the next one.
            if state.version == event.version:
                state.error = event.reason
                state.outage.record_failure(now, self._jitter())

    @_handle.register
    def _canary_build(self, event: CanaryBuild, now: float) -> None:
        if state := self.deployments.get(event.key):
            _record_canary_build(state, event)

    @_handle.register
    def _inputs_changed(self, event: BuildInputsChanged, now: float) -> None:
        state = self.deployments.get(event.key)
        if state and state.version == event.version:
            state.outage.end()

    @_handle.register
    def _environment_deleted(self, event: EnvironmentDeleted, now: float) -> None:
        if state := self.deployments.get(event.key):
            record_deletion(state, event.environment)

    @_handle.register
    def _on_started(self, event: Started, now: float) -> None:
        state = self.deployments[event.key]
        assert state.worker is not None
        state.worker.pid = event.pid
        state.worker.since = now
        self._changed.add(event.key)

    @_handle.register
    def _start_failed(self, event: StartFailed, now: float) -> None:
        state = self.deployments[event.key]
        state.worker = None
        state.error = event.reason
        # Its interpreter may be gone: the next attempt builds again.
        state.environment = state.environment_version = None
        state.outage.record_failure(now, self._jitter())

    @_handle.register
    def _on_adopted(self, event: Adopted, now: float) -> None:
        state = self._deployment(event.key)
        state.worker = WorkerProcess(event.name, event.version, since=now, pid=event.pid)
        state.recorded_worker = event.name
        state.restarts = event.restarts
        if event.environment is not None:
            state.environment = event.environment
            state.environment_version = event.version
            state.worker.commit = event.environment.commit
            state.worker.environment = event.environment

    @_handle.register
    def _worker_gone(self, event: WorkerGone, now: float) -> None:
        self._deployment(event.key).recorded_worker = event.name

    @_handle.register
    def _on_exited(self, event: Exited, now: float) -> None:
        state = self.deployments[event.key]
        if event.was_idle:
            end_idle(state)
            self._changed.add(event.key)
        else:
            record_exit(state, event.code, event.tail, now, self._timeouts, self._jitter)

    @_handle.register
    def _idle_recovered(self, event: IdleRecovered, now: float) -> None:
        state = self._deployment(event.key)
        if state.worker is None:
            state.recorded_worker = event.worker
            state.idle = state.recorded_idle = event.served

    @_handle.register
    def _message_arrived(self, event: MessageArrived, now: float) -> None:
        if state := self.deployments.get(event.key):
            wake(state, now)

    @_handle.register
    def _stop(self, event: StopRequested, now: float) -> None:
        self._exit_requested = not event.workers
        if event.workers:
            is_repeated = self._cut_short_at is not None
            self.ending = True
            self._cut_short_at = now if is_repeated else now + self._drain_timeout

    def _deployment(self, key: Key) -> DeploymentState:
        return self.deployments.setdefault(key, DeploymentState(key))

    def _report(self, now: float) -> Iterator[Command]:
        for state, description in self._described:
            if state.assignment is None or state.removed or state.finished:
                continue
            is_failed = description[0] is DeploymentStatus.ERROR
            report = (*description, state.assignment.processor.version if is_failed else -1)
            if report != state.reported and not is_waking(state, now):
                state.reported = report
                yield ReportDeployment(state.key, *report)

    def _report_status(self, now: float) -> Iterator[Command]:
        due = now >= self.beat_due
        if due:
            self._news_at = now
            self._changed |= {
                state.key for state in self.deployments.values() if self._has_news(state, now)
            }

        # A new sentence or status does not wait for the longer interval of this agent.
        if due:
            report = ReportAgent(self.status, self.sentence)
            if now >= self._beat_at + self._interval or report != self._reported:
                self._beat_at = now
                self._reported = report
                yield report

        deployments = [
            self.deployments[key] for key in sorted(self._changed) if key in self.deployments
        ]
        self._changed = {state.key for state in deployments if is_waking(state, now)}
        for state in deployments:
            if state.recorded_worker and state.key not in self._changed:
                yield self._report_worker(state, now, measure=due)

    def _has_news(self, state: DeploymentState, now: float) -> bool:
        """Return whether its worker ran calls since the last heartbeat, or the interval passed."""
        if state.idle and state.assignment is None:
            return False  # recovered, and not known yet
        interval = QUIET_INTERVAL if state.is_quiet else IDLE_INTERVAL
        interval = ABSENT_INTERVAL if state.idle else interval
        return now - state.beat_at >= interval or state.work != state.reported_work

    def _exit(self) -> Iterator[Command]:
        over = self.ending and not any(state.worker for state in self.deployments.values())
        if self._exit_sent or not (self._exit_requested or over):
            return
        self._exit_sent = True
        if over:
            yield ReportAgent(AgentStatus.STOPPED, self.sentence)
        yield Exit(all_stopped=over)

    def _report_worker(self, state: DeploymentState, now: float, *, measure: bool) -> ReportWorker:
        report = state.worker.report if state.worker else None
        is_repeated = state.work == state.reported_work and now - state.beat_at >= IDLE_INTERVAL
        # The CPU usage is an average since the last measurement, which must not include calls.
        is_rested = is_repeated and state.measured_at >= state.beat_at
        measure = measure and _needs_measurement(state, now)
        if measure or not state.worker or not state.worker.pid:
            state.measured_at = now

        state.is_quiet = is_rested and not (report and report.busy)
        state.beat_at = now
        state.reported_work = state.work
        pids = (state.worker.pid,) if state.worker and state.worker.pid else ()
        executors, starting = (report.executor_pids, report.starting_pids) if report else ((), ())
        return ReportWorker(self._worker_beat(state, report), pids + executors, measure, starting)

    def _worker_beat(self, state: DeploymentState, report: WorkerReport | None) -> WorkerBeat:
        worker = state.worker
        processor = state.assignment.processor.name if state.assignment else ""
        version = state.running_version or UNKNOWN_VERSION

        beat = WorkerBeat(
            name=state.recorded_worker,
            deployment=state.key.deployment,
            agent=self.agent,
            network=state.key.network,
            processor=processor or state.key.deployment.partition(".")[0],
            pid=worker.pid if worker else 0,
            executors=report.executors if report else 0,
            busy=report.busy if report else 0,
            restarts=state.restarts,
            cpu_percent=0.0,
            memory=0,
            commit=worker.commit if worker else "",
            reason=report.reason if report else state.note or state.error,
            status=_worker_status(worker),
            generation=version.generation,
            requested_restarts=version.restarts,
            canary=report.canary if report else "",
            canary_error=report.canary_error[:MAX_REASON] if report else "",
            call_report=report.call_report if report else None,
        )

        return as_idle(beat, state) if state.idle else beat

    def environment_keys(self) -> set[str]:
        """Return the keys of the environments in use; other threads may call this."""
        deployments = list(self.deployments.values())
        used = [state.environment for state in deployments]
        used += [canary.environment for state in deployments if (canary := state.canary)]
        return {environment.key for environment in used if environment}

    @property
    def beat_due(self) -> float:
        """When the next heartbeat of this agent, or of its workers, may be due."""
        return min(self._beat_at + self._interval, self._news_at + NEWS_INTERVAL)

    @property
    def is_changing(self) -> bool:
        """Whether a deployment is changing, so that the next tick should come soon."""
        return self.ending or any(status in _CHANGING for _, status in self._statuses())

    @property
    def failing(self) -> int:
        """The number of deployments in error."""
        return sum(status is DeploymentStatus.ERROR for _, status in self._statuses())

    @property
    def restarts(self) -> int:
        """The number of unexpected exits of the workers of present deployments."""
        return sum(state.restarts for state in self.deployments.values())

    def worker_statuses(self) -> list[WorkerStatus]:
        """Return the status of each running worker."""
        return [_worker_status(state.worker) for state in self.deployments.values() if state.worker]

    @property
    def status(self) -> AgentStatus:
        """The status that this agent reports; the state database decides whether it takes work."""
        return AgentStatus.DRAINING if self.ending else AgentStatus.RUNNING

    @property
    def sentence(self) -> str:
        """A summary of what this agent does, for all users: it names no object of a network."""
        parts = activities(self._statuses(), self._resting.values())
        nothing = "no deployments" if self.has_assignments else "reads its deployments"
        text = "; ".join(parts) or nothing
        text = f"shutting down: {text}" if self.ending else text
        return (
            f"{text}; state database unavailable: {self.database_error}"
            if self.database_error
            else text
        )

    def _statuses(self) -> list[tuple[DeploymentState, DeploymentStatus]]:
        """Return the known deployments with their status."""
        return [(state, status) for state, (status, _) in self._described]


def _needs_measurement(state: DeploymentState, now: float) -> bool:
    """Return whether the next heartbeat of a worker is to have its present CPU usage and memory."""
    report = state.worker.report if state.worker else None
    has_long_call = bool(report and report.call_report and report.call_report.long_calls)
    is_scaled = bool(state.assignment and state.assignment.processor.spec.scale)
    return has_long_call or is_scaled or now - state.measured_at >= MEASURE_INTERVAL


def _worker_status(worker: WorkerProcess | None) -> WorkerStatus:
    if worker is None:
        return WorkerStatus.FAILED
    if worker.is_draining:
        return WorkerStatus.DRAINING
    return worker.report.status if worker.report else WorkerStatus.STARTING


def follow_canary(state: DeploymentState) -> Iterator[Command]:
    """Yield what a canary needs now: it is built beside the stable code, and offered once."""
    assignment = state.assignment
    worker = state.worker
    if assignment is None or assignment.canary is None or state.must_stop:
        state.rollout = ""
        state.canary = None
    elif state.rollout != assignment.canary.rollout:
        state.rollout = assignment.canary.rollout
        state.canary = None
        yield BuildCanary(state.key, state.rollout, assignment.of_canary())
    elif state.canary and worker and worker.pid and worker.offered_canary != state.rollout:
        worker.offered_canary = state.rollout
        yield OfferCanary(state.canary)


def _record_canary_build(state: DeploymentState, build: CanaryBuild) -> None:
    """Keep the result of a build, unless its rollout has ended."""
    if build.rollout == state.rollout:
        state.canary = build
