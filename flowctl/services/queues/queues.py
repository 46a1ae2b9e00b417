"""Declares, lists, reads, purges and moves queues.

The queues of a network are derived from its sockets and plugs; `specs_of` defines how each is
declared, for all interfaces, workers and the scheduler.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice

from msgspec import structs

from flowctl.base.text.environments import in_environment
from flowctl.base.text.formatting import plural
from flowctl.broker.base import Depth, QueueSpec
from flowctl.errors import (
    BrokerUnavailable,
    InvalidInput,
    NotFound,
    QueueMismatch,
    Refused,
)
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    aside_queue,
    dead_queue,
    has_socket,
    is_dead,
    is_parked,
    is_trash,
    live_queue,
    named_queue,
    network_of,
    queue_of,
    socket_of,
    split_name,
    split_queue,
    split_socket,
)
from flowctl.model.calls.messages import Message
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Shift
from flowctl.model.cluster.queue_requests import page_after
from flowctl.model.cuts import Bounded, at_limit, bounded
from flowctl.model.ids import suggest_id
from flowctl.model.networks.flow import Plug, Socket, Topology
from flowctl.model.networks.naming import nearest, resolve_target, with_queue
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.queues.bulk_move import LogLine, ignore_progress, move_all
from flowctl.services.queues.left_queues import LEFT
lazy from flowctl.services import change_log, task_lookup
lazy from flowctl.services.queues import (
    backlog,
    hidden_messages,
    left_queues,
    trash,
    unrun_calls,
)

MOST_UNDOABLE = 2_000
"""The maximum number of message IDs that a move records to be undoable."""

PAGE = 500
"""The size of the first page of messages."""


def socket_specs(socket: Socket) -> list[QueueSpec]:
    """Return how the queue of a socket is declared, and that for its expired messages."""
    return _with_expired(QueueSpec.of(socket.queue, socket.spec.queue, dead_queue(socket.queue)))


def plug_spec(plug: Plug) -> QueueSpec:
    """Return how the queue of a plug is declared.

    Expired messages go to the dead letters of the target.
    """
    dead = dead_queue(queue_of(*resolve_target(plug.network, plug.spec)))
    return QueueSpec.of(plug.queue, plug.spec.queue, dead)


def _with_expired(spec: QueueSpec) -> list[QueueSpec]:
    """Return a queue, with the one to which the broker moves messages after a `ttl`."""
    return [spec, QueueSpec(name=spec.dead_letter)] if spec.dead_letter else [spec]


def specs_of(sockets: Iterable[Socket], plugs: Iterable[Plug]) -> list[QueueSpec]:
    """Return how the broker's queues for these sockets and plugs are declared."""
    of_sockets = [spec for socket in sockets for spec in socket_specs(socket)]
    of_plugs = [spec for plug in with_queue(plugs) for spec in _with_expired(plug_spec(plug))]
    return list(dict.fromkeys(of_sockets + of_plugs))


def names_of(sockets: Iterable[Socket], plugs: Iterable[Plug]) -> list[QueueName]:
    """Return the names of all queues of these sockets and plugs, with their dead letters."""
    of_sockets = [name for socket in sockets for name in (socket.queue, dead_queue(socket.queue))]
    return of_sockets + [plug.queue for plug in with_queue(plugs)]


def of_topology(topology: Topology) -> list[QueueName]:
    """Return the names of all queues of a network."""
    return names_of(topology.sockets, topology.plugs)


def list_queues(control: Control, network: str = "") -> list[QueueRow]:
    """Return all queues with their depths, which are None while the broker is unavailable."""
    try:
        return list_with_orphans(control, network)
    except BrokerUnavailable:
        return rows_of(control, scope(control, network))


def every_queue(control: Control) -> list[QueueName]:
    """Return all queues in the order that users move messages: dead letters first, trash last."""
    names = {row.name for row in rows_of(control)}
    names |= {row.name for row in left_queues.rows(control, "", names)}
    names |= control.broker.depth([aside_queue(name) for name in names]).keys()
    names |= {trash.queue for trash in control.store.journal.trash()}
    return sorted(names, key=lambda name: (is_trash(name), not is_dead(name), name))


def list_with_orphans(control: Control, network: str = "") -> list[QueueRow]:
    """Return all queues with their depths.

    Queues without a consumer are included if they still contain messages.

    Raises:
        BrokerUnavailable: the broker does not answer.
    """
    chosen = scope(control, network)
    rows = rows_of(control, chosen)
    rows += left_queues.rows(control, chosen, {row.name for row in rows})
    depths = backlog.depths(control, [row.name for row in rows])
    filled = [_with_depth(row, depths.get(row.name, Depth())) for row in rows]
    shown = [row for row in filled if row.role != LEFT or row.total]
    return sorted(shown, key=lambda row: row.name)


def rows_of(control: Control, network: str = "") -> list[QueueRow]:
    """Return the queues of all sockets and plugs, without a request to the broker."""
    flows = control.store.flows
    sockets = flows.sockets(network)
    plugs = flows.plugs(network)
    of_sockets = [
        QueueRow(socket.queue, socket.network, "socket", socket.name) for socket in sockets
    ]
    of_plugs = [
        QueueRow(plug.queue, plug.network, "plug", plug.name, target=plug.spec.target)
        for plug in with_queue(plugs)
    ]
    dead = [QueueRow(dead_queue(row.name), row.network, "dead", row.owner) for row in of_sockets]
    return sorted([*of_sockets, *of_plugs, *dead], key=lambda row: row.name)


def model_queue_names(control: Control) -> set[QueueName]:
    """Return the names of the queues of all sockets and plugs."""
    return {row.name for row in rows_of(control)}


def _with_depth(row: QueueRow, depth: Depth) -> QueueRow:
    return structs.replace(
        row,
        ready=depth.ready,
        unacked=depth.unacked,
        consumers=depth.consumers,
        delayed=depth.delayed,
        held_calls=depth.held,
    )


def count_waiting(
    control: Control, names: Iterable[QueueName], *, with_delayed: bool = True
) -> dict[QueueName, int]:
    """Return the number of messages of each queue that is not empty."""
    totals = (
        (name, depth.total - (0 if with_delayed else depth.delayed))
        for name, depth in sorted(backlog.depths(control, names).items())
    )
    return {name: total for name, total in totals if total}


def find(control: Control, requested: str, *, dead: bool = False) -> QueueName:
    """Return the queue for a full queue name, a socket or a plug.

    With `dead`, or if `.dead` follows the name of a socket, return its dead letters.

    Raises:
        NotFound: there is no such queue.
        InvalidInput: it matches queues in several networks.
    """
    rows = rows_of(control, "")
    network, name = split_name(requested)
    network = scope(control, network)
    queue = QueueName(name)
    if any(row.network == in_environment(network_of(queue), control.environment) for row in rows):
        queue = _in_environment(control, queue)

    allowed = [row for row in rows if row.role == "dead" or not dead]
    names = (queue, dead_queue(queue)) if dead else (queue,)
    by_full_name = [row.name for row in allowed if row.name in names]
    by_socket_or_plug = [
        row.name
        for row in allowed
        if (not network or row.network == network) and _has_name(row, name, dead=dead)
    ]

    known = [row.name for row in rows]
    is_unknown = not (by_full_name or by_socket_or_plug or queue in known)
    if is_unknown and has_socket(name) and _exists(control, queue):
        return queue  # it still exists after the removal of its socket or plug

    short_name, suffix = split_socket(SocketName(name))  # `price`, or `price.dead`
    may_be_task = is_unknown and suffix in ("", "dead")
    if may_be_task and (task := task_lookup.named(control, network, short_name)):
        return dead_queue(task.queue) if dead or suffix else task.queue

    return _only_match(
        by_full_name or control.store.environments.originals_first(by_socket_or_plug, network_of),
        requested,
        known,
    )


def _exists(control: Control, queue: QueueName) -> bool:
    """Return whether a queue that belongs to no socket or plug can be named."""
    if is_trash(queue):
        return any(trash.queue == queue for trash in control.store.journal.trash())
    depths = backlog.depths(control, {queue, live_queue(queue)})
    return live_queue(queue) in depths or bool(depths.get(queue, Depth()).total)


def _has_name(row: QueueRow, name: str, *, dead: bool) -> bool:
    """Return whether a name without a network means a queue; a socket means its live queue."""
    is_named_by_owner = row.owner == name and (dead or row.role != "dead")
    return is_named_by_owner or socket_of(row.name) == name


def _in_environment(control: Control, queue: QueueName) -> QueueName:
    network, rest = split_queue(queue)
    return named_queue(in_environment(network, control.environment), rest) if rest else queue


def _only_match(matches: Sequence[QueueName], requested: str, known: Sequence[str]) -> QueueName:
    if not matches:
        raise NotFound(
            "queue", requested, near=nearest(requested, known), remedy="flowctl ls queues"
        )
    if len(set(matches)) > 1:
        raise InvalidInput(
            f'"{requested}" is ambiguous: {", ".join(sorted(matches))}',
            remedy="write the full name",
        )
    return matches[0]


def peek(control: Control, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
    """Return messages of a queue, held ones first and delayed ones last, without removing them.

    A queue that does not exist yet is empty. Hidden inputs are replaced by their stand-ins.
    """
    return hidden_messages.shown(control, queue, _read(control, queue, limit, offset))


def oldest(control: Control, queue: QueueName, limit: int, offset: int = 0) -> Bounded[Message]:
    """Return the same as `peek`, with the number of all messages if there are more."""
    read = bounded(lambda count: peek(control, queue, limit=count, offset=offset), limit)
    if not read.cuts:
        return read

    depth = backlog.depths(control, [queue]).get(queue)
    cut = at_limit(limit, "oldest", depth.total - depth.unacked if depth else 0)
    if offset:
        cut = cut._replace(note=f"only {limit:,} after the oldest {offset:,} are listed")
    return Bounded(read.rows, (cut,))


def _read(control: Control, queue: QueueName, limit: int, offset: int) -> list[Message]:
    control.may_read_messages(network_of(queue))
    try:
        return backlog.peek(control, queue, limit=limit, offset=offset)
    except NotFound:
        return []


def browse(control: Control, queue: QueueName) -> Iterator[list[Message]]:
    """Yield all messages of a queue in batches, oldest first, without removing them."""
    control.may_read_messages(network_of(queue))
    with suppress(NotFound):
        yield from backlog.browse(control, queue)


def declare(control: Control, specs: Sequence[QueueSpec]) -> str:
    """Declare queues; return a message if one exists with other limits.

    A queue whose limits changed keeps the former ones until the scheduler has applied them.
    """
    try:
        control.broker.declare(specs)
    except QueueMismatch as error:
        return error.message
    return ""


def ensure(control: Control, names: Iterable[QueueName]) -> None:
    """Declare those of these queues that belong to sockets and plugs."""
    if not (selected := {name for name in names if not is_parked(name)}):
        return

    flows = control.store.flows
    specs = [spec for spec in specs_of(flows.sockets(), flows.plugs()) if spec.name in selected]
    declare(control, [declared for spec in specs for declared in _with_expired(spec)])


def purge(
    control: Control,
    queue: QueueName,
    *,
    for_good: bool = False,
    progress: LogLine = ignore_progress,
) -> int:
    """Move all messages of a queue to the trash; return their number.

    `for_good` deletes them immediately. `progress` receives lines for the user.
    """
    control.may_write(Right.OPERATE, network_of(queue))
    ensure(control, [queue])
    if not count_waiting(control, [queue]):
        return 0
    command = f"flowctl queue purge {queue}"
    if not for_good:
        return trash.throw(control, queue, command, progress=progress)
    unrun_calls.check_can_end(control, queue)
    number = _note(control, "purge", f"{command} --for-good", [queue], "")
    count = backlog.delete(control, queue)
    return _record_deletion(control, number, count)


def remove(
    control: Control, queue: QueueName, ids: Sequence[str], *, for_good: bool = False
) -> int:
    """Move single messages, by id or its beginning, to the trash; return how many were there.

    `for_good` deletes them immediately.
    """
    control.may_write(Right.OPERATE, network_of(queue))
    named = full_ids(control, queue, ids)
    command = f"flowctl queue rm {queue} {' '.join(ids)}"
    if not for_good:
        return trash.throw(control, queue, command, named)
    unrun_calls.check_can_end(control, queue)
    number = _note(control, "remove", f"{command} --for-good", [queue], "")
    count = backlog.delete(control, queue, named)
    return _record_deletion(control, number, count)


def _note(
    control: Control, action: str, command: str, names: Sequence[QueueName], result: str
) -> int:
    """Record a change of queues in the network of the first one."""
    objects = tuple(f"queue/{name}" for name in names)
    return change_log.note(control, action, command, objects, result, network=network_of(names[0]))


def _record_deletion(control: Control, number: int, count: int) -> int:
    """Write the result of a deletion into its entry in the change log, and return the count."""
    summary = f"{plural(count, 'message')} deleted permanently"
    control.store.journal.record_result(number, summary, final=True)
    return count


def move(
    control: Control, source: QueueName, target: QueueName, ids: Sequence[str], *, limit: int = 0
) -> int:
    """Move messages from one queue to another and return how many.

    A move of at most `MOST_UNDOABLE` messages can be undone while they are in the target queue.
    Users move dead letters back to a task with `repairs.retry_plans.RetryLetters`.

    Raises:
        Refused: the target has no consumer.
    """
    control.may_write(Right.OPERATE, network_of(source), network_of(target))
    change_log.check_locks(control, [f"queue/{source}", f"queue/{target}"])

    if source == target:
        raise InvalidInput("source and target are the same queue")
    require_consumer(control, target)

    named = full_ids(control, source, ids) or None
    ensure(control, [source, target])
    command = " ".join(["flowctl queue move", source, target, *ids])
    undoable_ids = named or _undoable_ids(control, source, limit)

    if is_dead(source) or not undoable_ids:
        if not (count := _move(control, source, target, named, limit)):
            return 0
        _note(control, "move", command, [source, target], f"{plural(count, 'message')} moved")
        return count

    shift = Shift(source=source, target=target, ids=tuple(undoable_ids))
    number = change_log.begin(control, "move", command, shift) if control.author else 0
    count = backlog.move(control, source, target, ids=undoable_ids)
    control.store.journal.record_result(number, f"{plural(count, 'message')} moved to {target}")
    return count


def require_consumer(control: Control, target: QueueName) -> None:
    """Raise `Refused` if a queue belongs to no task or connection."""
    if target not in model_queue_names(control):
        raise Refused(
            f"{target} has no consumer: its task or connection was removed",
            remedy="flowctl ls queues",
        )


def _undoable_ids(control: Control, queue: QueueName, limit: int) -> list[str]:
    """Return the IDs of the messages to move; none if the move cannot be undone."""
    depth = backlog.depths(control, [queue]).get(queue, Depth())
    count = depth.total - depth.unacked
    if control.author is None or min(count, limit or count) > MOST_UNDOABLE:
        return []
    return [message.id for message in all_messages(control, queue, limit)]


def _move(
    control: Control, source: QueueName, target: QueueName, named: list[str] | None, limit: int
) -> int:
    if named is None and not limit:
        return move_all(control, source, target)
    return backlog.move(control, source, target, ids=named, limit=limit)


def count_received(control: Control, queue: QueueName) -> int:
    """Return the number of messages of a queue that workers have.

    They run, or wait for an executor or their batch.
    """
    return backlog.due_depths(control, [queue]).get(queue, Depth()).unacked


def all_messages(control: Control, queue: QueueName, limit: int = 0) -> list[Message]:
    """Return all messages of a queue, oldest first, or the first `limit`."""
    if is_parked(queue):
        return list(islice(chain.from_iterable(browse(control, queue)), limit or None))

    messages: list[Message] = []
    size = PAGE
    while page := _read(control, queue, size, len(messages)):
        messages += page
        if limit and len(messages) >= limit:
            return messages[:limit]
        size = min(page_after(page), limit - len(messages)) if limit else page_after(page)
    return messages


def full_ids(control: Control, queue: QueueName, ids: Sequence[str]) -> list[str]:
    """Return the whole ids of the messages in a queue that begin with these.

    Raises:
        NotFound: one of `ids` is not the beginning of any message's ID.
    """
    if not ids:
        return []

    if is_dead(queue):
        parked = control.store.traffic.parked
        present = dict.fromkeys(id_ for start in ids for id_ in parked.ids_beginning(queue, start))
    else:
        present = dict.fromkeys(message.id for message in all_messages(control, queue, 0))

    whole_ids: list[str] = []
    for requested_id in ids:
        is_whole = requested_id in present  # other IDs may start with a whole ID
        matches = (
            [requested_id]
            if is_whole
            else [name for name in present if name.startswith(requested_id)]
        )

        if not matches:
            remedy = f"flowctl queue peek {queue}"
            raise NotFound("message", requested_id, near=suggest_id(requested_id), remedy=remedy)
        if len(matches) > 1:
            raise InvalidInput(f"{len(matches)} messages begin with {requested_id}")
        whole_ids += matches

    return whole_ids


def delete_all(control: Control, names: Iterable[QueueName]) -> int:
    """Delete queues and return how many there were; their messages are moved to the trash.

    A queue stays if messages arrive meanwhile, such as messages that have waited for room.
    """
    if not (names := list(names)):
        return 0
    control.may_write(Right.DEVELOP, *{network_of(name) for name in names})
    throw_all(control, names)
    refilled = {name for name, depth in backlog.due_depths(control, names).items() if depth.ready}
    left_queues.record(control, sorted(refilled))
    return backlog.delete_queues(control, [name for name in names if name not in refilled])


def throw_all(control: Control, names: Iterable[QueueName]) -> None:
    """Move the messages of these queues to the trash."""
    for name in count_waiting(control, names):
        trash.throw(control, name, f"flowctl queue purge {name}")
