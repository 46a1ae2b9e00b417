"""The health of a processor by its deployments and workers, and its way to the desired state.

The scheduler computes `health` and stores it with the processor; `progress` reads what is stored.
Deployments that are being removed do not count as active.
"""

from collections.abc import Sequence

from msgspec import Struct

from flowctl.model.cluster.fleet import Deployment, Worker
from flowctl.model.networks.flow import Processor
from flowctl.model.states import (
    HALTED,
    SERVING,
    DeploymentStatus,
    Desired,
    ProcessorStatus,
    WorkerStatus,
)
from flowctl.planning.desired_concurrency import ready_concurrency, target_concurrency

_WORKING = frozenset({WorkerStatus.RUNNING, WorkerStatus.PAUSED})
_AT_REST = frozenset({DeploymentStatus.STOPPED, DeploymentStatus.LOST, DeploymentStatus.ERROR})
_STOPPED = frozenset({ProcessorStatus.STOPPED, ProcessorStatus.READY})


class Health(Struct, frozen=True, kw_only=True):
    """The observed state of a processor."""

    status: ProcessorStatus
    error: str = ""
    deployed: int = 0
    """The concurrency of its active deployments."""
    running: int = 0
    """The calls that its ready executors can run at once."""

    @classmethod
    def of(cls, processor: Processor) -> Health:
        """Return the recorded health of a processor."""
        return cls(
            status=processor.status,
            error=processor.error,
            deployed=processor.deployed_concurrency,
            running=processor.running_concurrency,
        )

    def is_in_desired_state(self, processor: Processor) -> bool:
        """Return whether the processor is in its desired state, or an error keeps it from that."""
        if self.status in {ProcessorStatus.STARTING, ProcessorStatus.STOPPING}:
            return False
        if self.error:
            return True
        serves = self.status is not ProcessorStatus.RUNNING or self.running == self.deployed
        return serves and self.deployed == target_concurrency(processor)


def health(
    processor: Processor,
    deployments: Sequence[Deployment],
    workers: Sequence[Worker],
    lack: str = "",
) -> Health:
    """Return the health of a processor, from its deployments and workers.

    `lack` is why some of its concurrency is not placed, empty if it is.
    """
    active = [
        deployment
        for deployment in deployments
        if deployment.requested_status is not Desired.REMOVED
    ]
    active = _without_arrivals(processor, active)

    deployed = {
        deployment.name: deployment.concurrency
        for deployment in active
        if deployment.status is not DeploymentStatus.LOST
    }

    running = sum(
        ready_concurrency(worker.executors, processor.spec, deployed[worker.deployment])
        for worker in workers
        if worker.deployment in deployed and worker.status in _WORKING
    )

    status, error = _judge(processor, active, deployments, lack)
    return Health(
        status=status,
        error=error,
        deployed=sum(deployment.concurrency for deployment in active),
        running=running,
    )


def _without_arrivals(processor: Processor, active: list[Deployment]) -> list[Deployment]:
    """Leave out the targets of moves.

    They do not serve yet, and the other deployments have the desired concurrency.
    """
    if len(active) <= 1:
        return active
    needed = [
        deployment for deployment in active if deployment.status in SERVING or deployment.pinned
    ]
    is_complete = sum(deployment.concurrency for deployment in needed) == target_concurrency(
        processor
    )
    return needed if needed and is_complete else active


def _judge(
    processor: Processor, active: Sequence[Deployment], every: Sequence[Deployment], lack: str
) -> tuple[ProcessorStatus, str]:
    if target_concurrency(processor) == 0:
        return _resting_status(processor, every), ""
    broken = [
        deployment
        for deployment in active
        if deployment.status is DeploymentStatus.ERROR
        # If an earlier version has failed, its agent has yet to try this one.
        and not 0 <= deployment.failed_version < processor.version
    ]
    if broken:
        first = min(broken, key=lambda deployment: deployment.name)
        return ProcessorStatus.ERROR, f"{first.name} on {first.agent}: {first.reason}"
    if not active:
        return _waiting_status(processor, lack), lack
    return _serving_status(processor, active, every), lack


def _resting_status(processor: Processor, every: Sequence[Deployment]) -> ProcessorStatus:
    if any(deployment.status not in _AT_REST for deployment in every):
        return ProcessorStatus.STOPPING
    if processor.requested_status in HALTED or not processor.spec.enabled:
        return ProcessorStatus.STOPPED
    return ProcessorStatus.READY


def _waiting_status(processor: Processor, lack: str) -> ProcessorStatus:
    if processor.requested_status is Desired.PAUSED:
        return ProcessorStatus.PAUSED
    return ProcessorStatus.PENDING if lack else ProcessorStatus.STARTING


def _serving_status(
    processor: Processor, active: Sequence[Deployment], every: Sequence[Deployment]
) -> ProcessorStatus:
    states = {deployment.status for deployment in active}
    if processor.requested_status is Desired.PAUSED:
        paused = states == {DeploymentStatus.PAUSED}
        return ProcessorStatus.PAUSED if paused else ProcessorStatus.STARTING
    if any(deployment.requested_status is Desired.REMOVED for deployment in every):
        # A standby waits for the last call of its predecessor.
        states = {
            deployment.status
            for deployment in active
            if deployment.requested_status is not Desired.PAUSED
        }
    return ProcessorStatus.RUNNING if states <= SERVING else ProcessorStatus.STARTING


class Progress(Struct, frozen=True):
    """How far a processor is from its desired state."""

    done: bool
    sentence: str
    has_error: bool = False
    """Whether the sentence ends with the first line of its error."""


def progress(processor: Processor) -> Progress:
    """Return whether a processor is in its desired state, and what is missing."""
    name = processor.name
    spec = processor.spec
    if spec.network:  # its copies do the work, and have their own states
        return Progress(True, f"{name} is network {spec.network}")
    if not spec.enabled or processor.requested_status is not Desired.RUNNING:
        return _progress_to_rest(processor)

    running = processor.running_concurrency
    deployed = processor.deployed_concurrency
    if spec.scale is None and spec.concurrency == 0:
        return Progress(running == 0, f"{name} has no running executors")
    desired = spec.scale.min if spec.scale else spec.concurrency

    # Paused workers count as running until each deployment accepts calls again.
    serves = min(running, deployed) >= desired and processor.status is not ProcessorStatus.STARTING
    exact = spec.scale is not None or running == deployed == spec.concurrency

    # A recorded shortage may be out of date if the desired concurrency was reduced.
    is_current = processor.status is ProcessorStatus.ERROR or deployed < desired
    error = f": {processor.error.splitlines()[0]}" if processor.error and is_current else ""
    state = "in error" if processor.status is ProcessorStatus.ERROR else processor.status
    if state is ProcessorStatus.RUNNING and not running:
        state = ProcessorStatus.STARTING  # its agent replaces the workers
    size = f", concurrency {running} of {desired}" if desired else ""  # none: it scales from zero
    sentence = f"{name} is {state}{size}{error}"
    return Progress(serves and exact, sentence, bool(error))


def _progress_to_rest(processor: Processor) -> Progress:
    sentence = f"{processor.name} is {processor.status}"
    if not processor.spec.enabled:
        sentence += ": disabled in its recipe (`enabled: false`)"
    elif processor.requested_status is Desired.PAUSED:
        is_at_zero = processor.status is ProcessorStatus.READY and not target_concurrency(processor)
        if processor.status is ProcessorStatus.PAUSED or is_at_zero:
            return Progress(True, f"{processor.name} is paused")
        return Progress(False, f"{processor.name} is being paused")
    return Progress(processor.status in _STOPPED, sentence)
