"""Finds the workers that a change concerns, so that no other is woken for it."""

from agentd.machine.inputs import AssignmentsRead, Key
from flowctl.model.cluster.placement import Assignment


class WorkerNews:
    """Compares each reading of the assignments with the one before."""

    def __init__(self) -> None:
        self._assignments: dict[Key, Assignment] = {}
        self._common: tuple[object, ...] = ()
        self._last_cancellation = 0

    def has_cancellations(self, read: AssignmentsRead) -> bool:
        """Return whether there are new cancellations, which concern all workers."""
        before = self._last_cancellation
        self._last_cancellation = read.last_cancellation
        return read.last_cancellation != before

    def concerned(self, read: AssignmentsRead, offered_gpus: object) -> set[Key] | None:
        """Return the deployments whose workers must read their assignments; None means all."""
        assignments = {
            Key(assignment.deployment.network, assignment.deployment.name): assignment
            for assignment in read.assignments
        }
        are_gpus_reserved = any(map(_reserves_gpus, read.assignments))
        # Workers derive from the last two whether their executors may see GPUs.
        common = (read.backup, are_gpus_reserved, offered_gpus)
        before = self._assignments
        self._assignments = assignments
        if common != self._common:
            self._common = common
            return None
        keys = before.keys() | assignments.keys()
        return {key for key in keys if before.get(key) != assignments.get(key)}


def _reserves_gpus(assignment: Assignment) -> bool:
    newest = assignment.canary.processor if assignment.canary else assignment.processor
    return bool(newest.spec.resources.gpu)
