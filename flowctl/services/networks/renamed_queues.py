"""Move messages from the queues of former names to the present ones.

This module also resolves the names in records.

A new name is recorded with its change. If this process is killed afterwards, the leading scheduler
moves the messages, and also those that are sent to the old queues later.
"""

from collections.abc import Container, Sequence
from datetime import datetime, timedelta

from flowctl.base.failpoints import reach
from flowctl.base.text.formatting import first_of
from flowctl.broker.base import Depth, QueueSpec
from flowctl.errors import PublishFailed, Unavailable
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    dead_queue,
    is_parked,
    name_in_prefix,
    network_of,
    processor_of,
    processor_queue_prefix,
    queue_of,
    queue_prefix,
    socket_of,
    split_queue,
    unroutable_queue,
)
from flowctl.model.calls.calls import Call
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Processor
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.changes.renames import moves
from flowctl.services.control import Control
from flowctl.services.object_names import words
lazy from flowctl.services.access.accounts import follow_processor
lazy from flowctl.services.queues import backlog, queues, returned_consumers

GRACE_PERIOD = timedelta(minutes=10)
"""After this time nothing in an old queue is unacknowledged.

A worker acknowledges the message of a longer call, and claims the call in the database instead.
"""
_FOLLOWED = timedelta(days=1)
"""Time for which old queues are searched for messages.

Later, those of the embedded broker are deleted, and the outbox redirects. Those of RabbitMQ stay:
a deletion would lose the messages that arrive at that moment.
"""


def follow(
    control: Control, *, is_complete: bool = False, kept: set[QueueName] | None = None
) -> int:
    """Move the messages in the queues of recent former names, or of all.

    `kept` are further old queues to search; it gets those that were found and will not be deleted.
    Returns how many messages were moved.
    """
    kept = set() if kept is None else kept
    can_delete = control.settings.broker.startswith("embedded:")
    history = control.store.renaming.history()
    now = control.clock.now()

    def is_followed(at: datetime) -> bool:
        return is_complete or now - at < _FOLLOWED

    if not (kept or any(is_followed(change.at) for change in history.renamings)):
        return 0
    flows = control.store.flows
    sockets = flows.sockets()
    parked = [dead_queue(socket.queue) for socket in sockets]
    parked += [unroutable_queue(network.name) for network in flows.networks()]
    present = {name: QueueSpec(name=name) for name in parked}
    present |= {spec.name: spec for spec in queues.specs_of(sockets, flows.plugs())}
    former = {
        old: (name, at)
        for old, (name, at) in history.former(present).items()
        if old in kept or is_followed(at)
    }
    depths = backlog.depths(control, former)
    depths = {old: depth for old, depth in depths.items() if depth.total or not is_parked(old)}
    kept.clear()
    kept.update(() if can_delete else depths)

    moved = 0
    for old, depth in depths.items():
        name, at = former[old]
        may_delete = can_delete and now - at > GRACE_PERIOD
        moved += _move(control, old, present[name], depth, may_delete=may_delete)
    direct = {socket.queue for socket in sockets}
    if joins := [old for old, (name, _) in former.items() if name in direct]:
        moved += control.store.renaming.return_values(joins)
    return moved


def are_recent(control: Control) -> bool:
    """Return whether a renaming is so recent that former queues may still get messages."""
    now = control.clock.now()
    return any(
        now - renaming.at < GRACE_PERIOD for renaming in control.store.renaming.history().renamings
    )


def follow_soon(control: Control) -> int:
    """Move the messages now; if the broker is unavailable, the scheduler does it later."""
    try:
        return follow(control)
    except Unavailable:
        return 0


def follow_changes(control: Control, changes: Changes) -> None:
    """Let messages and callers follow the names that the changes of a recipe may have replaced."""
    if changes.names or any(change.action == "remove" for change in changes.changes):
        follow_soon(control)
    if any(change.action == "add" for change in changes.changes):
        returned_consumers.send_soon(control, changes.network)
    if homes := sorted({processor_of(SocketName(name)) for name in moves(changes).values()}):
        for processor in homes:
            follow_processor(control, changes.network, processor)


def move_notes(changes: Changes) -> list[str]:
    """Return a sentence for each processor to which changes move sockets."""
    moved = moves(changes)
    olds_by_processor: dict[str, list[str]] = {}
    for old, new in moved.items():
        olds_by_processor.setdefault(processor_of(SocketName(new)), []).append(old)

    return [
        f"{first_of(olds)} move to {processor}, with their waiting calls, keys and senders"
        if olds[1:]
        else f"{olds[0]} moves to {moved[olds[0]]}, with its waiting calls, keys and senders"
        for processor, olds in olds_by_processor.items()
    ]


def second_network(control: Control, network: str) -> list[tuple[str, str]]:
    """Return a sentence and a remedy if a new network takes the former name of one that exists."""
    present = name_in_prefix(control.store.renaming.history().present(queue_prefix(network)))
    if present == network or present not in {
        known.name for known in control.store.flows.networks()
    }:
        return []
    noun = words(control, present).network
    danger = f"this adds a second {noun}, and schedules will fire in both"
    remedy = f"to change the first, name it {present} in your recipe or App"
    return [(f"{noun} {network} was renamed to {present}: {danger}", remedy)]


def present_names(control: Control, names: Sequence[QueueName]) -> dict[QueueName, QueueName]:
    """Return the present name of each of these queues that belongs to a renamed object."""
    history = control.store.renaming.history()
    return {name: present for name in names if (present := history.present(name)) != name}


def former_queues(control: Control, network: str, names: Sequence[QueueName]) -> list[QueueName]:
    """Return the former names of these queues within their network."""
    former = control.store.renaming.history().former(names)
    return sorted(old for old in former if network_of(old) == network)


def with_present(control: Control, network: str, sockets: Sequence[str]) -> tuple[str, ...]:
    """Return sockets of a network, and also their present names if they were renamed."""
    names = [queue_of(network, SocketName(socket)) for socket in sockets]
    present = present_names(control, names).values()
    return tuple(dict.fromkeys((*sockets, *(socket_of(name) for name in present))))


def with_former(control: Control, network: str, sockets: Sequence[str]) -> tuple[str, ...]:
    """Return sockets of a network, and those of their former names that no other socket has now."""
    former = control.store.renaming.history().former(
        queue_of(network, SocketName(name)) for name in sockets
    )
    if not former:
        return tuple(sockets)
    used = {socket.name for socket in control.store.flows.sockets(network)}
    return (*sockets, *sorted({socket_of(old) for old in former} - used))


def former_processors(
    control: Control, names: Container[tuple[str, str]], every: Sequence[Processor]
) -> set[tuple[str, str]]:
    """Return the former networks and names of the processors in `names`.

    `every` has all processors; a name that another one has now is left out.
    """
    present = {
        processor_queue_prefix(processor.network, processor.name): (
            processor.network,
            processor.name,
        )
        for processor in every
    }
    former = control.store.renaming.history().former(present)
    chosen = (old for old, (new, _) in former.items() if present[new] in names)
    return {(network_of(old), processor_of(socket_of(old))) for old in chosen}


def present_sockets(
    control: Control, calls: Sequence[Call]
) -> dict[CallId, tuple[str, SocketName]]:
    """Return the present network and socket of each call.

    The record of a call keeps the names of its time.
    """
    history = control.store.renaming.history()
    sockets_by_call = {}
    for call in calls:
        named_at = call.received_at or call.finished_at or call.sent_at
        name = history.present(queue_of(call.network, call.socket), named_at)
        network, socket = split_queue(name)
        sockets_by_call[call.id] = network, socket
    return sockets_by_call


def times(control: Control) -> list[datetime]:
    """Return when objects took former names of others.

    Between these times, a name in records has one meaning.
    """
    changes = control.store.renaming.history().changes
    # A change without a new name records that another object took the old one.
    return sorted({change.at for change in changes if not change.new})


def _move(
    control: Control, old: QueueName, new: QueueSpec, depth: Depth, *, may_delete: bool
) -> int:
    """Move the messages of a former queue; with `may_delete`, delete it if it is empty."""
    reach("plug.renamed")

    if depth.ready or depth.delayed or depth.held:
        queues.ensure(control, [new.name])
        delayed = backlog.move_delayed(control, old, new.name) if new.max_length else 0
        if delayed and not (depth.ready or depth.held):
            return delayed

        try:
            return delayed + backlog.move(control, old, new.name, limit=new.max_length)
        except PublishFailed as error:
            if not error.is_full:
                raise
            return 1  # some may have moved, and the scheduler continues while any do

    if not depth.unacked and may_delete:
        control.broker.delete(old)
    return 0
