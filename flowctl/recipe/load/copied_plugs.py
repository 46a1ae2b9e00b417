"""Names of the plugs of copies that stay as they are when processors are renamed. Pure.

With `vat: {network: tax}`, the placeholder `vat` gets copies of the processors and plugs of `tax`,
whose names begin with `vat-`. A plug that the recipe declares at `vat` is expanded to plugs at
these copies (`embedding.py`).

The name of such a plug is derived from those of processors. But values in a gather, and at a socket
with `wait: all`, are matched by the name of their plug, also by workers that have not seen a
renaming yet. So these plugs keep the name that they have in the database, as long as only its
processors differ from the derived one.
"""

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
    """The names of the plugs in the database; `wait_all` are the sockets with `wait: all`."""

    def __init__(self, present: Iterable[PlugSpec], wait_all: Collection[str]) -> None:
        self._wait_all = wait_all
        self._names = defaultdict[_Ends, list[str]](list)
        for plug in present:
            self._names[_ends(plug)].append(plug_name(plug))

    def expanded_plug(self, plug: PlugSpec, declared: str) -> PlugSpec:
        """Return an expansion of the declared plug, with the name that it keeps.

        If there are several expansions, the name of each ends with its source.
        """
        if plug_name(plug) == declared or not (plug.gather or plug.target in self._wait_all):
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
            (placeholder, group, self._kept_names(placeholder, group))
            for placeholder, copied in plugs.items()
            for group in self._groups(copied)
        ]
        taken = {name for _, _, names in groups for name in names}
        named: dict[str, list[PlugSpec]] = {placeholder: [] for placeholder in plugs}
        for placeholder, group, kept in groups:
            names = zip(group, kept or _unused_names(placeholder, group, taken), strict=True)
            named[placeholder] += [structs.replace(plug, name=name) for plug, name in names]
        return named

    def _groups(self, plugs: Sequence[PlugSpec]) -> list[list[PlugSpec]]:
        """Group the plugs to each socket with `wait: all`.

        They need one prefix, to stay in the order of the arguments.
        """
        groups = defaultdict[str | int, list[PlugSpec]](list)
        for index, plug in enumerate(plugs):
            groups[plug.target if plug.target in self._wait_all else index].append(plug)
        return list(groups.values())

    def _kept_names(self, placeholder: str, group: Sequence[PlugSpec]) -> list[str]:
        """Return the names that a group of plugs keeps; none if it gets the derived ones."""
        first = group[0]
        if first.target in self._wait_all:
            prefix = self._prefix(placeholder, group)
            return _prefix_names(prefix, placeholder, group) if prefix else []
        rest = re.escape(first.name.partition(".")[2])
        name = self._find(first, rf".+\.{rest}") if first.gather else ""
        return [name] if name else []

    def _prefix(self, placeholder: str, group: Sequence[PlugSpec]) -> str:
        """Return the placeholder's name when these plugs were made; empty if all are new."""
        counts = Counter[str]()
        for plug in group:
            pattern = rf"([^.]+){re.escape(plug.name.removeprefix(placeholder))}"
            matches = (re.fullmatch(pattern, name) for name in self._names[_ends(plug)])
            counts.update(match[1] for match in matches if match)
        return max(
            counts, key=lambda name: (counts[name], name == placeholder, -len(name)), default=""
        )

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


def _prefix_names(prefix: str, placeholder: str, group: Sequence[PlugSpec]) -> list[str]:
    return [prefix + plug.name.removeprefix(placeholder) for plug in group]


def _unused_names(placeholder: str, group: Sequence[PlugSpec], taken: set[str]) -> list[str]:
    """Return the derived names of plugs, with a number if one of them is taken."""
    prefixes = (f"{placeholder}-{number}" if number > 1 else placeholder for number in count(1))
    return next(
        filter(taken.isdisjoint, (_prefix_names(prefix, placeholder, group) for prefix in prefixes))
    )
