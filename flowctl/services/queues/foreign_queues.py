"""Keeps networks from taking the names of queues that other applications have in RabbitMQ."""

from contextlib import suppress

from flowctl.base.clock import within
from flowctl.broker.base import QueueSpec
from flowctl.errors import BrokerUnavailable
from flowctl.model.addresses import QueueName, SocketName, dead_queue, queue_of
from flowctl.model.networks.flow import PlugSpec, SocketSpec
from flowctl.model.networks.naming import leaves_network, plug_queue
from flowctl.recipe.changes.diff import Changes
from flowctl.services.control import Control
lazy from flowctl.services.queues import queues

_TIMEOUT = 3.0
"""Seconds to wait for the broker: recipes can be applied without it, and workers check again."""


def check(control: Control, changes: Changes) -> None:
    """Check the queues of the sockets and plugs that the changes add.

    Raises:
        ForeignQueue: another application has one of them.
    """
    if control.settings.broker.startswith("embedded:") or not (names := _added_queues(changes)):
        return
    with suppress(BrokerUnavailable), within(_TIMEOUT):
        # Declaring a queue that exists does not change it.
        if existing := control.broker.depth(names):
            queues.declare(control, [QueueSpec(name=name) for name in existing])


def _added_queues(changes: Changes) -> list[QueueName]:
    names: list[QueueName] = []
    for change in changes.changes:
        added = change.after if change.before is None else None
        if isinstance(added, SocketSpec):
            queue = queue_of(changes.network, SocketName(change.name))
            names += [queue, dead_queue(queue)]
        elif isinstance(added, PlugSpec) and not leaves_network(added):
            names.append(plug_queue(changes.network, added))
    return names
