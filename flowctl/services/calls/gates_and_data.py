"""Operate processors of the types gate and data."""

from collections.abc import Sequence

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import NO_SOCKET, QueueName, socket_name, socket_prefix
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Processor, Socket, SocketSpec, SourceKind
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.nodes import Inline, InlineKind, ProcessorType
from flowctl.model.summaries import DataRow, GateRow
from flowctl.portable.formats import tables
from flowctl.services.control import Control
lazy from flowctl.recipe.syntax.functions import SyntaxProblem, assigned_names
lazy from flowctl.services import change_log
lazy from flowctl.services.calls import calls, json_text
lazy from flowctl.services.cluster import processors
lazy from flowctl.services.networks import network_edits
lazy from flowctl.services.networks.recipes import module_text
lazy from flowctl.services.queues import queues

NULL = Payload(body=b"null")


def set_gate(control: Control, address: str, *, closed: bool) -> Processor:
    """Close a gate, so that messages wait in its queues, or open it.

    Raises:
        Refused: the processor is not a gate.
    """
    control.refuse_readonly()
    gate = processors.find(control, address)
    control.may_write(Right.OPERATE, gate.network)
    verb = "close" if closed else "open"
    return change_log.record_network_change(
        control,
        gate.network,
        verb,
        f"flowctl gate {verb} {gate.address}",
        lambda: control.store.flows.set_gate(gate.network, gate.name, closed=closed),
        changes=[gate.name],
    )


def gates(control: Control, network: str = "") -> list[GateRow]:
    """Return the gates of a network, or of all, with the number of messages waiting at each."""
    all_gates = [
        p for p in processors.list_processors(control, network) if p.spec.type is ProcessorType.GATE
    ]
    entries = {gate.id: _entries(control, gate) for gate in all_gates}
    held = queues.count_waiting(control, [name for names in entries.values() for name in names])

    return [
        GateRow(
            name=gate.name,
            network=gate.network,
            gate="closed" if gate.closed else "open",
            waiting=sum(held.get(name, 0) for name in entries[gate.id]),
            status=gate.status,
        )
        for gate in all_gates
    ]


def _entries(control: Control, gate: Processor) -> list[QueueName]:
    flows = control.store.flows
    prefix = socket_prefix(gate.name)
    direct: list[QueueName] = [socket.queue for socket in flows.sockets(gate.network, gate.name)]
    plugs = flows.plugs(gate.network)
    return direct + [plug.queue for plug in plugs if plug.spec.target.startswith(prefix)]


def emit(control: Control, address: str, name: str = "") -> list[CallId]:
    """Send one or all objects of a data processor, and return the IDs of the calls.

    Raises:
        InvalidInput: the processor is not of type data.
        NotFound: it has no socket of that name.
    """
    processor = _data_processor(control, address)
    sockets = control.store.flows.sockets(processor.network, processor.name)
    chosen = [socket for socket in sockets if name in ("", socket.spec.name, socket.name)]
    if not chosen:
        known = [socket.spec.name for socket in sockets]
        raise NotFound("socket", name, near=nearest(name, known))
    return [call for socket in chosen for call in calls.send(control, socket, [NULL])]


def objects(control: Control, address: str) -> list[DataRow]:
    """Return the objects of a data processor, including those of its module without a socket."""
    processor = _data_processor(control, address)
    sockets = control.store.flows.sockets(processor.network, processor.name)
    taken = {socket.spec.task for socket in sockets}
    rows = [DataRow(_object_of(socket), socket.name) for socket in sockets]
    return rows + [
        DataRow(name, NO_SOCKET)
        for name in _assigned_names(control, processor)
        if name not in taken
    ]


def _object_of(socket: Socket) -> str:
    return str(socket.spec.inline.kind) if socket.spec.inline else socket.spec.task


def _assigned_names(control: Control, processor: Processor) -> Sequence[str]:
    text = module_text(control, processor.network, processor.spec.source)
    if text is None or processor.spec.source.kind is SourceKind.COMMAND:
        return ()
    try:
        return assigned_names(text[0])
    except SyntaxProblem:
        return ()


def add_object(
    control: Control, address: str, name: str, *, task: str = "", inline: Inline | None = None
) -> str:
    """Add an object to a data processor, and return the name of its socket.

    Raises:
        InvalidInput: the processor is not of type data, or the object is not valid JSON or CSV.
        RecipeError: its module has no such object.
    """
    processor = _data_processor(control, address)
    if inline and inline.kind is InlineKind.JSON:
        inline = Inline(kind=inline.kind, text=json_text.normalize(inline.text).decode())
    if inline and inline.kind is InlineKind.CSV:
        try:
            next(tables.read(inline.text, "csv"), None)
        except ValueError as error:
            raise InvalidInput(str(error)) from error
    spec = SocketSpec(name=name, task="" if inline else task or name, inline=inline)
    change = network_edits.with_socket(processor.name, spec)
    network_edits.carry_out(control, network_edits.edit(control, processor.network, change))
    return socket_name(processor.name, name)


def _data_processor(control: Control, address: str) -> Processor:
    processor = processors.find(control, address)
    if processor.spec.type is not ProcessorType.DATA:
        raise InvalidInput(
            f"{processor.name} is not a data processor, its type is {processor.spec.type}",
            remedy="list data processors: flowctl ls processors --filter type=data",
        )
    return processor
