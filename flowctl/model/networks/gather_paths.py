"""Paths over plugs: to and from gathers, and from streams back to their processors."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from flowctl.model.networks.flow import PlugKind, PlugSpec
from flowctl.model.networks.naming import plug_name


def gathering_plugs(plugs: Sequence[PlugSpec], generator: str = "") -> frozenset[str]:
    """Return the names of the result plugs that gather or lead to a gather; of one generator, if given.

    >>> sorted(gathering_plugs([
    ...     PlugSpec(source="a.x", target="b.x"),
    ...     PlugSpec(source="b.x", target="c.x", gather="a.x"),
    ...     PlugSpec(source="b.x", target="log.x"),
    ... ]))
    ['a.x-b.x', 'b.x-c.x']
    """
    results = [plug for plug in plugs if plug.kind in (PlugKind.RESULT, PlugKind.REJECT)]
    found = {plug_name(plug) for plug in results if plug.gather and generator in ("", plug.gather)}
    before = -1
    while len(found) != before:
        before = len(found)
        sources = {plug.source for plug in results if plug_name(plug) in found}
        found |= {plug_name(plug) for plug in results if plug.target in sources}
    return frozenset(found)


def enclosing_scatters(plugs: Sequence[PlugSpec], socket: str) -> tuple[str, ...]:
    """Return the scatters around a socket that no gather has ended yet, outermost first.

    >>> enclosing_scatters([
    ...     PlugSpec(source="a.many", target="b.many"),
    ...     PlugSpec(source="b.many", target="c.one"),
    ...     PlugSpec(source="c.one", target="d.list", gather="b.many"),
    ...     PlugSpec(source="d.list", target="e.list", gather="a.many"),
    ... ], "c.one")
    ('a.many', 'b.many')
    """
    after = _below(plugs, socket)
    gathered = {plug.gather for plug in plugs if plug.gather and plug.source in after}
    below = {name: _below(plugs, name) for name in gathered - {socket}}
    scatters = [name for name in sorted(below) if socket in below[name]]
    return tuple(sorted(scatters, key=lambda name: sum(name in below[it] for it in scatters)))


def waiting_cycle(
    plugs: Sequence[PlugSpec], start: PlugSpec, streams: Collection[str] = ()
) -> bool:
    """Return whether the target of a plug can wait for the processor of its source, which would be a deadlock.

    A processor waits for the targets of its plugs with a `max_length`, and of those of the sockets `streams`.

    >>> plugs = [PlugSpec(source="a.read", target="b.split"), PlugSpec(source="b.split", target="a.save")]
    >>> waiting_cycle(plugs, plugs[0], {"a.read"}), waiting_cycle(plugs, plugs[0], {"a.read", "b.split"})
    (False, True)
    """
    waits = [
        PlugSpec(source=plug.source.partition(".")[0], target=plug.target.partition(".")[0])
        for plug in plugs
        if plug.queue.max_length or plug.source in streams
    ]
    return start.source.partition(".")[0] in _below(waits, start.target.partition(".")[0])


def _below(plugs: Sequence[PlugSpec], socket: str) -> set[str]:
    """Return a socket and all sockets that its values can reach."""
    found, waiting = {socket}, [socket]
    while waiting:
        here = waiting.pop()
        new = {plug.target for plug in plugs if plug.source == here} - found
        found |= new
        waiting += new
    return found
