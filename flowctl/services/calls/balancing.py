"""A function as a target: every socket that runs it, the least busy of them, or all of them."""

from collections.abc import Sequence

from msgspec import Struct, structs

from flowctl.errors import FlowError, InvalidInput
from flowctl.model.calls.messages import DEFAULT_OPTIONS, Payload, SendOptions
from flowctl.model.ids import CallId, call_ids, new_id
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.queues import backlog, queues


class SendTarget(Struct, frozen=True, kw_only=True):
    """What an address names: a socket, or all sockets that run a function."""

    sockets: Sequence[Socket]
    scope: str
    """The scope of a key, independent of the socket that a message is sent to."""

    def with_scope(self, options: SendOptions) -> SendOptions:
        """Return options whose key names the same call at each of the sockets."""
        return structs.replace(options, key_scope=self.scope) if options.key else options


def target_of(control: Control, function: str) -> SendTarget:
    """Return the sockets that run `MODULE.TASK`.

    Raises:
        NotFound: no socket runs it; the message offers the nearest function.
    """
    network = control.store.renaming.history().network_scope(control.settings.network)
    scope = f"function/{network}/{function}"
    return SendTarget(sockets=hosts(control, function), scope=scope)


def hosts(control: Control, function: str) -> list[Socket]:
    """Return the sockets that run `MODULE.TASK` (or `MODULE:CLASS.TASK`), by name; at least one.

    Raises:
        NotFound: no socket runs it; the message offers the nearest function.
    """
    module, dot, task = function.rpartition(".")
    if not dot or not module or not task:
        raise InvalidInput(f'invalid function "{function}"', remedy="write function/MODULE.TASK")
    first = sockets.of_function(control, module, task)
    modules = {
        (processor.network, processor.name): processor.spec.source.module
        for processor in control.store.flows.processors(control.settings.network)
    }

    def runs_task(socket: Socket) -> bool:
        module_path = modules.get((socket.network, socket.processor), "")
        return socket.spec.task == task and module in (module_path, module_path.partition(":")[0])

    hosting = [socket for socket in sockets.list_sockets(control) if runs_task(socket)]
    return sorted(hosting, key=lambda socket: (socket.network, socket.name)) or [first]


def balance(control: Control, targets: Sequence[Socket], count: int) -> list[Socket]:
    """Return the socket that each of `count` messages goes to, which evens out the queues."""
    if len(targets) == 1:
        return [targets[0]] * count
    queues.declare(control, [spec for target in targets for spec in queues.socket_specs(target)])
    depths = backlog.due_depths(control, [target.queue for target in targets])
    load = [depths[target.queue].waiting + depths[target.queue].unacked for target in targets]
    chosen = []
    for _ in range(count):
        least = load.index(min(load))
        load[least] += 1
        chosen.append(targets[least])
    return chosen


def send(
    control: Control,
    targets: Sequence[Socket],
    payloads: Sequence[Payload],
    options: SendOptions = DEFAULT_OPTIONS,
) -> list[tuple[CallId, Socket]]:
    """Send each payload to the least busy of the sockets; return the calls in the order given.

    Raises:
        PublishFailed: a queue refused some.
    """
    chosen = balance(control, targets, len(payloads))
    ids = call_ids("", "", range(len(payloads)))

    accepted: list[CallId] = []
    for target in targets:
        positions = [index for index, socket in enumerate(chosen) if socket is target]
        share = [payloads[index] for index in positions]
        share_ids = [] if options.key else [ids[index] for index in positions]

        try:
            sent = calls.send(control, target, share, options, ids=share_ids)
        except FlowError as error:
            # The IDs of calls with keys are known only from the send.
            known = [*error.accepted, *error.unconfirmed] if options.key else []
            for index, call_id in zip(positions, known, strict=False):
                ids[index] = CallId(call_id)
            error.note_send(ids, accepted)
            raise

        accepted += sent
        for index, call_id in zip(positions, sent, strict=True):
            ids[index] = call_id

    return list(zip(ids, chosen, strict=True))


def broadcast(
    control: Control,
    targets: Sequence[Socket],
    payloads: Sequence[Payload],
    options: SendOptions = DEFAULT_OPTIONS,
) -> list[tuple[CallId, Socket]]:
    """Send each payload to every socket, all in one run; the options have no key.

    Raises:
        PublishFailed: a queue refused some.
    """
    options = structs.replace(options, run_id=options.run_id or new_id())
    ids = [call_ids("", "", range(len(payloads))) for _ in targets]
    sent: list[tuple[CallId, Socket]] = []
    for target, target_ids in zip(targets, ids, strict=True):
        try:
            accepted = calls.send(control, target, payloads, options, ids=target_ids)
        except FlowError as error:
            error.note_send([id_ for group in ids for id_ in group], [id_ for id_, _ in sent])
            raise
        sent += [(call_id, target) for call_id in accepted]
    return sent
