"""Keeps calls from overtaking those of their socket that were requeued, as at a pause. Pure.

A call that is delivered again is looked up in the database before it waits for its start, and a new
one is not.
"""

from __future__ import annotations

from collections.abc import Collection
from operator import attrgetter

from agentd.worker.call.active_call import ActiveCall, CallState

_is_redelivered = attrgetter("redelivered")


class ReturnedLine:
    """The new calls that have arrived behind redelivered ones."""

    def __init__(self) -> None:
        self.entries: list[ActiveCall] = []
        self._returned: list[ActiveCall] = []
        """The redelivered calls that may still be looked up."""

    def pass_on(self, calls: Collection[ActiveCall]) -> Collection[ActiveCall]:
        """Add calls that arrive or return from the database; remove all that need not wait."""
        if not (self._returned or any(map(_is_redelivered, calls))):
            return calls
        ready = [call for call in calls if call.state is not CallState.RECEIVED]
        are_back = set(map(id, ready))
        self._returned = [
            call
            for call in self._returned
            if call.state is CallState.LOOKING_UP and id(call) not in are_back
        ]
        blocked = {call.route.socket.name for call in self._returned}
        arrived = [*self.entries, *(call for call in calls if call.state is CallState.RECEIVED)]
        self.entries = []
        for call in arrived:
            if call.route.socket.spec.has_partitions:  # their turns are stored
                ready.append(call)
            elif call.redelivered:
                ready.append(call)
                self._returned.append(call)
                blocked.add(call.route.socket.name)
            elif call.route.socket.name in blocked:
                self.entries.append(call)
            else:
                ready.append(call)
        return ready

    def withdraw(self, sockets: Collection[str] | None = None) -> list[ActiveCall]:
        """Remove and return all calls, or those of some sockets."""
        if sockets is None:
            calls = self.entries
            self.entries = []
            return calls
        calls = [call for call in self.entries if call.route.socket.name in sockets]
        self.entries = [call for call in self.entries if call.route.socket.name not in sockets]
        return calls
