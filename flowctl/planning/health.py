"""The health of a processor, from its deployments and workers."""

from __future__ import annotations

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
from flowctl.planning.desired_concurrency import target_concurrency

_WORKING = frozenset({WorkerStatus.RUNNING, WorkerStatus.PAUSED})
_AT_REST = frozenset({DeploymentStatus.STOPPED, DeploymentStatus.LOST, DeploymentStatus.ERROR})


class Health(Struct, frozen=True, kw_only=True):
    """The observed state of a processor."""

    status: ProcessorStatus
    error: str = ""
    deployed: int = 0
    running: int = 0

    @classmethod
    def of(cls, processor: Processor) -> Health:
        """Return the recorded health of a processor."""
        return cls(
            status=processor.status,
            error=processor.error,
            deployed=processor.deployed_cpus,
            running=processor.running_cpus,
        )

    def is_settled(self, processor: Processor) -> bool:
        """Return whether the processor is in its desired state."""
        if self.status in {ProcessorStatus.STARTING, ProcessorStatus.STOPPING}:
            return False
        if self.error:
            return True
        serves = self.status is not ProcessorStatus.RUNNING or self.running == self.deployed
        return serves and self.deployed == target_concurrency(processor)


def should_run(processor: Processor) -> bool:
    """Return whether a processor is enabled, and neither paused nor stopped."""
    return processor.spec.enabled and processor.requested_status is Desired.RUNNING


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
    names = {
        deployment.name for deployment in active if deployment.status is not DeploymentStatus.LOST
    }
    running = sum(
        worker.executors
        for worker in workers
        if worker.deployment in names and worker.status in _WORKING
    )
    status, error = _judge(processor, active, deployments, lack)
    return Health(
        status=status,
        error=error,
        deployed=sum(deployment.cpus for deployment in active),
        running=running,
    )


def _judge(
    processor: Processor, active: Sequence[Deployment], every: Sequence[Deployment], lack: str
) -> tuple[ProcessorStatus, str]:
    if target_concurrency(processor) == 0:
        return _resting(processor, every), ""
    broken = [
        deployment
        for deployment in active
        if deployment.status is DeploymentStatus.ERROR
        and not 0
        <= deployment.failed_version
        < processor.version  # its agent has yet to try this one
    ]
    if broken:
        first = min(broken, key=lambda deployment: deployment.name)
        return ProcessorStatus.ERROR, f"{first.name} on {first.agent}: {first.reason}"
    if not active:
        return _waiting(processor, lack), lack
    return _serving(processor, active), lack


def _resting(processor: Processor, every: Sequence[Deployment]) -> ProcessorStatus:
    if any(deployment.status not in _AT_REST for deployment in every):
        return ProcessorStatus.STOPPING
    if processor.requested_status in HALTED or not processor.spec.enabled:
        return ProcessorStatus.STOPPED
    return ProcessorStatus.READY


def _waiting(processor: Processor, lack: str) -> ProcessorStatus:
    if processor.requested_status is Desired.PAUSED:
        return ProcessorStatus.PAUSED
    return ProcessorStatus.PENDING if lack else ProcessorStatus.STARTING


def _serving(processor: Processor, active: Sequence[Deployment]) -> ProcessorStatus:
    states = {deployment.status for deployment in active}
    if processor.requested_status is Desired.PAUSED:
        paused = states == {DeploymentStatus.PAUSED}
        return ProcessorStatus.PAUSED if paused else ProcessorStatus.STARTING
    return ProcessorStatus.RUNNING if states <= SERVING else ProcessorStatus.STARTING
