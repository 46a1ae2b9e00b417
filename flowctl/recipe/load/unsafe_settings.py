"""Warnings about settings and defaults that can give a wrong result or status. Pure."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

from flowctl.model.addresses import processor_of, socket_name
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec
from flowctl.model.networks.naming import links_networks, plug_name
from flowctl.recipe.load.wiring import reach


def setting_warnings(spec: NetworkSpec) -> list[str]:
    """Return the warnings about gathers and joins; each names its place and the remedy."""
    return [
        *_gather_warnings(spec),
        *_list_warnings(spec),
        *_join_warnings(spec),
    ]


def _gather_warnings(spec: NetworkSpec) -> Iterator[str]:
    """Yield a warning for each plug that gathers without `on_failure`."""
    for plug in declared_spec(spec).plugs:
        if plug.gather and not plug.on_failure:
            yield _gather_warning(plug, "to the plug")
    # Copies of a network that is used as a processor (`embedding.py`) have its plugs too. A plug
    # with all ends in the copies of one user is declared in that network.
    originals = {
        processor.name: processor.original for processor in spec.processors if processor.original
    }
    for plug in spec.plugs:
        if plug.gather and not plug.on_failure:
            ends = [
                originals.get(processor_of(end)) for end in (plug.source, plug.target, plug.gather)
            ]
            if ends[0] and all(end and end.user == ends[0].user for end in ends):
                yield _gather_warning(plug, f"to its original in network {ends[0].network}")


def _gather_warning(plug: PlugSpec, place: str) -> str:
    return (
        f"plug {plug_name(plug)} gathers without `on_failure`: if a value fails, {plug.target} "
        f"runs with the others; add `on_failure: wait` (or `fail`, `omit`) {place}"
    )


def _list_warnings(spec: NetworkSpec) -> Iterator[str]:
    """Yield a warning for each input that gets several lists of one generator instead of one."""
    waiting = {
        socket_name(p.name, s.name) for p in spec.processors for s in p.sockets if s.wait_all
    }
    lists = Counter(
        (plug.gather, plug.target, plug.argument)
        for plug in declared_spec(spec).plugs
        if plug.gather and plug.target not in waiting
    )

    for (generator, target, _), count in lists.items():
        if count > 1:
            yield (
                f"{count} plugs gather {generator} into {target}, "
                "which runs once for each of their "
                "lists; for one list, plug their sources into one socket, and gather behind it"
            )


def _join_warnings(spec: NetworkSpec) -> Iterator[str]:
    """Yield a warning for each join without a rule that gets only some arguments from one call."""
    inbound = defaultdict[str, list[PlugSpec]](list)
    for plug in spec.plugs:
        inbound[plug.target].append(plug)

    for processor in spec.processors:
        for socket in processor.sockets:
            name = socket_name(processor.name, socket.name)
            if socket.join.has_rule:
                continue

            arguments = defaultdict[str, list[PlugSpec]](list)
            for plug in inbound.get(name, ()):
                if argument := plug_name(plug) if socket.wait_all else plug.argument:
                    arguments[argument].append(plug)

            if len(arguments) > 2 and (partial_fork := _partial_fork(name, arguments, spec.plugs)):
                fork, reached = partial_fork
                others = sorted(arguments.keys() - reached)
                yield (
                    f"{name} pairs its values in the order of arrival: {fork} leads to "
                    f"{', '.join(sorted(reached))}, but not to {', '.join(others)}; choose a rule "
                    "for the socket: `join: {by: FIELD}`, `{by: run}`, `latest` or `zip`"
                )


def _partial_fork(
    join: str, arguments: Mapping[str, Sequence[PlugSpec]], plugs: Sequence[PlugSpec]
) -> tuple[str, set[str]] | None:
    """Return a socket whose branches lead to several arguments of a join, and these arguments.

    A socket does not count if it, or one before it, leads to all arguments.
    """
    feeding = defaultdict[str, set[str]](set)
    for plug in filter(_continues_call, plugs):
        if plug.source != join and plug.target != join:
            feeding[plug.target].add(plug.source)

    reached = defaultdict[str, set[str]](set)
    for argument, inbound in arguments.items():
        for plug in filter(_continues_call, inbound):
            for socket in reach(plug.source, feeding):
                reached[socket].add(argument)

    whole = {socket for socket, filled in reached.items() if len(filled) == len(arguments)}
    before = {
        socket: reach(socket, feeding) for socket, filled in reached.items() if len(filled) > 1
    }
    forks = [socket for socket in sorted(before) if whole.isdisjoint(before[socket])]
    if not forks:
        return None

    # The last one is where the branches separate.
    fork = max(forks, key=lambda socket: (len(reached[socket]), len(before[socket])))
    return fork, reached[fork]


def _continues_call(plug: PlugSpec) -> bool:
    """Return whether the calls behind a plug descend from the call of its source."""
    return plug.kind is not PlugKind.REQUEST and not links_networks(plug)
