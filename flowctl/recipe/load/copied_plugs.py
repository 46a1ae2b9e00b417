"""Names of the plugs of copies that stay as they are when processors are renamed. Pure.

With `vat: {network: tax}`, the *user* `vat` gets *copies* of the processors and plugs of `tax`,
whose names begin with `vat-`. A *carrier* is a plug to or from a copy, which carries out a plug
that the recipe declares at `vat`. See `embedding.py`.

The name of such a plug is derived from those of processors. But values in a gather, and at a socket
with `wait: all`, are matched by the name of their plug, also by workers that have not seen a
renaming yet. So these plugs keep the name that they have in the database, as long as only its
processors differ from the derived one.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import count

from msgspec import structs

from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import PlugSpec, ProcessorSpec
from flowctl.model.networks.naming import plug_name

_Ends = tuple[str, ...]


def wait_all_sockets(processors: Iterable[ProcessorSpec]) -> set[str]:
    """Return the sockets with `wait: all`."""
    return {
        socket_name(processor.name, socket.name)
        for processor in processors
        for socket in processor.sockets
        if socket.wait_all
    }


class KeptNames:
    """The names of the plugs in the database; `waiting` are the sockets with `wait: all`."""

    def __init__(self, present: Iterable[PlugSpec], waiting: Collection[str]) -> None:
        self._waiting = waiting
        self._names = defaultdict[_Ends, list[str]](list)
        for plug in present:
            self._names[_ends(plug)].append(plug_name(plug))

    def carrier(self, plug: PlugSpec, declared: str) -> PlugSpec:
        """Return a plug that carries out the declared one, with the name that it keeps.

        If several do so, the name of each ends with its source.
        """
        if plug_name(plug) == declared or not (plug.gather or plug.target in self._waiting):
            return plug
        return structs.replace(
            plug, name=self._find(plug, rf"{re.escape(declared)}-[^.]+\.[^.]+") or plug.name
        )

    def copies(self, plugs: Mapping[str, Sequence[PlugSpec]]) -> dict[str, list[PlugSpec]]:
        """Return the copied plugs of each processor that stands for a network.

        Their names begin with the name of that processor.

        If a renamed processor has kept such a name, the one that took its place gets a number, as
        in `vat-2-`.
        """
        groups = [
            (user, group, self._kept_names(user, group))
            for user, copied in plugs.items()
            for group in self._groups(copied)
        ]
        taken = {name for _, _, names in groups for name in names}
        named: dict[str, list[PlugSpec]] = {user: [] for user in plugs}
        for user, group, kept in groups:
            names = zip(group, kept or _free(user, group, taken), strict=True)
            named[user] += [structs.replace(plug, name=name) for plug, name in names]
        return named

    def _groups(self, plugs: Sequence[PlugSpec]) -> list[list[PlugSpec]]:
        """Group the plugs to each socket with `wait: all`.

        They need one prefix, to stay in the order of the arguments.
        """
        groups = defaultdict[str | int, list[PlugSpec]](list)
        for index, plug in enumerate(plugs):
            groups[plug.target if plug.target in self._waiting else index].append(plug)
        return list(groups.values())

    def _kept_names(self, user: str, group: Sequence[PlugSpec]) -> list[str]:
        """Return the names that a group of plugs keeps; none if it gets the derived ones."""
        first = group[0]
        if first.target in self._waiting:
            prefix = self._prefix(user, group)
            return _prefix_names(prefix, user, group) if prefix else []
        rest = re.escape(first.name.partition(".")[2])
        name = self._find(first, rf".+\.{rest}") if first.gather else ""
        return [name] if name else []

    def _prefix(self, user: str, group: Sequence[PlugSpec]) -> str:
        """Return the name that `user` had when these plugs were made; empty if all are new."""
        counts = Counter[str]()
        for plug in group:
            pattern = rf"([^.]+){re.escape(plug.name.removeprefix(user))}"
            matches = (re.fullmatch(pattern, name) for name in self._names[_ends(plug)])
            counts.update(match[1] for match in matches if match)
        return max(counts, key=lambda name: (counts[name], name == user, -len(name)), default="")

    def _find(self, plug: PlugSpec, pattern: str) -> str:
        """Return the matching name of a present plug with the same ends; each name only once."""
        names = self._names[_ends(plug)]
        matching = [name for name in names if re.fullmatch(pattern, name)]
        kept = plug.name if plug.name in names else min(matching, key=len, default="")
        if kept:
            names.remove(kept)
        return kept


def _ends(plug: PlugSpec) -> _Ends:
    return plug.source, plug.target, plug.kind, plug.route, plug.argument, plug.gather


def _prefix_names(prefix: str, user: str, group: Sequence[PlugSpec]) -> list[str]:
    return [prefix + plug.name.removeprefix(user) for plug in group]


def _free(user: str, group: Sequence[PlugSpec], taken: set[str]) -> list[str]:
    """Return the derived names of plugs, with a number if one of them is taken."""
    prefixes = (f"{user}-{number}" if number > 1 else user for number in count(1))
    return next(
        filter(taken.isdisjoint, (_prefix_names(prefix, user, group) for prefix in prefixes))
    )
