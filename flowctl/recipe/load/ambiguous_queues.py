"""Warnings about plugs whose queues cannot be told from those that flowctl derives.

The name `a.b-c.dead` fits the plug from `a.b` to `c.dead`, and the dead letters of the socket
`a.b-c`. Stored networks may have such plugs, so they are not refused.
"""

from collections.abc import Collection, Iterator

from flowctl.model.addresses import (
    LEADER_QUEUE,
    QueueName,
    aside_queue,
    is_dead,
    is_trash,
    network_of,
    parked_queue,
    socket_queue,
)
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import leaves_network, plug_name, plug_queue


def ambiguous_queue_warnings(spec: NetworkSpec) -> Iterator[str]:
    """Yield a warning for each plug whose queue is taken for another one."""
    plugs = {plug_queue(spec.name, plug): plug for plug in spec.plugs if not leaves_network(plug)}
    direct = [
        socket_queue(spec.name, processor.name, socket.name)
        for processor in spec.processors
        for socket in processor.sockets
    ]
    temporary = {aside_queue(queue) for queue in (*direct, *plugs)}
    for queue, plug in plugs.items():
        if use := _other_use(queue, temporary):
            yield (
                f"the queue of the plug {plug_name(plug)} is mistaken for one for {use}; "
                "give the plug a different `name`"
            )


def _other_use(queue: QueueName, temporary: Collection[QueueName]) -> str:
    """Return what flowctl uses a queue with this name for; empty if nothing."""
    if is_dead(queue):
        return "dead letters"
    if is_trash(queue):
        return "the trash"
    if queue in temporary:
        return "messages of a queue that is being replaced"
    if queue == parked_queue(network_of(queue)):
        return "messages of removed plugs"
    return "the leading scheduler" if queue == LEADER_QUEUE else ""
