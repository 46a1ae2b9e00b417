"""Sends the parked messages of a removed socket or plug again when it comes back."""

from collections.abc import Callable
from contextlib import suppress

from flowctl.errors import Denied, Unavailable
from flowctl.model.addresses import QueueName, is_parked, network_of
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog, queues


def send_parked(control: Control, is_consumed: Callable[[QueueName], bool]) -> int:
    """Send the messages of sockets and plugs that have come back; return their number."""
    names = [name for name in control.store.traffic.parked.queues() if not is_parked(name)]
    if returned := list(filter(is_consumed, names)):
        queues.ensure(control, returned)
    return sum(backlog.unpark(control, name) for name in returned)


def send_soon(control: Control, network: str) -> None:
    """Do that now for a network, if this account can; otherwise the scheduler does it."""

    def is_consumed(name: QueueName) -> bool:
        if network_of(name) != network or backlog.is_requested(control):
            return False
        return name in queues.model_queue_names(control)

    with suppress(Unavailable, Denied):
        send_parked(control, is_consumed)
