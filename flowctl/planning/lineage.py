"""What followed from calls: outputs, the joins that took these, and later canvas steps. Pure.

A replay of many calls uses this to find which other calls each one caused. `sources` are the
selected calls. A call follows from its parent, from the values that its join took, and from the
steps of its canvas that ended before it was sent.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from flowctl.model.addresses import has_short_name, has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import COMPLETE, node_id
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.derived_ids import is_keyed_id

_SocketInRun = tuple[str, str, str]
"""Run, network and socket."""


class Lineage:
    """The connections between the recorded calls of whole runs.

    `links` lead from values of joins by a field to the calls of other runs that took them.
    """

    def __init__(self, calls: Sequence[Call], links: Mapping[str, str]) -> None:
        self.calls: dict[str, Call] = {call.id: call for call in calls}
        self._links = links
        self._parents = {call.id: self._parent_of(call) for call in calls}
        self._children: dict[str, list[Call]] = defaultdict(list)
        self._at_socket: dict[_SocketInRun, list[Call]] = defaultdict(list)
        for call in self.calls.values():
            self._children[self._parents[call.id]].append(call)
            self._at_socket[_socket_in_run(call)].append(call)

    def _parent_of(self, call: Call) -> str:
        """Return the parent of a call; a round of a loop follows from the round before it."""
        if _is_step(call) and (pointer := read_pointer(call.canvas)):
            pattern = node_id(pointer.canvas, pointer.path[:-1])
            return pattern if pattern in self.calls else call.parent
        return call.parent

    def origins(self, sources: Iterable[Call]) -> dict[str, str]:
        """Return all calls that followed from these, each with its first source.

        The sources must be in the order of time.
        """
        origins: dict[str, str] = {}
        passed: set[object] = set()
        for source in sources:
            unread = [] if source.id in origins else [source]
            while unread:
                for call in self._next(unread.pop(), passed):
                    if call.id not in origins and call.id != source.id:
                        origins[call.id] = source.id
                        unread.append(call)
        return origins

    def _next(self, call: Call, passed: set[object]) -> Iterator[Call]:
        """Yield the calls that followed directly.

        `passed` keeps a join or a list from being read again for each value.
        """
        yield from self._children.get(call.id, ())
        if taker := self.calls.get(self._links.get(call.id, "")):
            yield taker
        elif call.status is CallStatus.JOINED and _socket_in_run(call) not in passed:
            passed.add(_socket_in_run(call))
            yield from (
                other for other in self._at_socket[_socket_in_run(call)] if other.started_at
            )
        step = call
        while (pattern := self.pattern_of(step)) and pattern.id not in passed:
            passed.add(pattern.id)
            yield from (other for other in self._children[pattern.id] if _is_after(other, call))
            step = pattern

    def pattern_of(self, call: Call) -> Call | None:
        """Return the canvas, or the part of one, that a call is a step of."""
        parent = None if call.plug else self.calls.get(self._parents[call.id])
        if parent is None or not has_socket(parent.socket):
            return parent
        return parent if _is_step(call) or not has_socket(call.socket) else None

    def has_key(self, call: Call) -> bool:
        """Return whether a function sent a call with an idempotency key."""
        is_sent = call.parent and not (call.plug or call.replays or self.pattern_of(call))
        return bool(is_sent) and is_keyed_id(call.id, call.parent)

    def arrivals(
        self, sources: Iterable[Call], origins: Mapping[str, str]
    ) -> Iterator[tuple[Call, dict[str, list[Call]]]]:
        """Yield one call of each run and socket, and all of them by their sender's source.

        That source is "" if there is none.
        """
        senders = {source.id: source.id for source in sources} | dict(origins)
        for calls in self._at_socket.values():
            by_source: dict[str, list[Call]] = defaultdict(list)
            for call in calls:
                by_source[senders.get(call.parent, "")].append(call)
            yield calls[0], by_source


def _is_step(call: Call) -> bool:
    """Return whether a call is a step; one of `complete` only ends the step that its parent is."""
    return bool(call.canvas) and not (
        has_short_name(call.socket, COMPLETE) and not call.canvas.startswith(f"{call.parent}:")
    )


def _socket_in_run(call: Call) -> _SocketInRun:
    return call.run_id, call.network, call.socket


def _is_after(later: Call, call: Call) -> bool:
    began = later.sent_at or later.received_at
    return bool(began and call.finished_at and began >= call.finished_at)
