"""Paths over plugs from streams back to their processors.

A stream, which passes on its values while it runs, waits if their receivers fall behind. If a
receiver in turn waits for the processor of the stream, neither continues. Recipes with such a cycle
through a `max_length` are reported; over other plugs of a cycle, the source does not wait
(`Assignment.unpaced`).
"""

from collections.abc import Collection, Mapping, Sequence

from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.networks.flow import PlugSpec


def waiting_cycle(
    plugs: Sequence[PlugSpec],
    start: PlugSpec,
    streams: Collection[str] = (),
    limits: Mapping[str, str] | None = None,
) -> bool:
    """Return whether the target of a plug can wait for the processor of its source: a deadlock.

    A processor waits for the targets of its plugs with a `max_length`, and of those of the sockets
    `streams`. It also waits for the processors with which it shares a limit; `limits` has the name
    of each socket's limit.

    >>> plugs = [
    ...     PlugSpec(source="a.read", target="b.split"),
    ...     PlugSpec(source="b.split", target="a.save"),
    ... ]
    >>> waiting_cycle(plugs, plugs[0], {"a.read"})
    False
    >>> waiting_cycle(plugs, plugs[0], {"a.read", "b.split"})
    True
    >>> waiting_cycle(plugs, plugs[0], {"a.read"}, {"a.read": "api", "b.split": "api"})
    True
    """
    ends = [
        (plug.source, plug.target)
        for plug in plugs
        if plug.queue.max_length or plug.source in streams
    ]
    named = (limits or {}).items()
    ends += [
        (SocketName(one), SocketName(other))
        for one, name in named
        for other, same in named
        if name == same
    ]

    waits = [
        PlugSpec(source=SocketName(processor_of(source)), target=SocketName(processor_of(target)))
        for source, target in ends
    ]
    return processor_of(start.source) in _below(waits, processor_of(start.target))


def _below(plugs: Sequence[PlugSpec], socket: str) -> set[str]:
    """Return a socket and all sockets that its values can reach."""
    reached = {socket}
    waiting = [socket]
    while waiting:
        here = waiting.pop()
        new = {plug.target for plug in plugs if plug.source == here} - reached
        reached |= new
        waiting += new
    return reached
