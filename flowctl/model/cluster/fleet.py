"""Nodes, agents, deployments and workers. Sizes are in bytes."""

from datetime import datetime
from enum import StrEnum

import msgspec
from msgspec import Struct

from flowctl.model.addresses import QueueName, SocketName
from flowctl.model.cluster.alerts import Alerting
from flowctl.model.cluster.extensions import HostExtension
from flowctl.model.networks.flow import Record
from flowctl.model.networks.reservations import Offer
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus

AGENT_LEVEL = 3
"""What every agent reports as `level`, a key of the JSON output."""
BLOCKED_LOOP = "the event loop is blocked at "
"""Begins the `reason` of a worker; the line of code follows."""
LONG_CALL = 5.0
"""Seconds from which a worker names a running call."""


class WrittenCopy(Struct, frozen=True, kw_only=True):
    """A checkout of a project or repository on a host, into which tasks have written."""

    network: str
    folder: str
    count: int
    """The number of new and changed files."""
    files: tuple[str, ...]
    """The first of their relative paths; none in the heartbeats of a cluster with accounts."""


class Resources(Struct, frozen=True, kw_only=True):
    """Resources of a host and their usage at one time."""

    cores: int = msgspec.field(default=0, name="cpus")
    cpu_percent: float = 0.0
    """Percentage over all cores, 0 to 100."""
    load: float = 0.0
    """One-minute load average."""
    memory_total: int = 0
    memory_available: int = 0
    disk_total: int = 0
    disk_free: int = 0
    container_engine: str = ""
    """`podman` or `docker`; empty if the agent can use neither."""
    forbidden_engine: str = ""
    """`podman` if the host has it, but the systemd unit of the agent forbids its use."""
    runs_projects: bool = False
    """True for every agent; a key of the JSON output."""
    level: int = 0
    """The `AGENT_LEVEL` of the agent."""
    offer: Offer = Offer()
    """What the agent of the host offers for reservations."""
    memory_used: int = 0
    """The memory of the agent's executors and their child processes, without short bursts."""
    cores_used: float = 0.0
    """CPU seconds per second of its workers and executors, without short bursts."""
    usable_cores: float = 0.0
    """The cores that the affinity and the quota of the agent allow; 0 if it does not report them.
    """
    clock_offset: int = 0
    """Seconds by which its clock is ahead of the database's; 0 if it is about right."""
    extensions: tuple[HostExtension, ...] = ()
    written_copies: tuple[WrittenCopy, ...] = ()
    networks_with_unchanged_copies: tuple[str, ...] = ()
    """The networks whose checkouts on this host were searched, and have only their original files.
    """
    networks_with_files: tuple[str, ...] = ()
    """The networks whose lasting folder on this host is not empty."""
    is_service: bool = False
    """Whether systemd runs the agent."""
    heartbeat_interval: float = 2.0
    """Seconds between the heartbeats of the agent."""
    cache_shortage: int | None = None
    """The free bytes that the disk of the cache stays below, although the agent has cleaned it.

    0 if it has more; None if the agent is too old to clean its cache.
    """

    @property
    def health_problem(self) -> str:
        """Why health checks keep new work away from the host; empty if they do not."""
        return "; ".join(
            f'health check "{check.name}" '
            + (f"fails: {check.reason}" if check.reason else "has no result yet")
            for check in self.extensions
            if check.reason or check.is_pending
        )

    @property
    def is_disk_full(self) -> bool:
        """Whether less than a megabyte is free."""
        return bool(self.disk_total) and self.disk_free < 1024**2

    @property
    def is_memory_exceeded(self) -> bool:
        """Whether the executors use more memory than the agent offers, if it offers any."""
        return 0 < self.offer.memory < self.memory_used


class Node(Record, frozen=True, kw_only=True):
    """A host. `name` is `<agent>.node`."""

    hostname: str
    boot_id: str
    resources: Resources


class Agent(Record, frozen=True, kw_only=True):
    """The daemon on a host. Deployments refer to it by `name`."""

    node: str
    slots: int = msgspec.field(name="cpus")
    """Slots offered; at most one per core of the node, unless the agent was started with another
    number.
    """
    labels: dict[str, str]
    resources: Resources
    heartbeat_at: datetime
    sentence: str
    """Summary of its last cycle."""
    port: int
    """Port for health checks and metrics over HTTP; 0 if disabled."""
    pid: int
    version: str
    requested_status: Desired
    status: AgentStatus
    moves_work: bool = False
    """Whether it is drained, and its work is to move to other agents."""


class Deployment(Record, frozen=True, kw_only=True):
    """A placement of a processor on one agent."""

    network: str
    processor: str
    """The name of the processor."""
    agent: str
    concurrency: int = msgspec.field(name="cpus")
    requested_status: Desired
    status: DeploymentStatus
    reason: str = ""
    """The reason why it is not running."""
    pinned: bool = False
    """Created by a user; the scheduler does not change it."""
    failed_version: int = -1
    """The `version` of the processor that its error concerns; -1 without one."""


class LongCall(Struct, frozen=True, kw_only=True):
    """A call that has been running for some seconds."""

    id: str
    socket: SocketName
    since: datetime
    """When it started; for a stream, when it last moved."""
    line: str = ""
    """Where its function is; empty if that is unknown."""
    is_stream: bool = False
    batch_size: int = 0
    """If it stands for a batch, the number of calls in it."""
    timeout: float = 0.0
    """Seconds that it may run by the settings with which it started, or by those of Celery."""


class QueueWait(Struct, frozen=True, kw_only=True):
    """Outputs of a worker that wait for room in a queue."""

    queue: QueueName
    sockets: tuple[str, ...]
    """Those whose calls wait for the outputs, as `processor.socket`."""
    since: datetime
    """When the queue last had room for one."""


class ForkReport(Struct, frozen=True, kw_only=True):
    """What the import of a worker has left that forks cannot use, or else what they would save."""

    obstacles: str = ""
    """What prevents the forks."""
    inherited: str = ""
    """What the executors of a Celery application, which are forked anyway, lose or share."""
    saved_bytes: int = 0
    saved_seconds: float = 0.0
    """CPU time of each deploy."""


class TaskUsage(Struct, frozen=True, kw_only=True):
    """What a task uses in the executors of a worker, with its child processes."""

    socket: SocketName
    cpu_seconds: float = 0.0
    """It only grows, but begins at 0 again after the task was missing in a report."""
    estimated_cpu_seconds: float = 0.0
    """The time that tasks sharing an executor have used, and that no measurement separates."""
    memory: int = 0
    """What its calls have added to all executors, and is still in use."""
    peak_memory: int = 0
    """The most that it has recently had in one executor."""
    is_memory_estimated: bool = False


class ExecutorReport(Struct, frozen=True, kw_only=True):
    """An executor or a fork server, with its oldest running call."""

    pid: int
    state: str
    """`starting`, `idle`, `busy`, `retiring`, `interrupted`, `broken` or `fork server`."""
    calls: int = 0
    """The calls that it runs now; those of a batch count separately."""
    call_id: str = ""
    socket: SocketName = SocketName("")
    started_at: datetime | None = None
    line: str = ""
    """Where the function of the call is; empty in its first seconds."""
    memory: int | None = None
    """With that of its child processes; the agent adds it."""


class CallReport(Struct, frozen=True, kw_only=True):
    """What shows whether the calls of a worker move."""

    ended: int = 0
    """The number of attempts that have ended since its process started."""
    long_calls: tuple[LongCall, ...] = ()
    """For each socket, the one that has not moved for the longest time."""
    waits_for_queue: bool = False
    """Whether its outputs wait for the consumer of a full queue."""
    queue_waits: tuple[QueueWait, ...] = ()
    """Those of these queues that have had no room for some seconds."""
    memory_repeats: int = 0
    """Calls of the last hour that `memory` has killed and repeated because of other calls."""
    forks: ForkReport | None = None
    first_call_bytes: int = 0
    """The memory of an executor after one call, if `replace_after` keeps replacing them for it."""
    task_usage: tuple[TaskUsage, ...] | None = None
    executors: tuple[ExecutorReport, ...] | None = None
    """Like `task_usage`, None in the stored reports of releases before 0.9.0."""


class Worker(Record, frozen=True, kw_only=True):
    """The process that serves one deployment.

    `name` is `<agent>.<network>.<processor>.worker.<n>`.
    """

    deployment: str
    agent: str
    processor: str
    network: str
    pid: int
    executors: int
    """Executors that are ready."""
    busy: int
    """Calls that run now."""
    restarts: int
    cpu_percent: float
    memory: int
    """The memory of the worker, its executors and their child processes."""
    commit: str
    """The git commit of the code and the digest of its container image, as far as it has them."""
    reason: str
    heartbeat_at: datetime
    status: WorkerStatus
    generation: int = -1
    """The generation of the processor that its executors run; -1 if it is unknown."""
    requested_restarts: int = -1
    """The `restarts` of the processor when it was started."""
    call_report: CallReport | None = None
    """None without a process."""
    release: str = ""
    """The release of its process; empty until that has reported, which it does before its first
    call.
    """

    @property
    def short_commit(self) -> str:
        """`commit` with abbreviated hashes."""
        hashes = self.commit.split()
        return " ".join(part[:19] if part.startswith("sha256:") else part[:12] for part in hashes)


class Lease(Struct, frozen=True, kw_only=True):
    """The leader among the schedulers, with the end and number of its term."""

    holder: str
    term: int
    expires_at: datetime


class SchedulerRole(StrEnum):
    """What a scheduler does."""

    LEADER = "leader"
    STANDBY = "standby"
    LOST = "lost"
    STOPPED = "stopped"


class Scheduler(Struct, frozen=True, kw_only=True):
    """A scheduler process. `holder` is its name, `#` and a random suffix."""

    holder: str
    role: SchedulerRole = SchedulerRole.STANDBY
    term: int | None = None
    expires_at: datetime | None = None
    """The end of its lease; like `term`, None unless it leads."""
    hostname: str = ""
    pid: int = 0
    release: str
    heartbeat_at: datetime | None = None
    alerting: Alerting | None = None
    """None for a scheduler of a release that does not report it."""

    @property
    def name(self) -> str:
        """The name with which it was started; by default that of its host."""
        return self.holder.rpartition("#")[0] or self.holder

    @property
    def host(self) -> str:
        """The name of its host, or the likely one."""
        return self.hostname or self.name

    @property
    def is_running(self) -> bool:
        """Whether it leads, or can take over."""
        return self.role in (SchedulerRole.LEADER, SchedulerRole.STANDBY)
