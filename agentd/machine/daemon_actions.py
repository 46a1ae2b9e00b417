"""Commands from the machine to the daemon; executed in order and answered by inputs."""

from msgspec import Struct

from agentd.machine.inputs import BuiltEnvironment, CanaryBuild, Key, Version
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.states import AgentStatus, DeploymentStatus


class BuildEnvironment(Struct, frozen=True):
    """Build in another thread; answered by `Built` or `BuildFailure`."""

    key: Key
    version: Version
    assignment: Assignment


class BuildCanary(Struct, frozen=True):
    """Build the new version of a rollout in another thread; answered by `CanaryBuild`."""

    key: Key
    rollout: str
    assignment: Assignment


class OfferCanary(Struct, frozen=True):
    """Give a worker the environment of its canary, or the reason why there is none."""

    build: CanaryBuild


class StartWorker(Struct, frozen=True, kw_only=True):
    """Start the worker of a deployment; answered by `Started` or `StartFailed`."""

    key: Key
    name: str
    version: Version
    environment: BuiltEnvironment
    assignment: Assignment
    restarts: int
    crashes: tuple[float, ...] = ()


class UpdateProject(Struct, frozen=True):
    """Give a worker the files and packages of a new version; its status file confirms them."""

    key: Key
    version: Version
    environment: BuiltEnvironment


class DrainWorker(Struct, frozen=True):
    """Have the worker finish its calls and exit; answered by `Exited`."""

    key: Key


class CutWorkerShort(Struct, frozen=True):
    """Have the worker interrupt its calls and exit; answered by `Exited`."""

    key: Key


class KillWorker(Struct, frozen=True):
    """Kill the worker; answered by `Exited`."""

    key: Key


class WatchQueues(Struct, frozen=True):
    """Watch these queues of an idle deployment, and no others; answered by `MessageArrived`."""

    key: Key
    queues: frozenset[QueueName]


class RecordIdle(Struct, frozen=True):
    """Record on disk that a deployment is idle, so that a restarted agent starts no worker."""

    key: Key
    worker: str
    """The name of its last worker."""
    served: str
    """`idle_deployments.fingerprint` of its assignment; empty if it is not idle any more."""


class ReportDeployment(Struct, frozen=True):
    """Write the status of a deployment to the state database."""

    key: Key
    status: DeploymentStatus
    reason: str = ""
    failed_version: int = -1
    """With the status ERROR, the `version` of the processor that failed; otherwise -1."""


class FinishDeployment(Struct, frozen=True):
    """Delete a deployment that was to be removed and has no process left."""

    key: Key


class ReportAgent(Struct, frozen=True):
    """Write a heartbeat of this agent."""

    status: AgentStatus
    sentence: str


class ReportWorker(Struct, frozen=True):
    """Write the status of a worker."""

    beat: WorkerBeat
    pids: tuple[int, ...]
    """Processes whose CPU and memory count as the worker's."""
    measure: bool
    """Whether to measure again or to repeat the last measurement."""
    starting: tuple[int, ...] = ()
    """Those of `pids` that still import their code."""


class DeleteWorker(Struct, frozen=True):
    """Delete the record of a worker that ended."""

    name: str


class Exit(Struct, frozen=True):
    """Exit this process."""

    all_stopped: bool
    """Whether all workers were stopped, so that no worker expects this agent to return."""


Command = (
    BuildEnvironment
    | BuildCanary
    | OfferCanary
    | StartWorker
    | UpdateProject
    | DrainWorker
    | CutWorkerShort
    | KillWorker
    | WatchQueues
    | RecordIdle
    | ReportDeployment
    | FinishDeployment
    | ReportAgent
    | ReportWorker
    | DeleteWorker
    | Exit
)
