"""The changes between two assignments that concern calls which a worker receives. Pure.

A held call is stored under the value of a field, and the path of that field may name a parameter of
the function. So a change of the parameters matters, too.
"""

from flowctl.model.cluster.placement import Assignment


def has_lost_socket(before: Assignment | None, after: Assignment) -> bool:
    """Return whether a socket was removed or renamed, or its function or form of call changed."""
    return before is not None and not _forms(before) <= _forms(after)


def tasks_with_new_parameters(before: Assignment, after: Assignment) -> set[str]:
    """Return the functions whose calls are newly held, or of which a further argument is joined."""
    targets = {target for target, _ in _joined_arguments(after) - _joined_arguments(before)}
    joined = {socket.spec.task for socket in after.stable_sockets if socket.name in targets}
    return joined | (_partitioned_tasks(after) - _partitioned_tasks(before))


def new_tasks(before: Assignment, after: Assignment) -> set[str]:
    """Return the functions that a worker has to load before it knows their parameters."""
    # Those that only a canary has stay new until its promotion.
    known = {socket.spec.task for socket in before.stable_sockets}
    return {socket.spec.task for socket in after.sockets if socket.spec.task} - known


def _joined_arguments(assignment: Assignment) -> set[tuple[str, str]]:
    specs = (plug.spec for plug in assignment.inbound)
    return {(spec.target, spec.argument) for spec in specs if spec.argument}


def _forms(assignment: Assignment) -> set[tuple[str, str, bool]]:
    return {
        (socket.name, socket.spec.task, bool(socket.spec.batch)) for socket in assignment.sockets
    }


def _partitioned_tasks(assignment: Assignment) -> set[str]:
    return {socket.spec.task for socket in assignment.stable_sockets if socket.spec.has_partitions}
