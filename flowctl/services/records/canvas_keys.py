"""Refuses a composition or canvas whose key belongs to one of other tasks, and names these.

The compositions and canvases of a network share their keys.

A scope of its own cannot be derived from a tree, because the tree may depend on the data of the
send.
"""

from collections.abc import Sequence
from contextlib import suppress

from flowctl.base.text.formatting import first_of
from flowctl.errors import KeyConflict, StateDenied
from flowctl.model.addresses import (
    QueueName,
    SocketReference,
    has_socket,
    queue_of,
    resolve_reference,
    socket_of,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Step, nodes
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control


def refuse_other_work(
    control: Control, key: str, call_id: CallId, sockets: Sequence[Socket]
) -> None:
    """Raise `KeyConflict` if this send and an earlier one each have a step that the other lacks.

    A restart may add or drop steps. For other sends, the fingerprint shows every difference.
    """
    current = {socket.queue for socket in sockets}
    earlier = current
    with suppress(StateDenied):  # an account that may only call
        if control.store.traffic.calls.find([call_id]):
            earlier = _queues_of_steps(control, call_id)

    if earlier - current and current - earlier:
        tasks = first_of(sorted(socket_of(name) for name in earlier))
        raise KeyConflict(
            f'nothing was sent: the key "{key}" belongs to run {call_id}, which calls {tasks}',
            remedy="all compositions of an app share their keys; name the work in the key",
        )


def _queues_of_steps(control: Control, call_id: CallId) -> set[QueueName]:
    """Return the present queues of the steps of a canvas.

    They are read from its tree while it is open, then from its records. These lack a handler that
    was not needed, and the steps after a failure.
    """
    history = control.store.renaming.history()
    for canvas in control.store.traffic.canvases.find([call_id]):
        names = {node.socket for _, node in nodes(canvas.program) if isinstance(node, Step)}
        return {history.present(_queue(canvas.network, name)) for name in names}
    run = control.store.traffic.calls.run(call_id)
    steps = _recorded_steps(run, call_id)
    return {history.present(_queue(call.network, call.socket)) for call in steps}


def _queue(network: str, socket: SocketReference) -> QueueName:
    return queue_of(*resolve_reference(network, socket))


def _recorded_steps(run: Sequence[Call], root: CallId) -> list[Call]:
    """Return the steps of the first call of a run, without what these have sent or returned."""
    steps: list[Call] = []
    patterns = {root}
    while patterns:
        parts = [call for call in run if call.parent in patterns]
        steps += [call for call in parts if has_socket(call.socket)]
        patterns = {call.id for call in parts if not has_socket(call.socket)}
    return steps
