"""Validation of gathers and joins whose wiring does not say which values belong together."""

from collections import ChainMap, defaultdict
from collections.abc import Callable, Mapping

from flowctl.model.addresses import SocketName, processor_of, socket_name
from flowctl.model.networks.default_rules import Inlets, join_inlets
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec
from flowctl.model.networks.naming import links_networks
from flowctl.recipe.load.wiring import Placed, completions, reach
from flowctl.recipe.syntax.diagnostics import Notes

SECOND_LIST = "another plug gathers the same generator here, so each call would get only a part"
RULES = (
    "say which values belong together: `join: {by: FIELD}`, `join: {by: run}`, "
    "`join: zip` (in the order of arrival) or `join: latest`"
)


def check_forks(spec: NetworkSpec, notes: Notes) -> None:
    """Report each join with the default rule whose arguments descend from no common call."""
    inlets = {name: plugs for name, plugs in join_inlets(spec).items() if len(plugs) > 1}
    if not inlets:
        return

    # The ways through a network that is used as a processor are not known here: any may exist.
    placeholders = {processor.name for processor in spec.processors if processor.network}

    def place(end: str) -> str:
        processor = processor_of(SocketName(end))
        return processor if processor in placeholders else end

    feeding = defaultdict[str, set[str]](set)
    for plug in filter(_continues_call, (*spec.plugs, *completions(spec.processors))):
        feeding[place(plug.target)].add(place(plug.source))

    for processor in spec.processors:
        for socket in processor.sockets:
            name = socket_name(processor.name, socket.name)
            if not (socket.join.is_default and name in inlets):
                continue

            # In a loop, the way through the join itself makes no fork.
            if not _has_fork(inlets[name], ChainMap({name: set()}, feeding), place):
                arguments = " and ".join(sorted(inlets[name]))
                message = f"the join of {name} needs a rule: no call leads to {arguments} together"
                notes.add(f"processors.{processor.name}.sockets.{socket.name}", message, RULES)


def _has_fork(inlets: Inlets, feeding: Mapping[str, set[str]], place: Callable[[str], str]) -> bool:
    """Return whether the outputs of one socket lead to all arguments of a join."""
    upstream = [
        {
            socket
            for plug in filter(_continues_call, plugs)
            for socket in reach(place(plug.source), feeding)
        }
        for plugs in inlets.values()
    ]
    return bool(set.intersection(*upstream))


def _continues_call(plug: PlugSpec) -> bool:
    """Return whether the calls behind a plug descend from the call of its source."""
    return plug.kind is not PlugKind.REQUEST and not links_networks(plug)


def check_lists(spec: NetworkSpec, placed: Placed, notes: Notes) -> None:
    """Report each further plug that gathers one generator into the same input."""
    if any(processor.original for processor in spec.processors):
        return  # each network was checked as its recipe declares it

    waiting = {
        socket_name(p.name, s.name) for p in spec.processors for s in p.sockets if s.wait_all
    }
    gathered = set[tuple[str, ...]]()
    for path, plug in placed:
        if not plug.gather or plug.target in waiting:
            continue

        if (key := (plug.gather, plug.target, plug.argument)) in gathered:
            remedy = (
                "for one list, plug their sources into one socket, and gather behind it; "
                "for separate lists, give each a socket with the same `task`"
            )
            notes.add(f"{path}.gather", SECOND_LIST, remedy)
        gathered.add(key)
