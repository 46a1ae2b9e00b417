"""The messages that a stream sends over its plugs. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from itertools import count

from agentd.worker.call.routing import CallOutput, CallRoute, accepts
from flowctl.model.calls.messages import UNKNOWN_TOTAL, Gather, Message, Outgoing
from flowctl.model.calls.plug_messages import ABSENT, absences, child_message, over_plug
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Plug, PlugKind


class StreamPlugs:
    """The result plugs of a stream as of an assignment: a stream may outlast many changes."""

    def __init__(
        self, assignment: Assignment, route: CallRoute, message: Message, now: datetime
    ) -> None:
        self._now = now
        names = [socket.name for socket in assignment.sockets if socket.id == route.socket.id]
        plugs = [p for p in assignment.outbound if p.spec.source in names] if names else None
        self.plugs = [
            plug
            for plug in (route.outbound if plugs is None else plugs)
            if plug.spec.kind is PlugKind.RESULT
        ]
        self.gathered = assignment.gathered_streams & {plug.name for plug in self.plugs}
        """Those that lead to a gather of the stream: they get a message for every position."""
        self._assignment, self._socket, self._message = assignment, route.socket, message

    def paced_queues(self) -> list[str]:
        """Return the queues whose length the stream waits for."""
        return [plug.queue for plug in self.plugs if plug.name not in self._assignment.unpaced]

    def messages(
        self, values: Sequence[CallOutput], start: int, outer: tuple[Gather, ...]
    ) -> list[Outgoing]:
        """Return the messages for values from a position on; `outer` are the scatters of the call."""
        sent = []
        for plug in self.plugs:
            for position, value in zip(count(start), values):
                if accepts(plug, value, None):
                    sent.append(self._send(plug, position, UNKNOWN_TOTAL, value, outer))
                elif plug.name in self.gathered:
                    sent.append(self._send(plug, position, UNKNOWN_TOTAL, _NO_VALUE, outer))
        return sent

    def end(self, total: int, used: set[str], outer: tuple[Gather, ...]) -> list[Outgoing]:
        """Return the messages by which gathers learn the number of values: an empty last position."""
        own, any_ = self.gathered, self._assignment.gathering
        ends = [
            self._send(p, total, total + 1, _NO_VALUE, outer) for p in self.plugs if p.name in own
        ]
        unused = [plug for plug in self.plugs if plug.name in any_ - own - used]
        return ends + absences(unused, self._message, outer)

    def _send(
        self, plug: Plug, position: int, total: int, value: CallOutput, outer: tuple[Gather, ...]
    ) -> Outgoing:
        place = Gather(self._socket.name, self._message.id, position, total, self._socket.id)
        # Number 0 is that of the absence which a failed call sends.
        child = child_message(plug, self._message, position + 1, value, (*outer, place))
        return over_plug(plug, child, self._now)


_NO_VALUE = CallOutput(b"null", ABSENT)
