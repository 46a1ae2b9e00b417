"""The messages that a stream sends over its plugs. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from agentd.worker.call.routing import CallOutput, CallRoute, accepts
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import UNKNOWN_TOTAL, Gather, Message, Outgoing
from flowctl.model.calls.plug_messages import child_message, over_plug
from flowctl.model.calls.scatters import Scatter
from flowctl.model.calls.tickets import Tickets
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Plug, PlugKind


class StreamPlugs:
    """The result plugs of a stream as of an assignment: a stream may outlast many changes."""

    def __init__(
        self,
        assignment: Assignment,
        route: CallRoute,
        message: Message,
        joined: tuple[Gather, ...] | None,
        now: datetime,
    ) -> None:
        """For `joined`, see `CallRoute.tickets`."""
        self._now = now
        names = [socket.name for socket in assignment.sockets if socket.id == route.socket.id]
        outbound: Sequence[Plug] = route.outbound
        if names:  # else the socket has left the assignment, and keeps the plugs that it had
            outbound = [plug for plug in assignment.outbound if plug.spec.source in names]
        self.plugs = [plug for plug in outbound if plug.spec.kind is PlugKind.RESULT]
        self._unpaced = assignment.unpaced
        self._socket = route.socket
        self._message = message
        entries = route.tickets(message, joined).entries()
        # The plug that brought the message may have been removed since.
        self._tickets = Tickets.of(assignment.collectors, route.socket.queue, entries)
        self._scatter = Scatter(self._tickets, message, route.socket.id, self.plugs)
        is_gathered = bool(assignment.collectors.gathers_of(route.socket.id))
        self._has_positions = len(self.plugs) == 1 and not is_gathered

    def paced_queues(self) -> list[QueueName]:
        """Return the queues whose length the stream waits for."""
        return [plug.queue for plug in self.plugs if plug.name not in self._unpaced]

    def messages(self, values: Sequence[CallOutput], start: int) -> list[Outgoing]:
        """Return the messages for values from a position on."""
        sent = []
        for position, value in enumerate(values, start):
            of_value = [
                self._message_for(plug, position, value)
                for plug in self.plugs
                if accepts(plug, value, value.routes)
            ]
            sent += self._scatter.value(position, UNKNOWN_TOTAL, of_value)
        return sent

    def end(self, total: int) -> list[Outgoing]:
        """Return the messages by which gathers and joins learn the number of values."""
        return self._scatter.end(total)

    def _message_for(self, plug: Plug, position: int, value: CallOutput) -> Outgoing:
        message = self._message
        socket = self._socket
        gather = Gather(socket.name, message.id, position, UNKNOWN_TOTAL, socket.id)
        scatters = (gather,) if self._has_positions else ()
        # Releases up to 0.5.0 used number 0 for the absence of a failed call.
        child = child_message(plug, message, position + 1, value, scatters)
        return over_plug(plug, child, self._now)
