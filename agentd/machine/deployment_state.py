"""The state of one deployment on this host, and the next commands for it. Pure.

A deployment has at most one worker: a new one is started only after the process of the old one has
ended. `decide` compares the desired with the observed state each time, so a missed event is made up
for at the next one; it records what it has ordered, so that it orders it once.

In an assignment, `doomed` is the pid of a worker that a user wants to kill, and `superseded` the
pid of a worker that is to be replaced. A draining worker finishes its calls and exits; a worker
that is cut short interrupts them. `ending` means that the agent shuts down with its workers.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from math import inf

from agentd.machine.daemon_actions import (
    BuildEnvironment,
    Command,
    CutWorkerShort,
    DeleteWorker,
    DrainWorker,
    FinishDeployment,
    KillWorker,
    StartWorker,
    UpdateProject,
)
from agentd.machine.exit_reasons import describe_exit, truncate
from agentd.machine.inputs import BuiltEnvironment, CanaryBuild, Key, Version, WorkerReport
from flowctl.base.system.backoff import Outage
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import HALTED, DeploymentStatus, Desired

KILLED_BY_USER = "was killed by a user"
"""Not a failure of the worker: the next one starts at once and it does not count as a crash."""


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Time limits in seconds, and the limits of a crash loop."""

    cut_short: float = 10.0
    """Time to exit after its calls were interrupted, before it is killed."""
    silence: float = 20.0
    """Time without a status update after which a worker counts as hung."""
    startup: float = 60.0
    """The same for a new worker that has not reported yet."""
    stable_after: float = 10.0
    """Uptime after which an outage has ended; its exits still count for a crash loop."""
    loop_exits: int = 5
    loop_window: float = 300.0


@dataclass(slots=True)
class WorkerProcess:
    """The worker process of a deployment."""

    name: str
    version: Version
    since: float
    commit: str = ""
    pid: int = 0
    """0 until it has started."""
    report: WorkerReport | None = None
    silence: float = 0.0
    """Seconds without a status update, counting only time in which this agent ran."""
    is_draining: bool = False
    """Whether it was requested to end after its running calls."""
    kill_at: float = inf
    """Set when its calls were interrupted."""
    killed: str = ""
    """Why it was killed; empty if it was not."""
    environment: BuiltEnvironment | None = None
    """The environment that it was started with, or has changed to."""
    offered: Version | None = None
    """The last version whose project files it was given."""
    offered_canary: str = ""
    """The last rollout whose environment it was given."""
    is_foreign: bool = False
    """Whether it was started for a deleted processor of the same name."""
    is_superseded: bool = False
    """Whether it is to be replaced although its version is the desired one, as after an upgrade."""
    has_lost_environment: bool = False
    """Whether it is superseded because its environment was deleted from the cache."""


@dataclass(slots=True)
class DeploymentState:
    """The desired and observed state of a deployment."""

    key: Key
    assignment: Assignment | None = None
    """None until it was read from the database."""
    removed: bool = False
    """The database no longer assigns it to this agent."""
    worker: WorkerProcess | None = None
    environment: BuiltEnvironment | None = None
    environment_version: Version | None = None
    building: Version | None = None
    rollout: str = ""
    """The rollout whose canary is being built, or is in `canary`: see `follow_canary`."""
    canary: CanaryBuild | None = None
    outage: Outage = field(default_factory=partial(Outage, least=0.5, cap=30.0))
    """Spaces the attempts after failed builds, starts and workers."""
    exits: list[float] = field(default_factory=list)
    """When its workers ended unexpectedly, within `Timeouts.loop_window`."""
    crash_loop: bool = False
    error: str = ""
    """Why it cannot serve (build failed, crash loop); kept during further attempts."""
    note: str = ""
    """The last failure that is retried automatically."""
    restarts: int = 0
    reached_executors: int = 0
    """The desired number of executors, once its worker has reached it."""
    recorded_worker: str = ""
    """Name of the worker that may be recorded in the database."""
    idle: str = ""
    """What its last worker served, if that ended for lack of calls: see `idle_deployments`."""
    recorded_idle: str = ""
    """The value of `idle` that was last written to disk."""
    watched: frozenset[QueueName] = frozenset()
    waking_until: float = 0.0
    finished: bool = False
    """Whether `FinishDeployment` was issued."""
    reported: tuple[DeploymentStatus, str, int] | None = None
    """The status, reason and failed version that the database has, or is being sent."""
    beat_at: float = 0.0
    """When the last heartbeat of its worker was issued, with `work` as `reported_work`."""
    reported_work: tuple[object, ...] = ()
    measured_at: float = -inf
    """When such a heartbeat last had new measurements."""
    is_quiet: bool = False
    """Whether its last heartbeat covered an interval without calls."""

    @property
    def work(self) -> tuple[object, ...]:
        """Values whose change is reported with the next heartbeat: counters of its worker."""
        if self.idle and self.assignment:
            return self.assignment.deployment.concurrency, self.requested is Desired.PAUSED
        report = self.worker.report if self.worker else None
        return (report.busy, report.calls, report.failed, report.call_report) if report else ()

    @property
    def version(self) -> Version | None:
        """The desired version."""
        if self.assignment is None:
            return None
        return Version(self.assignment.processor.generation, self.assignment.processor.restarts)

    @property
    def running_version(self) -> Version | None:
        """The version that the executors of its worker process run; None without a process."""
        worker = self.worker
        if worker is None or not worker.pid:
            return None
        if worker.report and worker.report.previous_generation >= 0:
            return worker.version._replace(generation=worker.report.previous_generation)
        return worker.version

    def may_retry(self, now: float) -> bool:
        """Return whether the delay after the last failure is over."""
        return now >= self.outage.retry_at

    @property
    def is_launching(self) -> bool:
        """Whether its worker process has not reported yet."""
        return self.worker is not None and self.worker.report is None

    @property
    def requested(self) -> Desired:
        """The requested status, combined from the deployment and its processor."""
        if self.assignment is None:
            return Desired.RUNNING
        processor = self.assignment.processor
        if self.assignment.deployment.requested_status in HALTED:
            return self.assignment.deployment.requested_status
        if processor.requested_status in HALTED or not processor.spec.enabled:
            return Desired.STOPPED
        return self.assignment.deployment.requested_status

    @property
    def must_stop(self) -> bool:
        """Whether it must have no process."""
        return self.removed or self.requested in HALTED

    @property
    def outdated(self) -> bool:
        """Whether its worker runs another than the desired version, or is superseded."""
        if self.worker is None:
            return False
        return self.worker.is_superseded or self.version not in (None, self.worker.version)


def worker_name(agent: str, assignment: Assignment) -> str:
    """Return the name of the worker of a deployment, unique on this host."""
    deployment = assignment.deployment.name
    processor = assignment.processor.name
    number = deployment.removeprefix(f"{processor}.deploy")
    ending = number if number.isdecimal() else deployment
    return f"{agent}.{assignment.deployment.network}.{processor}.worker.{ending}"


def decide(
    state: DeploymentState,
    agent: str,
    now: float,
    limits: Timeouts,
    *,
    ending: bool,
    may_start: bool = True,
    is_forced: bool = False,
) -> list[Command]:
    """Return the commands that this deployment needs now, and record that they were issued.

    `is_forced`: the agent ends without waiting for running calls.
    """
    if state.worker is None:
        return list(_start_missing(state, agent, now, ending=ending, may_start=may_start))
    if state.worker.pid == 0 or state.worker.killed:
        return []
    if state.worker.kill_at < inf:
        is_late = now >= state.worker.kill_at
        return [_kill(state, state.worker, "did not end in time")] if is_late else []
    if is_forced or _is_forced_by_user(state, state.worker, ending):
        state.worker.is_draining = True
        state.worker.kill_at = now + limits.cut_short
        return [CutWorkerShort(state.key)]
    return list(_supervise(state, state.worker, now, limits, ending=ending))


def _is_forced_by_user(state: DeploymentState, worker: WorkerProcess, ending: bool) -> bool:
    """Return whether a user kills a worker that is to end anyway: its calls may clean up."""
    if state.assignment is None or state.assignment.doomed != worker.pid:
        return False
    is_restarted = worker.version.restarts != state.assignment.processor.restarts
    return worker.is_draining or state.must_stop or ending or is_restarted


def _start_missing(
    state: DeploymentState, agent: str, now: float, *, ending: bool, may_start: bool
) -> Iterator[Command]:
    """Yield the commands for a deployment without a worker."""
    if state.must_stop or ending:
        yield from _clean_up(state)
    elif state.assignment and state.version and not state.building and state.may_retry(now):
        is_built = state.environment_version == state.version
        if state.environment is None or not is_built:
            yield _build(state, state.assignment, state.version)
        elif may_start and not state.idle:
            yield _start(state, agent, state.assignment, state.environment, now)


def _clean_up(state: DeploymentState) -> Iterator[Command]:
    if state.recorded_worker:
        yield DeleteWorker(state.recorded_worker)
        state.recorded_worker = ""
    if state.requested is Desired.REMOVED and not state.removed and not state.finished:
        state.finished = True
        yield FinishDeployment(state.key)


def _build(state: DeploymentState, assignment: Assignment, version: Version) -> Command:
    state.building = version
    return BuildEnvironment(state.key, version, assignment)


def _start(
    state: DeploymentState,
    agent: str,
    assignment: Assignment,
    environment: BuiltEnvironment,
    now: float,
) -> Command:
    name = worker_name(agent, assignment)
    version = state.version
    assert version is not None
    state.worker = WorkerProcess(
        name, version, since=now, commit=environment.commit, environment=environment
    )
    state.recorded_worker = name

    return StartWorker(
        key=state.key,
        name=name,
        version=version,
        environment=environment,
        assignment=assignment,
        restarts=state.restarts,
        crashes=tuple(state.exits),
    )


def _supervise(
    state: DeploymentState, worker: WorkerProcess, now: float, limits: Timeouts, *, ending: bool
) -> Iterator[Command]:
    """Yield the commands for a deployment with a running worker."""
    timeouts = limits.silence if worker.report else limits.startup
    if state.assignment and state.assignment.doomed == worker.pid:
        yield _kill(state, worker, KILLED_BY_USER)
    elif worker.silence >= timeouts:
        yield _kill(state, worker, f"did not update its status for {timeouts:.0f} s")
    elif worker.is_draining:
        pass  # its calls may take any time
    elif (
        state.must_stop
        or ending
        or worker.is_foreign
        or (_is_built(state) and worker.is_superseded)
        or (
            _is_built(state) and not (_takes_environment(state, worker) or _can_stay(state, worker))
        )
    ):
        worker.is_draining = True
        yield DrainWorker(state.key)
    elif _is_built(state) and _takes_environment(state, worker):
        yield from _update_project(state, worker)
    elif _is_built(state):
        pass  # the worker has not read the new version yet
    elif state.outdated and not state.building and state.may_retry(now):
        assert state.assignment is not None
        assert state.version is not None
        yield _build(state, state.assignment, state.version)


def _is_built(state: DeploymentState) -> bool:
    """Return whether the environment of a new version is ready."""
    return state.outdated and state.environment_version == state.version


def _takes_environment(state: DeploymentState, worker: WorkerProcess) -> bool:
    """Return whether a worker can change to the files and packages of the new version."""
    old = worker.environment
    new = state.environment
    assignment = state.assignment
    if not (old and new and assignment and worker.report):
        return False
    is_project = bool(assignment.processor.spec.source.snapshot)
    is_restart = worker.version.restarts != assignment.processor.restarts
    if is_restart or bool(old.image) != bool(new.image):
        return False
    if worker.report.built_generation < 0 or is_project != (worker.report.project_generation >= 0):
        return False
    # The options of a container apply with its environment, even if that is unchanged.
    return is_project or bool(new.image) or not old.is_same_for_worker(new)


def _update_project(state: DeploymentState, worker: WorkerProcess) -> Iterator[Command]:
    """Offer each version, even with the same files: the worker may have skipped the last one."""
    version = state.version
    environment = state.environment
    assert version is not None
    assert environment is not None
    report = worker.report
    if report and version.generation in (report.project_generation, report.built_generation):
        worker.version = version
        worker.environment = environment
        worker.commit = environment.commit
        state.reached_executors = 0
    elif worker.offered != version:
        worker.offered = version
        yield UpdateProject(state.key, version, environment)


def _can_stay(state: DeploymentState, worker: WorkerProcess) -> bool:
    """Return whether the new version only needs new executors, which the worker starts itself."""
    report = worker.report
    version = state.version
    environment = state.environment
    if report is None or report.executor_generation < 0 or version is None:
        return False  # too early to know
    if worker.environment is None or environment is None:
        return False

    is_restart = worker.version.restarts != version.restarts
    if is_restart or not worker.environment.is_same_for_worker(environment):
        return False

    if report.executor_generation == version.generation:
        worker.version = version
        state.reached_executors = 0
        return True
    return report.generation < version.generation


def _kill(state: DeploymentState, worker: WorkerProcess, why: str) -> Command:
    worker.killed = why
    return KillWorker(state.key)


def set_assignment(state: DeploymentState, assignment: Assignment) -> None:
    """Record the desired state; a new version is tried at once, whatever failed before."""
    before = state.version
    old = state.assignment
    if old and old.processor.id != assignment.processor.id:
        # A network was deleted and created again before this agent read that it was gone.
        state.environment = state.environment_version = None
        if state.worker:
            state.worker.is_foreign = True
    if state.worker and state.worker.pid and state.worker.pid == assignment.superseded:
        _supersede(state, state.worker)

    state.assignment = assignment
    state.removed = False
    state.finished = False
    recorded = assignment.deployment
    state.reported = (recorded.status, recorded.reason, recorded.failed_version)

    if before not in (None, state.version):
        reset_failures(state)


def _supersede(state: DeploymentState, worker: WorkerProcess) -> None:
    """Build again first: an adopted worker's environment is that of the release that started it."""
    if not worker.is_superseded:
        worker.is_superseded = True
        state.environment_version = None


def record_deletion(state: DeploymentState, environment: BuiltEnvironment) -> None:
    """Have a deleted environment built again, and replace the worker that uses it."""
    # By identity: a build that has ended since the deletion has an equal result.
    is_canary = state.canary is not None and state.canary.environment is environment
    if not (is_canary or state.environment is environment):
        return

    state.environment_version = None
    state.rollout = ""

    worker = state.worker
    if worker and worker.environment and (is_canary or worker.environment.key == environment.key):
        worker.is_superseded = worker.has_lost_environment = True


def reset_failures(state: DeploymentState) -> None:
    """Forget all failures."""
    state.exits.clear()
    _end_outage(state)


def _end_outage(state: DeploymentState) -> None:
    state.outage.end()
    state.crash_loop = False
    state.error = ""
    state.note = ""


def update_worker(
    state: DeploymentState,
    report: WorkerReport | None,
    passed: float,
    now: float,
    stable_after: float,
) -> bool:
    """Record a status file; return whether anything but its time changed."""
    worker = state.worker
    if worker is None or worker.pid == 0:
        return False
    before = worker.report
    worker.silence = worker.silence + passed
    # The last report of an idle worker changes nothing: its deployment stays available.
    if report is None or report.is_idle or report.pid != worker.pid or report == before:
        return False
    worker.report = report
    worker.silence = 0.0
    is_complete = state.assignment and report.executors == state.assignment.executors
    if is_complete and report.previous_generation < 0:
        state.reached_executors = report.executors
    if now - worker.since >= stable_after and not state.outdated:
        _end_outage(state)
    return before is None or report.is_news_after(before)


def record_exit(
    state: DeploymentState,
    code: int | None,
    tail: str,
    now: float,
    limits: Timeouts,
    jitter: Callable[[], float],
) -> None:
    """Record that the worker process has ended, and when to start it again."""
    worker = state.worker
    state.worker = None
    state.reached_executors = 0

    if worker is None or worker.is_draining or state.must_stop:
        return

    if worker.killed == KILLED_BY_USER:
        state.restarts += 1
        state.note = f"worker {worker.killed}"
        return

    # A worker that has ended calls was no part of an outage, however soon it has died.
    if worker.report and (worker.report.calls or now - worker.since >= limits.stable_after):
        state.outage.end()
    state.restarts += 1
    state.exits = [at for at in state.exits if now - at < limits.loop_window] + [now]
    ending = f"worker {worker.killed}" if worker.killed else describe_exit(code)

    state.outage.record_failure(now, jitter())
    state.crash_loop = state.crash_loop or len(state.exits) >= limits.loop_exits
    if state.crash_loop:
        minutes = round(limits.loop_window / 60)
        state.error = truncate(
            f"crash loop: {limits.loop_exits} exits in {minutes} minutes; {ending}", tail
        )
    else:
        state.note = truncate(ending, tail)
