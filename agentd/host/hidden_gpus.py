"""Hides GPUs from code that reserves none, while other code on its agent reserves some."""

from pathlib import Path

from msgspec import structs

from agentd.execution.identity import Identity
from agentd.host.gpu_assignments import read_offer
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.reservations import NOTHING
from flowctl.services.control import Control

HIDDEN = {"CUDA_VISIBLE_DEVICES": "-1", "HIP_VISIBLE_DEVICES": "-1"}
"""No GPU has this index. ROCR_VISIBLE_DEVICES is not among them: Ray does not start with it."""


def hide_gpus(assignment: Assignment, control: Control, identity: Identity) -> Assignment:
    """Return the assignment with the variables that hide the GPUs from its executors, if necessary.

    A processor that sets such a variable selects its GPUs itself.
    """
    if assignment.processor.spec.resources.gpu or not _are_reserved(control, identity):
        return assignment
    canary = assignment.canary
    canary = canary and structs.replace(canary, processor=_without_gpus(canary.processor))
    return structs.replace(assignment, processor=_without_gpus(assignment.processor), canary=canary)


def _without_gpus(processor: Processor) -> Processor:
    spec = processor.spec
    if any(name.endswith("_VISIBLE_DEVICES") for name in spec.env):
        return processor
    return structs.replace(processor, spec=structs.replace(spec, env=spec.env | HIDDEN))


def _are_reserved(control: Control, identity: Identity) -> bool:
    """Return whether a deployment on this agent reserves GPUs, even if none is detected yet."""
    offer = read_offer(Path(identity.status).parent)
    if not offer.gpus and not offer.is_detecting:
        return False
    fleet = control.store.fleet
    needs = fleet.reservations()
    return any(reservation.gpu for reservation in needs.values()) and any(
        needs.get((deployment.network, deployment.processor), NOTHING).gpu
        for deployment in fleet.deployments(agent=identity.agent)
    )
