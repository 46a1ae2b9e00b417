"""What a change of a network affects: the work of processors, and queues that lose their consumer.

`Changes` use the names that processors have after the change, whereas queues and records still have
the names from before the change.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress

from flowctl.base.text.formatting import plural
from flowctl.errors import BrokerUnavailable, Conflict, Refused
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    SocketReference,
    address_of,
    dead_queue,
    named_queue,
    processor_of,
    queue_of,
    short_name_of,
    socket_name,
    socket_of,
    split_queue,
    with_processor,
)
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cuts import ALL
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, SocketSpec
from flowctl.model.networks.naming import leaves_network, plug_queue
from flowctl.model.networks.words import words_for
from flowctl.model.states import CallStatus, Desired
from flowctl.model.summaries import AffectedWork
from flowctl.recipe.changes import kept_pauses
from flowctl.recipe.changes.diff import Change, Changes
from flowctl.recipe.changes.renames import moves, renames
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog


def unconsumed_queues(control: Control, changes: Changes, target: NetworkSpec) -> list[QueueName]:
    """Return the `abandoned_queues`, also in the copies of other networks."""
    return abandoned_queues(_with_copies(control, changes), target)


def count_left_behind(
    control: Control, changes: Changes, target: NetworkSpec
) -> dict[QueueName, int]:
    """Return the number of messages in each queue that has no consumer after these changes."""
    names = unconsumed_queues(control, changes, target)
    return backlog.count_left_by_removal(control, names) if names else {}


def socket_pause_notes(control: Control, changes: Changes, target: NetworkSpec) -> Iterator[str]:
    """Yield what stays paused or stopped, and the sockets whose pause ends with their removal."""
    if changes.new or changes.is_empty:
        return

    network = changes.network
    processors = control.store.flows.processors(network)
    requests = {
        changes.names.get(processor.name, processor.name): processor.requested_status
        for processor in processors
        if processor.spec.enabled and processor.requested_status is not Desired.REMOVED
    }
    held = kept_pauses.held_processors(requests, control.store.flows.requests_of(network), changes)
    for name, desired in held.items():
        yield f"{name} begins {desired}: flowctl start {address_of(network, name)}"

    paused = {
        socket_name(changes.names.get(processor.name, processor.name), short_name_of(socket))
        for processor in processors
        for socket in map(SocketName, processor.paused_sockets)
    }
    successors = kept_pauses.paused_successors(requests, held, paused, changes, target)
    moved = kept_pauses.new_socket_names(changes, target).keys()
    removed = {change.name for change in changes.of("socket", "remove")}

    for name in sorted(successors.union(paused - moved)):
        if name not in removed:
            yield f"{name} stays paused: flowctl resume {address_of(network, name)}"
        elif changes.of("socket", "add"):
            yield (
                f"{name} is paused, and its pause ends with it: "
                f"the added {words_for(target.processors).socket}s will run their calls"
            )
        else:
            yield (
                f"{name} is paused, and its pause ends with it: if it is added again, "
                "its calls will run"
            )


def check_queue_limits(control: Control, changes: Changes) -> None:
    """Refuse a new `max_length` or `ttl` on RabbitMQ while older daemons run.

    They would delete the queue with messages that arrive at that moment, or not read its successor.
    """
    if control.settings.broker.startswith("embedded:"):
        return

    for change in changes.changes:
        before = change.before
        after = change.after
        if (
            isinstance(before, SocketSpec | PlugSpec)
            and isinstance(after, SocketSpec | PlugSpec)
            and before.queue != after.queue
        ):
            control.store.fleet.refuse_older_daemons("a change of `max_length` or `ttl`")


def reordered(control: Control, changes: Changes) -> Iterator[tuple[str, str]]:
    """Yield a sentence and a remedy for each queue whose calls would lose their promised order.

    That follows from another default priority, because each has a separate part of the queue.
    """
    flows = control.store.flows
    for change in changes.changes:
        before = change.before
        after = change.after
        if not (
            isinstance(before, SocketSpec | PlugSpec) and isinstance(after, SocketSpec | PlugSpec)
        ):
            continue
        if before.priority == after.priority:
            continue

        name = _present_queue(changes, named_queue(changes.network, change.name))
        target = before.target if isinstance(before, PlugSpec) else socket_of(name)
        sockets = flows.sockets(changes.network)
        if not any(socket.name == target and socket.spec.keeps_order for socket in sockets):
            continue

        plugs = flows.plugs(changes.network)
        queue_names = [name, *(plug.queue for plug in plugs if plug.spec.target == change.name)]
        count = 0
        with suppress(BrokerUnavailable):
            count = sum(depth.ready for depth in backlog.due_depths(control, queue_names).values())
        if count:
            sentence = (
                f"{change.name} gets another priority while it has "
                f"{plural(count, 'queued message')}, so later calls could overtake these"
            )
            yield sentence, "make this change when the queue is empty"


def disturbed_joins(control: Control, changes: Changes) -> Iterator[tuple[str, str]]:
    """Yield a sentence and a remedy for each join or gather whose waiting values would suffer."""
    remedy = "make this change when `flowctl ls joins` no longer lists them"
    joins = control.store.traffic.joins
    plugs = (change.after for change in changes.of("plug"))
    gathers = {(plug.gather, plug.target) for plug in plugs if isinstance(plug, PlugSpec)}

    for change in changes.changes:
        before = change.before
        after = change.after

        if isinstance(before, SocketSpec) and isinstance(after, SocketSpec):
            # With the default rule, waiting values go on waiting for those of their own run.
            gets_default = after.join.is_default and not before.join.has_rule
            if _rule(before) == _rule(after) or (
                gets_default and before.wait_all == after.wait_all
            ):
                continue

            socket = _present_queue(changes, named_queue(changes.network, change.name))
            if count := sum(pile.count for pile in joins.piles(socket=socket, limit=ALL)):
                sentence = (
                    f"the join of {change.name} gets another rule while it holds"
                    f" {plural(count, 'value')}; values of runs that have begun may stay unpaired,"
                    " or be paired with those of other runs"
                )
                yield sentence, remedy

        elif isinstance(before, PlugSpec) and before.gather:
            is_gathering = isinstance(after, PlugSpec) and after.gather
            if is_gathering or (before.gather, before.target) in gathers:
                continue

            socket = _present_queue(changes, queue_of(changes.network, SocketName(before.target)))
            keys = [gathering.key for gathering in joins.gatherings(socket=socket, limit=ALL)]
            if count := sum(key.startswith(f"{change.name}:") for key in keys):
                sentence = (
                    f"{change.name} stops gathering while it holds "
                    f"{plural(count, 'incomplete list')}, whose values are cancelled"
                )
                yield sentence, remedy


def _rule(socket: SocketSpec) -> tuple[object, ...]:
    """Return what decides which values of a join belong together."""
    return socket.wait_all, socket.join.mode, socket.join.by, socket.join.follows_forks


def _with_copies(control: Control, changes: Changes) -> Changes:
    """Return changes with those in copies of other networks, as far as these can be made now."""
    with suppress(Conflict, Refused):
        return control.store.flows.with_copies(changes)
    return changes


def abandoned_queues(changes: Changes, target: NetworkSpec) -> list[QueueName]:
    """Return the queues that have no consumer after these changes."""
    new_names = renames(changes, target)
    renamed = {named_queue(changes.network, name) for name in new_names}
    renamed |= set(map(dead_queue, renamed))
    names = [
        name
        for change in changes.changes
        for name in _queues_abandoned_by(changes.network, change, new_names)
    ]
    return [_present_queue(changes, name) for name in names if name not in renamed]


def _present_queue(changes: Changes, queue: QueueName) -> QueueName:
    """Return the name that a queue has before the changes rename its processor."""
    network, socket = split_queue(queue)
    processor = _present_name(changes, processor_of(socket))
    return queue_of(network, with_processor(socket, processor))


def _present_name(changes: Changes, processor: str) -> str:
    return next((old for old, new in changes.names.items() if new == processor), processor)


def _queues_abandoned_by(
    network: str, change: Change, new_names: Mapping[str, str]
) -> list[QueueName]:
    before = change.before
    after = change.after
    if isinstance(before, PlugSpec) and not leaves_network(before):
        target = new_names.get(before.target, before.target)
        keeps_task = isinstance(after, PlugSpec) and after.target == target
        return [] if keeps_task else [plug_queue(network, before)]
    if isinstance(before, SocketSpec) and after is None:
        queue = queue_of(network, SocketName(change.name))
        return [queue, dead_queue(queue)]
    return []


def work(control: Control, changes: Changes) -> tuple[AffectedWork, ...]:
    """Return the work of each processor that is removed or gets new executors.

    That is its running calls and its waiting messages.

    Processors without any are left out. Messages are not counted while the broker is unavailable.
    """
    changes = _with_copies(control, changes)
    actions = {
        _present_name(changes, change.name): "remove" if change.action == "remove" else "restart"
        for change in changes.of("processor")
        if change.action == "remove" or change.restarts
    }

    waiting = _count_waiting(control, changes) if actions else {}
    by_processor = [
        AffectedWork(
            processor=name,
            action=action,
            calls=control.store.traffic.calls.count(
                CallFilter(network=changes.network, processor=name, status=(CallStatus.RUNNING,))
            ),
            messages=waiting.get(name, 0),
        )
        for name, action in sorted(actions.items())
    ]
    return tuple(affected for affected in by_processor if affected.calls or affected.messages)


def _count_waiting(control: Control, changes: Changes) -> dict[str, int]:
    """Return the number of messages that wait for each processor and do not move to another."""
    flows = control.store.flows
    targets: dict[QueueName, SocketReference] = {
        socket.queue: socket.name for socket in flows.sockets(changes.network)
    }
    for plug in flows.plugs(changes.network):
        if not leaves_network(plug.spec):
            targets[plug.queue] = plug.spec.target
    moved = moves(changes)
    owners = {queue: processor_of(name) for queue, name in targets.items() if name not in moved}
    counts = defaultdict[str, int](int)
    with suppress(BrokerUnavailable):
        for queue, depth in backlog.depths(control, owners).items():
            counts[owners[queue]] += depth.waiting + depth.delayed
    return counts
