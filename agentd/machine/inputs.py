"""Inputs of the machine: events with the values observed at that moment.

The threads in `event_sources.py` and `state_sync.py` create them, the main thread passes them to
the machine. They contain values only, so a test can replay any sequence.
"""

from typing import NamedTuple

from msgspec import Struct

from agentd.execution.sandbox import Sandbox
from flowctl.model.addresses import address_of
from flowctl.model.cluster.fleet import CallReport
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import Desired, WorkerStatus


class Key(NamedTuple):
    """Identifies a deployment; its name is unique within its network."""

    network: str
    deployment: str

    def __str__(self) -> str:
        return address_of(self.network, self.deployment)


class Version(NamedTuple):
    """The version of a deployment that a worker serves; a change needs new executors at least."""

    generation: int
    """`Processor.generation`, which increases with each change that needs new executors."""
    restarts: int
    """`Processor.restarts`, which increases with each restart that a user requests."""


UNKNOWN_VERSION = Version(-1, -1)
"""Version of a worker that must be replaced: it differs from all others."""


class BuiltEnvironment(Struct, frozen=True, kw_only=True):
    """A built environment, as a worker needs it."""

    python: str
    """The interpreter. For a container: that of the image, or the folder of the one to mount."""
    paths: tuple[str, ...] = ()
    commit: str = ""
    """The git commit of the code and the digest of its container image, as far as it has them."""
    key: str = ""
    """Its name in the cache of this host, by which pruning keeps it while it is in use."""
    engine: str = ""
    """Path of the program that runs containers; empty if the code runs without one."""
    image: str = ""
    """The id of the container image on this host."""
    packages: str = ""
    """Folder with the packages that were installed for the image."""
    preload: str = ""
    """The variable LD_PRELOAD of the image."""
    files: str = ""
    """The lasting folder of the network."""
    sandbox: Sandbox | None = None
    """None if the code runs with all rights of the agent's user."""
    note: str = ""
    """A note for users, such as that the remote could not be reached."""

    def is_same_for_worker(self, other: BuiltEnvironment) -> bool:
        """Return whether a worker would run with the same interpreter and files."""
        names = ("python", "paths", "commit", "engine", "image", "packages", "sandbox")
        return all(getattr(self, name) == getattr(other, name) for name in names)


class WorkerReport(Struct, frozen=True, kw_only=True):
    """The status file of a worker."""

    pid: int
    status: WorkerStatus
    executors: int = 0
    """Number of serving executors."""
    busy: int = 0
    reason: str = ""
    generation: int = 0
    """With `restarts`, the `Version` in the latest assignment that the worker has read."""
    restarts: int = 0
    calls: int = 0
    """Number of calls that ended since the start."""
    failed: int = 0
    at: float = 0.0
    """Seconds on the monotonic clock of this host; any change shows that the worker responds."""
    executor_pids: tuple[int, ...] = ()
    starting_pids: tuple[int, ...] = ()
    executor_generation: int = -1
    """The generation that the executors serve; -1 in its last report."""
    project_generation: int = -1
    """That of the project files that its executors load; -1 if it cannot change to other files."""
    built_generation: int = -1
    """That of the environment that its executors use; -1 if it cannot change to another."""
    previous_generation: int = -1
    """That of the executors that serve until one of `executor_generation` has loaded; else -1."""
    release_error: str = ""
    """Why that one cannot load, while these serve."""
    is_idle: bool = False
    """Whether it ends because it had no calls for a while."""
    canary: str = ""
    """The rollout whose canary it has loaded or cannot run."""
    canary_error: str = ""
    call_report: CallReport | None = None

    def is_news_after(self, before: WorkerReport) -> bool:
        """Return whether a change must not wait for the next heartbeat, as the counters do.

        The scheduler must know that a worker is busy before it chooses one to remove.
        """
        fields = ("status", "executors", "reason", "generation", "restarts", "project_generation")
        names = (*fields, "built_generation", "previous_generation", "canary", "canary_error")
        is_changed = any(getattr(self, name) != getattr(before, name) for name in names)
        return is_changed or (self.busy > 0 and not before.busy)


class Tick(Struct, frozen=True):
    """A periodic tick, with the status files by name of the worker."""

    reports: dict[str, WorkerReport] = {}
    blind: bool = False
    """The disk accepts no files, so an old status file does not mean that its worker hangs."""


class AssignmentsRead(Struct, frozen=True):
    """All deployments assigned to this agent were read from the state database."""

    assignments: tuple[Assignment, ...]
    requested: Desired = Desired.RUNNING
    last_cancellation: int = 0
    backup: str = ""
    """The ID of an open request for the messages that workers hold."""


class DatabaseUnavailable(Struct, frozen=True):
    """The state database cannot be used; the next `AssignmentsRead` ends this."""

    reason: str


class Built(Struct, frozen=True):
    """The environment for a version of a deployment was built."""

    key: Key
    version: Version
    environment: BuiltEnvironment


class BuildFailure(Struct, frozen=True):
    """The environment for a version of a deployment could not be built."""

    key: Key
    version: Version
    reason: str


class CanaryBuild(Struct, frozen=True):
    """The environment of a canary was built, or else could not be; workers get this in a file."""

    key: Key
    rollout: str
    environment: BuiltEnvironment | None = None
    error: str = ""


class BuildInputsChanged(Struct, frozen=True):
    """Local files that a failed build had read have changed."""

    key: Key
    version: Version


class EnvironmentDeleted(Struct, frozen=True):
    """A folder of the environment of a deployment, or of its canary, was deleted from the cache."""

    key: Key
    environment: BuiltEnvironment


class Started(Struct, frozen=True):
    """The worker of a deployment was started and registered."""

    key: Key
    pid: int


class StartFailed(Struct, frozen=True):
    """The worker of a deployment could not be started; there is no process."""

    key: Key
    reason: str


class Adopted(Struct, frozen=True, kw_only=True):
    """A worker started before this agent restarted still runs and is supervised again."""

    key: Key
    name: str
    pid: int
    version: Version
    environment: BuiltEnvironment | None
    restarts: int = 0
    """How often the worker had ended and was started again; not the count in `version`."""


class WorkerGone(Struct, frozen=True):
    """A worker started before this agent restarted is registered but no longer runs."""

    key: Key
    name: str


class Exited(Struct, frozen=True):
    """The worker process of a deployment has ended."""

    key: Key
    code: int | None
    """Exit code, negative signal number, or None if another process was its parent."""
    tail: str = ""
    """The last lines of its log."""
    was_idle: bool = False
    """Whether it ended because it had no calls for a while."""


class IdleRecovered(Struct, frozen=True):
    """A deployment was idle when this agent ended."""

    key: Key
    worker: str
    """The name of its last worker."""
    served: str
    """What that worker served, as in `idle_deployments.fingerprint`."""


class MessageArrived(Struct, frozen=True):
    """A message waits in a queue of an idle deployment."""

    key: Key


class StopRequested(Struct, frozen=True):
    """A signal requests that this agent exits; with `workers`, its workers stop as well."""

    workers: bool


Input = (
    Tick
    | AssignmentsRead
    | DatabaseUnavailable
    | Built
    | BuildFailure
    | CanaryBuild
    | BuildInputsChanged
    | EnvironmentDeleted
    | Started
    | StartFailed
    | Adopted
    | WorkerGone
    | Exited
    | IdleRecovered
    | MessageArrived
    | StopRequested
)
