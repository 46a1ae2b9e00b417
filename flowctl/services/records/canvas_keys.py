"""Reports a composition or canvas whose key belongs to other work.

The compositions and canvases of a network share their keys.

A scope of its own cannot be derived from a tree, because the tree may depend on the data of the
send.
"""

from collections.abc import Sequence
from contextlib import suppress

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused, StateDenied
from flowctl.model.addresses import (
    QueueName,
    SocketReference,
    has_socket,
    queue_of,
    resolve_reference,
    socket_of,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import COMPOSITION, Step, nodes
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
lazy from flowctl.services.records import send_warnings

_REMEDY = "all compositions of an app share their keys; name the work in the key"
_MAY_CATCH = ("catch", COMPOSITION)
"""The names of the patterns that may have a handler which has not run."""


def check(control: Control, call_id: CallId, sockets: Sequence[Socket]) -> bool:
    """Return whether no earlier send with this ID calls other sockets.

    Warns if only one of the two sends has further steps.

    Such a send may be a repeat: its list may have shrunk, or records of the earlier one may be
    missing.

    Raises:
        Refused: each has a step that the other lacks.
    """
    if difference := _difference(control, call_id, sockets):
        send_warnings.warn(f"nothing was sent: {difference}; {_REMEDY}")
    return not difference


def refuse_other_work(control: Control, call_id: CallId, sockets: Sequence[Socket]) -> None:
    """Raise as `check` does, before a restart; that may add or drop steps."""
    _difference(control, call_id, sockets)


def _difference(control: Control, call_id: CallId, sockets: Sequence[Socket]) -> str:
    current = {socket.queue for socket in sockets}
    earlier = current
    may_lack_steps = False
    with suppress(StateDenied):  # an account that may only call
        if control.store.traffic.calls.find([call_id]):
            earlier, may_lack_steps = _queues_of_steps(control, call_id)
    if earlier == current or (may_lack_steps and earlier < current):
        return ""
    tasks = first_of(sorted(socket_of(name) for name in earlier)) if earlier else "no task"
    difference = f"the key belongs to run {call_id}, which calls {tasks}"
    if earlier - current and current - earlier:
        raise Refused(f"nothing was sent: {difference}", remedy=_REMEDY)
    return difference


def _queues_of_steps(control: Control, call_id: CallId) -> tuple[set[QueueName], bool]:
    """Return the present queues of the steps of a canvas, and whether others may not have run.

    They are read from its tree while it is open, then from its records. These lack a handler that
    was not needed, and the steps after a failure.
    """
    history = control.store.renaming.history()
    for canvas in control.store.traffic.canvases.find([call_id]):
        names = {node.socket for _, node in nodes(canvas.program) if isinstance(node, Step)}
        return {history.present(_queue(canvas.network, name)) for name in names}, False
    run = control.store.traffic.calls.run(call_id)
    steps = _recorded_steps(run, call_id)
    may_lack_steps = any(call.socket in _MAY_CATCH or call.failure for call in run)
    return {history.present(_queue(call.network, call.socket)) for call in steps}, may_lack_steps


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
