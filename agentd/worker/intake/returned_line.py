"""Keeps new calls from overtaking the redelivered calls of their socket. Pure.

A pause returns the waiting calls of a socket to its queue, and the broker delivers them again. A
redelivered call may have run already, so the worker looks it up in the database first. A new call
needs no lookup, and would start earlier.

Example: A is redelivered, and then B arrives for the same socket. A is passed on to its lookup, and
B waits here. When A is back from the database, both are passed on: A, then B.
"""

from collections.abc import Collection
from operator import attrgetter

from agentd.worker.call.active_call import ActiveCall, CallState

_is_redelivered = attrgetter("redelivered")


class ReturnedLine:
    """The new calls that have arrived behind redelivered ones."""

    def __init__(self) -> None:
        self.entries: list[ActiveCall] = []
        """The waiting calls in the order of arrival; each is behind a call of `_in_lookup`."""
        self._in_lookup: list[ActiveCall] = []
        """The redelivered calls that were passed on, and whose lookup may not have ended."""

    def pass_on(self, calls: Collection[ActiveCall]) -> Collection[ActiveCall]:
        """Return the calls that may continue, among these and the waiting ones; keep the others.

        `calls` have just arrived (state `RECEIVED`), or are back from the database.
        """
        if not (self._in_lookup or any(map(_is_redelivered, calls))):
            return calls

        back = [call for call in calls if call.state is not CallState.RECEIVED]
        arrived = [call for call in calls if call.state is CallState.RECEIVED]
        self._forget_ended_lookups(back)

        blocked_sockets = {call.route.socket.name for call in self._in_lookup}
        candidates = self.entries + arrived
        self.entries = []
        ready = back

        for call in candidates:
            if call.route.socket.spec.has_partitions:  # the database keeps their order
                ready.append(call)
            elif call.redelivered:
                ready.append(call)
                self._in_lookup.append(call)
                blocked_sockets.add(call.route.socket.name)
            elif call.route.socket.name in blocked_sockets:
                self.entries.append(call)
            else:
                ready.append(call)

        return ready

    def _forget_ended_lookups(self, back: Collection[ActiveCall]) -> None:
        """Forget the calls that are `back`, and those that are not being looked up any more."""
        identities = set(map(id, back))
        self._in_lookup = [
            call
            for call in self._in_lookup
            if call.state is CallState.LOOKING_UP and id(call) not in identities
        ]

    def withdraw(self, sockets: Collection[str] | None = None) -> list[ActiveCall]:
        """Remove and return all waiting calls, or those of some sockets."""
        if sockets is None:
            calls = self.entries
            self.entries = []
            return calls
        calls = [call for call in self.entries if call.route.socket.name in sockets]
        self.entries = [call for call in self.entries if call.route.socket.name not in sockets]
        return calls
