"""Checks and sends canvases.

The sender commits the tree and its first messages in one transaction, so the canvas continues if
the sender fails: the scheduler publishes the remaining messages from the outbox.
"""

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime
from typing import TYPE_CHECKING

from msgspec import Struct, structs

from flowctl.errors import (
    InvalidInput,
    StateUnavailable,
)
from flowctl.model.addresses import SocketName, address_of, has_network, queue_prefix
from flowctl.model.calls.calls import Call, workerless_call
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.canvas import (
    COMPOSITION,
    DEEPEST,
    Canvas,
    Composed,
    Deadline,
    Guard,
    Launch,
    Node,
    Pipeline,
    Segment,
    Step,
    name_of,
    nodes,
)
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.calls.hidden_inputs import shown_input
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.keyed_inputs import Fingerprints, fingerprints_of_canvases
from flowctl.model.calls.messages import (
    DEFAULT_OPTIONS,
    Message,
    Payload,
    SendOptions,
    run_attributes,
)
from flowctl.model.calls.tags import TagRow, given_rows
from flowctl.model.calls.values import NULL, Value
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, RunId, call_ids
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.portable.formats.fingerprints import Fingerprint
from flowctl.recipe.load.canvases import rename_sockets
from flowctl.services.calls.calls import cancelled_key, sendable, with_current_span
from flowctl.services.control import Control
from flowctl.services.outages import committing, needing_database, sending
lazy from flowctl.recipe.syntax import expression
lazy from flowctl.services import object_names
lazy from flowctl.services.calls import publishing, restarts
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.records import canvas_keys, keys, repeated_keys, send_warnings

if TYPE_CHECKING:
    from flowctl.services.calls.restarts import PlannedRestart

MOST_NODES = 100_000
"""The maximum number of nodes of a tree; a segment makes many calls with one node."""


class PreparedCanvases(Struct, frozen=True):
    """Canvases ready to be sent."""

    launches: tuple[Finished, ...]
    """For each canvas, the commit that records its root call and starts it."""
    sockets: tuple[Socket, ...]
    """The sockets that they call."""
    expects_reply: bool = False
    """Whether the outcomes are sent to the caller."""
    tags: Sequence[TagRow] = ()
    key: str = ""
    inputs: Fingerprints = {}
    """Empty without a key."""
    restart: PlannedRestart | None = None

    def ids(self) -> list[CallId]:
        """Return the calls that represent each canvas as a whole."""
        return [launch.call.id for launch in self.launches]


def send(
    control: Control,
    program: Node,
    payloads: Sequence[Payload],
    options: SendOptions = DEFAULT_OPTIONS,
    *,
    network: str = "",
) -> list[CallId]:
    """Send each payload through a canvas; return the calls that represent each canvas as a whole.

    They are durable when this returns. Of the options, the key, the tags and the `RunAttributes`
    apply.

    Raises:
        InvalidInput: the tree is too deep or too large, or otherwise invalid.
        NotFound: there is no such socket.
        Refused: the key belongs to a cancelled canvas, or to other work.
    """
    with sending(control, len(payloads)), needing_database(control, "a composition"):
        prepared = prepare(control, program, payloads, options, network=network)
        start(control, prepared)
    return prepared.ids()


def admit_list(
    control: Control, program: Node, payloads: Iterable[Payload], options: SendOptions, network: str
) -> Iterable[Payload]:
    """Return the payloads of a list that is going to be sent in parts (`keys.admit_ahead`)."""
    if not options.key:
        return payloads

    with needing_database(control, "a composition"):
        program, home_network, step_sockets = resolve_canvas(control, whole(program), network)
        scope = _scope_of_keys(control, home_network)

    def to_inputs(given: Sequence[Payload]) -> list[Fingerprint]:
        stored = sendable(control, home_network, given, has_key=True)
        return _inputs(program, stored, home_network, step_sockets)

    control.may_write(Right.SEND, home_network)
    return keys.admit_ahead(control, home_network, scope, options, payloads, to_inputs)


def _is_cancelled(control: Control, call: Call) -> bool:
    """Return whether a canvas was cancelled, also after it had failed."""
    if call.status is CallStatus.FAILED:
        return bool(control.store.traffic.cancels.find_cancelled([Cancellable.of_record(call)]))
    return call.status is CallStatus.CANCELLED


def prepare(
    control: Control,
    program: Node,
    payloads: Sequence[Payload],
    options: SendOptions = DEFAULT_OPTIONS,
    *,
    network: str = "",
    expects_reply: bool = False,
    composed: Composed | None = None,
) -> PreparedCanvases:
    """Return a canvas for each payload; with `expects_reply`, outcomes are sent to this process.

    `composed` is the composition of tasks that `program` belongs to, if any.

    Raises:
        InvalidInput: the tree is too deep or too large, or otherwise invalid.
        NotFound: there is no such socket.
    """
    if options.lifetime:
        remedy = "set `queue: {ttl: ...}` on its tasks"
        raise InvalidInput("a composition cannot expire", remedy=remedy)

    program, home_network, step_sockets = resolve_canvas(control, whole(program), network)
    payloads = sendable(control, home_network, payloads, has_key=bool(options.key))
    now = control.clock.now()
    reply_to = control.broker.reply_address(home_network) if expects_reply else ""

    inputs = _inputs(program, payloads, home_network, step_sockets) if options.key else []
    ids = _ids(control, home_network, options, inputs) or call_ids("", "", range(len(payloads)))
    ids, restart = _plan_restart(control, ids, options, home_network, step_sockets)

    name = COMPOSITION if isinstance(program, Guard | Deadline) else name_of(program)
    attributes = run_attributes(with_current_span(options))
    canvases = [
        Canvas(
            id=id_,
            run_id=id_,
            network=home_network,
            program=program,
            name=name,
            reply_to=reply_to,
            is_composition=composed is not None,
            values=composed.values if composed else (),
            **attributes,
        )
        for id_ in ids
    ]

    hide_input = any(socket.spec.hide_input for socket in step_sockets)
    launches = [
        _launch(canvas, payload, now, hide_input=hide_input)
        for canvas, payload in zip(canvases, payloads, strict=True)
    ]

    return PreparedCanvases(
        tuple(launches),
        tuple(step_sockets),
        expects_reply=bool(reply_to),
        tags=_given_tags(ids, options, home_network, name),
        key=options.key,
        inputs=dict(zip(ids, inputs, strict=False)),
        restart=restart,
    )


def _given_tags(
    ids: Sequence[CallId], options: SendOptions, network: str, name: str
) -> list[TagRow]:
    """Return the tags that the sender gives to the runs of canvases."""
    if not options.tags:
        return []
    roots = (Message.first(id_, NULL, options) for id_ in ids)
    return [row for root in roots for row in given_rows(root, network, name)]


def _inputs(
    program: Node, payloads: Sequence[Payload], network: str, step_sockets: Sequence[Socket]
) -> list[Fingerprint]:
    scopes: dict[str, str] = {
        socket.name if socket.network == network else socket.address: socket.scope_of_keys
        for socket in step_sockets
    }
    return fingerprints_of_canvases(program, payloads, scopes)


def _ids(
    control: Control, network: str, options: SendOptions, inputs: Sequence[Fingerprint]
) -> list[CallId]:
    """Return the IDs that a key gives to canvases with these inputs."""
    if not inputs:
        return []
    ids = keys.first_ids(control, network, _scope_of_keys(control, network), options, inputs)
    return keys.latest_ids(control, network, options, ids)


def _scope_of_keys(control: Control, network: str) -> str:
    return f"{control.store.renaming.history().network_scope(network)}.canvas"


def _plan_restart(
    control: Control,
    ids: list[CallId],
    options: SendOptions,
    network: str,
    step_sockets: Sequence[Socket],
) -> tuple[list[CallId], PlannedRestart | None]:
    """Return the IDs that canvases have after a restart of their keys, and its plan."""
    if not options.restart_failed:
        return ids, None

    control.may_write(Right.SEND, network)
    planned = restarts.plan_canvases(control, ids)
    successors = planned.keys.successors
    if successors:  # the new ID has no record that shows whose key this is
        canvas_keys.refuse_other_work(control, options.key, min(successors), step_sockets)
    return [successors.get(id_, id_) for id_ in ids], planned


def _commit(control: Control, prepared: PreparedCanvases) -> Committed:
    """Store canvases, together with the settlements of the failures that they repair."""
    traffic = control.store.traffic
    launches = prepared.launches
    if prepared.restart and prepared.restart.keys.successors:
        return restarts.launch(control, prepared.restart, launches)
    if any(launch.call.replays for launch in launches):
        return traffic.successors.launch_replays(launches)

    if prepared.inputs and not repeated_keys.reads_inputs(control):
        # The commit of a repeat reads the unsent steps; the scheduler sends these in any case.
        recorded = {call.id for call in traffic.calls.find(prepared.ids())}
        launches = tuple(launch for launch in launches if launch.call.id not in recorded)
    return traffic.recorder.commit(launches)


def start(control: Control, prepared: PreparedCanvases) -> Committed:
    """Send canvases; they are durable when this returns.

    Raises:
        Refused: their key belongs to cancelled canvases, or to other work.
    """
    control.may_write(Right.SEND, *{launch.call.network for launch in prepared.launches})
    ended = control.store.traffic.calls.ended_calls(prepared.ids()) if prepared.inputs else []
    have_all_ended = bool(ended) and len(ended) == len(prepared.launches)
    restart_warnings = prepared.restart.warnings if prepared.restart else ()
    if have_all_ended and all(_is_cancelled(control, call) for call in ended):
        for warning in restart_warnings:  # they say why the key does not start again
            send_warnings.warn(warning)
        raise cancelled_key(ended[0].id)

    with _claiming(control, prepared):
        if prepared.tags:  # the commit waits for the disk
            control.store.tags.add_ahead(prepared.tags, control.clock.now())
        try:
            with committing(prepared.ids()):
                committed = _commit(control, prepared)
        except StateUnavailable as error:
            error.note_send(prepared.ids())
            raise

    first_steps = [step for steps in committed.next_steps.values() for step in steps]
    publishing.publish_stored(control, first_steps, prepared.sockets)

    for warning in restart_warnings:
        send_warnings.warn(warning)
    return committed


def _claiming(control: Control, prepared: PreparedCanvases) -> AbstractContextManager[None]:
    """Refuse a key of other work, and return what surrounds the commit of the canvases."""
    if not prepared.inputs:
        return nullcontext()

    first_id = prepared.ids()[0]
    canvas_keys.refuse_other_work(control, prepared.key, first_id, prepared.sockets)
    network = prepared.launches[0].call.network
    claimed = repeated_keys.claim(control, network, prepared.key, prepared.inputs)
    return repeated_keys.released_on_error(control, claimed)


def _launch(canvas: Canvas, value: Value, now: datetime, *, hide_input: bool) -> Finished:
    root = workerless_call(
        canvas.id,
        run_id=RunId(canvas.run_id),
        parent="",
        network=canvas.network,
        socket=SocketName(canvas.name),
        started_at=now,
    )
    root = structs.replace(root, sent_at=now)
    given = keep(shown_input(value, hide_input=hide_input))
    return Finished(call=root, launch=Launch(canvas=canvas, input=value), given=given)


def parse_canvas(text: str) -> Node | None:
    """Return the canvas of an expression, or None if the text is the name of a socket.

    Raises:
        InvalidInput: it is neither; the message names the position.
    """
    return read(text) if expression.is_expression(text) else None


def read(text: str) -> Node:
    """Return the canvas of an expression.

    Raises:
        InvalidInput: the expression is invalid; the message names the position.
    """
    return expression.read(text, has_short_names=True)


def whole(program: Node) -> Node:
    """Return a tree whose root is a pattern: a single step is a pipeline of one."""
    return Pipeline(steps=(program,)) if isinstance(program, Step) else program


def resolve_canvas(
    control: Control, program: Node, network: str = ""
) -> tuple[Node, str, list[Socket]]:
    """Return a tree with resolved socket names, its network, and its sockets.

    Raises:
        InvalidInput: it is too deep or too large, a segment has no size, or a step is a network.
        NotFound: there is no such socket.
    """
    check(program)
    socket_names = {node.socket for _, node in nodes(program) if isinstance(node, Step)}
    targets = {
        name: sockets.find_target(control, _address(name, network)) for name in sorted(socket_names)
    }

    for name, socket in targets.items():
        if isinstance(socket, EntrySocket):
            raise InvalidInput(
                f"{name} is a network, which cannot be a step of a canvas",
                remedy="connect it with plugs",
            )

    networks = {socket.network for socket in targets.values()}
    if network and network not in networks:  # the sender may know a former name
        network = control.store.renaming.history().present(queue_prefix(network)).removesuffix(".")
    home_network = network or (
        networks.pop() if len(networks) == 1 else object_names.the_network(control)
    )

    named: dict[str, str] = {
        name: socket.name if socket.network == home_network else socket.address
        for name, socket in targets.items()
    }
    return rename_sockets(program, named), home_network, list(targets.values())


def _address(name: str, network: str) -> str:
    return address_of(network, name) if network and not has_network(name) else name


def check(program: Node) -> None:
    """Refuse an invalid tree.

    Raises:
        InvalidInput: it is too deep or too large, or a segment has no size.
    """
    for count, (depth, node) in enumerate(nodes(program)):
        if depth > DEEPEST:
            raise InvalidInput(f"the composition is nested more than {DEEPEST} levels deep")
        if count >= MOST_NODES:
            raise InvalidInput(
                f"this composition has more than {MOST_NODES:,} steps",
                remedy="use a segment to make many calls of one step",
            )
        if isinstance(node, Segment) and node.size < 1:
            raise InvalidInput(f"invalid segment size {node.size}", remedy="at least 1")
