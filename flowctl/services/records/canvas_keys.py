"""Refuses a composition or canvas whose key belongs to other work: those of a network share their keys.

A scope of its own cannot be derived from a tree, because the tree may depend on the data of the send.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from flowctl.errors import Refused, StateDenied
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Step, nodes
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
from flowctl.text.formatting import first_of


def refuse_other_work(control: Control, call_id: CallId, sockets: Sequence[Socket]) -> None:
    """Refuse a send with the ID of an earlier one if each has a step that the other lacks.

    A repeated send may have fewer steps, because a list has shrunk, or more, because records are missing.

    Raises:
        Refused: the earlier send is other work.
    """
    earlier = set[str]()
    with suppress(StateDenied):  # an account that may only call
        earlier = _queues_of_steps(control, call_id)
    own = {socket.queue for socket in sockets}
    if earlier - own and own - earlier:
        tasks = first_of(sorted(name.partition(".")[2] for name in earlier - own))
        raise Refused(
            f"nothing was sent: the key belongs to run {call_id}, which calls {tasks}",
            remedy="all compositions and canvases of a network share their keys; name the work in the key",
        )


def _queues_of_steps(control: Control, call_id: CallId) -> set[str]:
    """Return the present queues of the steps of a canvas: from its tree while it is open, then from its records."""
    if not control.store.traffic.calls.find([call_id]):
        return set()
    history = control.store.renaming.history()
    for canvas in control.store.traffic.canvases.find([call_id]):
        names = {node.socket for _, node in nodes(canvas.program) if isinstance(node, Step)}
        return {history.present(_queue(canvas.network, name)) for name in names}
    steps = _recorded_steps(control.store.traffic.calls.run(call_id), call_id)
    return {history.present(_queue(call.network, call.socket)) for call in steps}


def _queue(network: str, socket: str) -> str:
    return socket.replace("/", ".") if "/" in socket else f"{network}.{socket}"


def _recorded_steps(run: Sequence[Call], root: CallId) -> list[Call]:
    """Return the steps of the first call of a run, without what these have sent or returned."""
    steps: list[Call] = []
    patterns = {root}
    while patterns:
        parts = [call for call in run if call.parent in patterns]
        steps += [call for call in parts if "." in call.socket]
        patterns = {call.id for call in parts if "." not in call.socket}
    return steps
