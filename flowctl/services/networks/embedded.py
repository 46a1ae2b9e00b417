"""Networks that are used as processors: calls of their open sockets.

The processor `user` stands for the copied processors of the used network
(`model/networks/embedding.py`). A call enters at a copied socket, an `EntrySocket`. The result of
the call is the first result that leaves the used network, at one of the `exits` of that socket.
"""

from collections.abc import Sequence

from msgspec import structs

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.values import NULL
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import NetworkSpec, Processor, Socket
from flowctl.model.states import CallStatus
from flowctl.recipe.load import embedding
from flowctl.services.control import Control
from flowctl.services.networks.handovers import Handovers
lazy from flowctl.services.networks import renamed_queues

_FAILED = (CallStatus.FAILED, CallStatus.CANCELLED)
_MOST_FAILURES = 100


def entry(control: Control, network: str, name: str) -> Socket | None:
    """Return the socket that calls of `name` go to, if its processor stands for a network.

    Raises:
        NotFound: that network has no such open socket.
    """
    try:
        user = control.store.flows.processor(processor_of(SocketName(name)), network)
    except NotFound, InvalidInput:
        return None
    return _entry(control, user, name) if user.spec.network else None


def _entry(control: Control, user: Processor, name: str) -> Socket | None:
    if (entry_point := embedding.entry(_with_copies(control, user.network), name)) is None:
        return None
    target, exits = entry_point
    return entry_socket(control.store.flows.socket(target, user.network), exits)


def entry_socket(socket: Socket, exits: tuple[str, ...]) -> Socket:
    """Return a copied socket with the sockets whose results leave its network."""
    is_alone = exits == (socket.name,)  # then the call of that socket has the result
    return socket if is_alone else EntrySocket(**structs.asdict(socket), exits=exits)


def find_entry_socket(control: Control, call: Call) -> EntrySocket | None:
    """Return the socket of a recorded call if its value entered a network used as a processor.

    None if the result of the call is that of its own function.
    """
    if call.parent or call.plug:
        return None

    flows = control.store.flows
    network, name = renamed_queues.present_sockets(control, [call])[call.id]
    try:
        if flows.processor(processor_of(name), network).spec.original is None:
            return None
        socket = flows.socket(name, network)
    except NotFound, InvalidInput:  # a canvas, or a deleted socket
        return None

    exits = embedding.exits(_with_copies(control, network), name)
    if exits is None or exits == (name,):
        return None

    exits = renamed_queues.with_former(control, network, exits)
    return EntrySocket(**structs.asdict(socket), exits=exits)


def _with_copies(control: Control, network: str) -> NetworkSpec:
    flows = control.store.flows
    return NetworkSpec(
        name=network,
        processors=tuple(processor.spec for processor in flows.processors(network)),
        plugs=tuple(plug.spec for plug in flows.plugs(network)),
    )


def outcome(control: Control, socket: EntrySocket, ids: Sequence[CallId]) -> Answer | None:
    """Return the first result that left a network after these calls; None while there may be one.

    A run that ended without one returns its first failure, or else the outcome of the calls that
    took over from it in a debounce or join. It returns null if nothing failed and no value waits in
    a join.
    """
    traffic = control.store.traffic
    run_id = ids[0]

    # Until then the run does not know of the further arguments of a client.
    has_arrived = len(ids) == 1 or len(traffic.calls.find(ids)) == len(ids)
    state = traffic.runs.state(run_id)  # first: the last result may come meanwhile
    for call, result in traffic.calls.results_of(run_id, socket.exits):
        return Answer(id=call.id, socket=call.socket, status=call.status, result=result)

    if not (has_arrived and state and state.is_at_rest):
        return None

    exits = renamed_queues.with_present(control, socket.network, socket.exits)
    if exits != socket.exits:  # they were renamed in the meantime
        return outcome(control, structs.replace(socket, exits=exits), ids)

    call_filter = CallFilter(run_id=run_id, status=_FAILED, limit=_MOST_FAILURES, ascending=True)
    for call in traffic.calls.page(call_filter)[0]:
        if failure := _failure(call):
            return failure

    return _outcome_of_others(control, socket, run_id) if state.has_ended else None


def _outcome_of_others(control: Control, socket: EntrySocket, first: CallId) -> Answer | None:
    """Return the outcome of a run without a result or a failure."""
    handovers = Handovers(control, RunId(first))
    calls = handovers.calls.values()

    exits = [call.id for call in calls if call.socket in socket.exits]
    exit_outcomes = control.store.traffic.calls.outcomes(exits) if exits else ()
    for call, result in exit_outcomes:
        if result is not None:
            return Answer(id=call.id, socket=call.socket, status=call.status, result=result)

    if not handovers.is_complete:
        return None
    if failed := next(filter(None, map(_failure, calls)), None):
        return failed

    if value := handovers.ambiguous:
        message = (
            f"the value was joined at {value.socket} in run {value.run_id}, which has several "
            f"results there; find the right one with `flowctl trace {value.run_id}`"
        )
        failure = Failure(type="AmbiguousResult", message=message)
        return Answer(id=first, socket=socket.name, status=CallStatus.FAILED, failure=failure)

    return Answer(id=first, socket=socket.name, status=CallStatus.FINISHED, result=NULL)


def _failure(call: Call) -> Answer | None:
    is_skipped = call.failure is not None and call.failure.reason == SKIPPED.type
    if call.status not in _FAILED or is_skipped or call.is_caught:
        return None
    return Answer(id=call.id, socket=call.socket, status=call.status, failure=call.failure)
