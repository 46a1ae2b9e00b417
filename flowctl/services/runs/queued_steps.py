"""What the records of a run lack: the calls that are queued, and the inputs of open steps.

A call has no record until it ends or has run for a second. The canvas of a step has its position
and its arguments all the time.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.errors import Denied, StateDenied
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    address_of,
    has_socket,
    split_queue,
)
from flowctl.model.calls.calls import Call, workerless_call
from flowctl.model.calls.canvas import Canvas, Node, Step, children, name_of, node_id
from flowctl.model.calls.hidden_inputs import shown_input
from flowctl.model.calls.pointers import Path, read_pointer
from flowctl.model.calls.runs import RunState, RunStatus, SentCall
from flowctl.model.calls.values import JSON, Value
from flowctl.model.ids import CallId
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at, pointer_of
from flowctl.services.control import Control
lazy from flowctl.services.networks import task_names

_MOST_PLACED = 10_000
"""The steps of a canvas whose IDs are derived; a queued one among the others has no position."""

Place = tuple[str, SocketName]
"""A network and a socket."""


class TaskDefinitions:
    """What the present definitions of sockets add to their calls."""

    def __init__(self, control: Control) -> None:
        self.names: dict[tuple[str, str], str] = {}
        self.holds: dict[tuple[str, str], RunStatus] = {}
        """See `RunRecords.holds`."""
        self.shows_input: set[Place] = set()
        self._targets: dict[QueueName, Place] = {}
        with suppress(StateDenied):  # an account that may only call
            self._read(control)

    def _read(self, control: Control) -> None:
        flows = control.store.flows
        short = task_names.short_names(control)
        specs = {(each.network, each.name): each.spec for each in flows.processors()}

        for socket in flows.sockets():
            socket_key = socket.network, socket.name
            spec = specs.get((socket.network, socket.processor))
            self.names[socket_key] = short.get(address_of(*socket_key), socket.name)
            if spec and spec.type is ProcessorType.APPROVAL:
                self.holds[socket_key] = RunStatus.APPROVAL
            elif spec and spec.type is ProcessorType.EVENT:
                self.holds[socket_key] = RunStatus.EVENT
            elif socket.spec.has_partitions or socket.spec.rate or (spec and spec.rate):
                self.holds[socket_key] = RunStatus.HELD
            if not socket.spec.hide_input:
                self.shows_input.add(socket_key)

        for plug in flows.plugs():
            self._targets[plug.queue] = plug.network, SocketName(plug.spec.target)

    def target_of(self, queue: QueueName) -> Place:
        """Return the socket that a queue leads to."""
        return self._targets.get(queue) or split_queue(queue)


class _Program(NamedTuple):
    canvas: Canvas
    paths: dict[str, Path]
    """Of its steps, by their IDs."""


class QueuedSteps:
    """The open canvases of one run, each read once."""

    def __init__(self, definitions: TaskDefinitions) -> None:
        self._definitions = definitions
        self._programs: dict[str, _Program | None] = {}

    def _read(self, control: Control, ids: set[str]) -> None:
        new = sorted(ids - self._programs.keys())
        if not new:
            return
        self._programs |= dict.fromkeys(new)
        with suppress(StateDenied):  # an account that may only call
            for canvas in control.store.traffic.canvases.find(new):
                steps = islice(_steps(canvas.program), _MOST_PLACED)
                paths = {str(node_id(canvas.id, path)): path for path, _ in steps}
                self._programs[canvas.id] = _Program(canvas, paths)

    def patterns(self, control: Control, call_ids: Iterable[str]) -> dict[str, str]:
        """Return the outermost patterns of the open compositions of these calls, if readable."""
        ids = set(call_ids)
        self._read(control, ids)
        programs = ((id_, self._programs[id_]) for id_ in ids)
        return {id_: name_of(program.canvas.program) for id_, program in programs if program}

    def calls(
        self,
        control: Control,
        recorded: Mapping[str, Call],
        sent: Sequence[SentCall],
        state: RunState,
    ) -> list[Call]:
        """Return calls without a record as calls; those of a run that has ended were dropped."""
        canvases = {call.id: _canvas_around(recorded, call.parent) for call in sent}
        self._read(control, set(canvases.values()) - {""})
        status = CallStatus.CANCELLED if state.has_ended else CallStatus.QUEUED
        return [
            _unrecorded(
                call,
                state,
                self._definitions.target_of(call.queue),
                status,
                self._pointer(canvases[call.id], call, recorded.get(call.parent)),
            )
            for call in sent
        ]

    def _pointer(self, canvas_id: str, call: SentCall, parent: Call | None) -> str:
        """Return the position of a step; for one that cannot be placed, only its canvas."""
        program = self._programs.get(canvas_id)
        if program is None or parent is None:
            return ""
        if call.id in program.paths:
            return pointer_of(program.canvas, program.paths[call.id]).text()
        is_loop = self._definitions.target_of(call.queue)[1] == parent.socket
        return f"{canvas_id}:" if is_loop or not has_socket(parent.socket) else ""

    def inputs(self, control: Control, steps: Sequence[Call]) -> dict[str, Value]:
        """Return the arguments that their compositions give to these steps, where readable."""
        pointers = {call.id: pointer for call in steps if (pointer := read_pointer(call.canvas))}
        self._read(control, {pointer.canvas for pointer in pointers.values()})
        inputs = {}
        for call in steps:
            pointer = pointers.get(call.id)
            program = pointer and self._programs.get(pointer.canvas)
            if pointer and program and self._is_readable(control, call.network, call.socket):
                with suppress(IndexError):  # the headers of a message may be anything
                    if given := _arguments(at(program.canvas.program, pointer.path)):
                        inputs[str(call.id)] = given
        return inputs

    def search(self, control: Control, spellings: Sequence[str], limit: int) -> dict[str, Value]:
        """Return the steps of the canvases read so far whose arguments contain one of the texts."""
        matches: dict[str, Value] = {}
        texts = [text.lower() for text in spellings]

        for canvas, paths in filter(None, self._programs.values()):
            steps = [
                (path, step)
                for path, step in _steps(canvas.program)
                if any(text in (step.args + step.named).lower() for text in texts)
            ]
            steps.sort(key=lambda placed: len(placed[1].args + placed[1].named))

            for path, step in steps[:limit]:
                given = _arguments(step)
                is_shown = given and any(text in given.body.decode().lower() for text in texts)
                socket_key = split_queue(canvas.queue_of(step))
                if given and is_shown and self._is_readable(control, *socket_key):
                    paths[step_id := node_id(canvas.id, path)] = path
                    matches[step_id] = given

        return matches

    def _is_readable(self, control: Control, network: str, socket: SocketName) -> bool:
        """Return whether the user may see an input that is not on record yet."""
        with suppress(Denied):
            control.may_read_messages(network)
            return (network, socket) in self._definitions.shows_input
        return False


def _steps(program: Node) -> Iterator[tuple[Path, Step]]:
    stack: list[tuple[Path, Node]] = [((), program)]
    while stack:
        path, node = stack.pop()
        if isinstance(node, Step):
            yield path, node
        else:
            stack += reversed([((*path, n), child) for n, child in enumerate(children(node))])


def _arguments(node: Node) -> Value | None:
    if not isinstance(node, Step) or not (text := node.args or node.named):
        return None
    given = Value(hide_links_in_body(text.encode()), node.content_type or JSON)
    return shown_input(given, hide_input=False)


def _canvas_around(recorded: Mapping[str, Call], parent: str) -> str:
    """Return the call whose canvas may have sent the children of a call."""
    call = recorded.get(parent)
    for _ in recorded:
        if call is None or has_socket(call.socket) or not call.parent:
            break
        call = recorded.get(call.parent)
    return call.id if call and call.status in (CallStatus.WAITING, CallStatus.FAILED) else ""


def _unrecorded(
    call: SentCall, state: RunState, socket_key: Place, status: CallStatus, pointer: str
) -> Call:
    return workerless_call(
        CallId(call.id),
        run_id=state.id,
        parent=call.parent,
        network=socket_key[0],
        socket=socket_key[1],
        status=status,
        canvas=pointer,
    )
