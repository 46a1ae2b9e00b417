"""Refuses sockets and plugs whose queues cannot be told from those that flowctl derives or owns.

The name `a.b-c.dead` fits the plug from `a.b` to `c.dead`, and the dead letters of the socket
`a.b-c`. A stored network may have such a name; it keeps that until a recipe is applied.
"""

from collections.abc import Collection

from flowctl.errors import Refused
from flowctl.model.addresses import (
    LEADER_QUEUE,
    QueueName,
    aside_queue,
    is_dead,
    is_trash,
    network_of,
    processor_of,
    socket_of,
    socket_queue,
    unroutable_queue,
)
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import leaves_network, plug_queue
from flowctl.services.networks.plans import Plan
from flowctl.services.sources.planned_code import Origin

_OWN_NETWORK = network_of(LEADER_QUEUE)
_OWN_QUEUES = ("delay", "leader", "lost", "probe")
"""What follows that name in the queues of the broker's clients and of the schedulers."""


def check(planned: Plan) -> None:
    """Raise `Refused` if a plan gives a queue a name that has a second meaning."""
    kept = (
        _refusals(planned.stable) if planned.stable and planned.origin is not Origin.RECIPE else {}
    )
    for queue, refusal in _refusals(planned.recipe.spec).items():
        if queue not in kept:
            raise refusal


def _refusals(spec: NetworkSpec) -> dict[QueueName, Refused]:
    """Return the error for each queue of a network whose name has a second meaning."""
    of_plugs = [plug_queue(spec.name, plug) for plug in spec.plugs if not leaves_network(plug)]
    of_sockets = [
        socket_queue(spec.name, processor.name, socket.name)
        for processor in spec.processors
        for socket in processor.sockets
    ]
    temporary = {aside_queue(queue) for queue in (*of_sockets, *of_plugs)}

    refusals = {}
    for kind, queues in ("plug", of_plugs), ("task", of_sockets):
        for queue in queues:
            if use := _other_use(queue, temporary):
                renamed = "app" if spec.name == _OWN_NETWORK else kind
                refusals[queue] = Refused(
                    f"the {kind} {socket_of(queue)} would get the queue {queue}, "
                    f"a name that flowctl uses for {use}",
                    remedy=f"give the {renamed} a different `name`",
                )
    return refusals


def _other_use(queue: QueueName, temporary: Collection[QueueName]) -> str:
    """Return what flowctl uses a queue with this name for; empty if nothing."""
    if is_dead(queue):
        return "dead letters"
    if is_trash(queue):
        return "the trash"
    if queue in temporary:
        return "messages of a queue that is being replaced"
    if queue == unroutable_queue(network_of(queue)):
        return "messages of removed plugs"

    is_own = network_of(queue) == _OWN_NETWORK and processor_of(socket_of(queue)) in _OWN_QUEUES
    return "its own work" if is_own else ""
