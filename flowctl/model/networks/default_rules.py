"""The rules of the gathers and joins for which a recipe states none. Pure.

They are written into the specs. A stored spec without them is of a release before 0.10.0, and keeps
the rules that were the defaults then: `on_failure: omit_items` and `join: fork_or_zip`.
"""

from collections import defaultdict
from collections.abc import Callable

from msgspec import structs

from flowctl.model.addresses import SocketName, socket_name
from flowctl.model.networks.flow import Join, NetworkSpec, OnFailure, PlugSpec, SocketSpec
from flowctl.model.networks.naming import plug_name

Inlets = dict[str, list[PlugSpec]]
"""The plugs into a join, by the argument that they fill."""


def join_inlets(spec: NetworkSpec) -> dict[str, Inlets]:
    """Return the plugs into each socket that has plugs with `argument`, or waits for all."""
    waits_for_all = {
        socket_name(processor.name, socket.name): socket.wait_all
        for processor in spec.processors
        for socket in processor.sockets
    }

    by_join = defaultdict[str, Inlets](dict)
    for plug in spec.plugs:
        target = SocketName(plug.target)
        argument = plug_name(plug) if waits_for_all.get(target) else plug.argument
        if argument and target in waits_for_all:
            by_join[target].setdefault(argument, []).append(plug)
    return dict(by_join)


def with_default_joins(spec: NetworkSpec, needs_rule: Callable[[str], bool]) -> NetworkSpec:
    """Return a network in which the joins that `needs_rule` selects have the default rule.

    A join keeps the rule that it has. A socket that is no join loses the default rule.
    """
    joins = join_inlets(spec)

    def with_rule(name: str, socket: SocketSpec) -> SocketSpec:
        if socket.join.has_rule:
            return socket
        is_default = name in joins and (socket.join.is_default or needs_rule(name))
        if is_default == socket.join.is_default:
            return socket
        rule = Join(by_run=is_default, is_default=is_default, timeout=socket.join.timeout)
        return structs.replace(socket, join=rule)

    processors = tuple(
        structs.replace(
            processor,
            sockets=tuple(
                with_rule(socket_name(processor.name, socket.name), socket)
                for socket in processor.sockets
            ),
        )
        for processor in spec.processors
    )
    return structs.replace(spec, processors=processors)


def with_rules_of_new_joins(present: NetworkSpec, target: NetworkSpec) -> NetworkSpec:
    """Return an edited network in which the sockets that have become joins have a rule.

    Sockets that are new or renamed keep the rule that they bring.
    """
    sockets = {socket_name(p.name, s.name) for p in present.processors for s in p.sockets}
    plain = sockets - join_inlets(present).keys()
    return with_default_joins(target, lambda name: name in plain)


def with_default_gather(plug: PlugSpec) -> PlugSpec:
    """Return a plug that waits for failed items, if it gathers without `on_failure`."""
    needs_rule = plug.gather and not plug.on_failure
    return structs.replace(plug, on_failure=OnFailure.WAIT) if needs_rule else plug


def with_default_rules(spec: NetworkSpec) -> NetworkSpec:
    """Return a network that a program has built, with a rule for each gather and join."""
    plugs = tuple(map(with_default_gather, spec.plugs))
    return with_default_joins(structs.replace(spec, plugs=plugs), lambda _: True)
