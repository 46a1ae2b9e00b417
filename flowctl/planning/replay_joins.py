"""What a join does with a replayed call's result, which comes without the other values. Pure.

For example, `price` and `stock` feed the join `bill`, and only a call of `price` is replayed. That
call is the `source`. With `by: run`, the recorded value of `stock` can be sent again beside it.
With `by` a field, the join stays incomplete, unless `stock` is replayed too.
Without `by`, it would take the `stock` of another run. A join with `latest` needs nothing.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from flowctl.model.calls.calls import Call
from flowctl.model.calls.joining import needs
from flowctl.model.calls.replay_plans import JoinValue
from flowctl.model.networks.flow import JoinMode, Plug, Socket
from flowctl.model.networks.naming import leaves_network, resolve_target


class Lack(Enum):
    """The consequence of values that a replay cannot send."""

    INCOMPLETE = auto()
    """The join waits."""
    PART_OF_LIST = auto()
    """The gather gets a part of its list."""
    OUT_OF_STEP = auto()
    """The join takes a value of another run, and so would every later one."""


class JoinSocket(NamedTuple):
    """A socket with the plugs into it."""

    socket: Socket
    plugs: Sequence[Plug]

    def effects(
        self, by_source: Mapping[str, Sequence[Call]]
    ) -> Iterator[tuple[str, Lack | list[JoinValue]]]:
        """Yield each source whose replay leaves the join incomplete, with the missing values.

        `by_source` are the calls of one run at this socket, by the selected call that they followed
        from, or "".
        """
        spec = self.socket.spec
        is_gather = any(plug.spec.gather for plug in self.plugs)
        for source, calls in by_source.items():
            given = self.arguments(calls)
            missing = self.needed() - given if any(given) else set()
            if not source or spec.join.mode is JoinMode.LATEST:
                continue
            if spec.join.field:
                if missing:
                    yield source, Lack.INCOMPLETE
            elif is_gather and len(by_source) > 1:
                yield source, Lack.PART_OF_LIST
            elif missing and spec.join.by_run:
                yield source, self._values(missing, by_source) or Lack.INCOMPLETE
            elif missing:
                yield source, Lack.OUT_OF_STEP

    def arguments(self, calls: Iterable[Call]) -> set[str]:
        """Return what these values give to the join."""
        return {call.plug if self.socket.spec.wait_all else call.argument for call in calls}

    def needed(self) -> set[str]:
        """Return the `arguments` of a complete join."""
        if self.socket.spec.wait_all:
            return {plug.name for plug in self.plugs}
        if task := self.socket.task:
            return set(needs(task.arguments))
        return {plug.spec.argument for plug in self.plugs} - {""}

    def _values(
        self, missing: set[str], by_source: Mapping[str, Sequence[Call]]
    ) -> list[JoinValue]:
        """Return where the missing values are recorded; none if a selected call produced them."""
        ran = [call for calls in by_source.values() for call in calls if call.started_at]
        plugs = {p.spec.argument: p for p in self.plugs if not leaves_network(p.spec)}
        others = {call.argument for call in by_source.get("", ())}
        if len(ran) != 1 or self.socket.spec.wait_all or not missing <= others & plugs.keys():
            return []
        return [JoinValue(ran[0].id, self.socket, plugs[name]) for name in sorted(missing)]


def join_sockets(
    sockets: Iterable[Socket], plugs: Iterable[Plug]
) -> dict[tuple[str, str], JoinSocket]:
    """Return the sockets that combine values, by network and name."""
    inbound: dict[tuple[str, str], list[Plug]] = defaultdict(list)
    for plug in plugs:
        inbound[resolve_target(plug.network, plug.spec)].append(plug)
    every = (JoinSocket(socket, inbound[socket.network, socket.name]) for socket in sockets)
    return {
        (socket.network, socket.name): JoinSocket(socket, socket_plugs)
        for socket, socket_plugs in every
        if socket.spec.join.field
        or socket.spec.wait_all
        or any(plug.spec.argument or plug.spec.gather for plug in socket_plugs)
    }
