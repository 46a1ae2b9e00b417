"""The plugs that can be added from a socket, by the same rules as recipes. Pure.

A plug to a processor that stands for a network is expanded to plugs at the copied processors.
Cycles and gathers are found on the expanded plugs, since only these have messages.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import structs

from flowctl.features.editor.rules.plug_ends import PlugEnd, PlugEnds
from flowctl.model.addresses import SocketName, reference_to, socket_name
from flowctl.model.calls.canvas import COMPLETE
from flowctl.model.networks.flow import (
    Join,
    NetworkSpec,
    OnFailure,
    PlugKind,
    PlugSpec,
    ProcessorSpec,
)
from flowctl.model.networks.nodes import CANVASES, REJECTING, UNMATCHED, ProcessorType
from flowctl.recipe.load.arguments import function_of, join_arguments
from flowctl.recipe.load.canvases import from_completion
from flowctl.recipe.load.tasks import Read


class _PlugTarget(NamedTuple):
    """A socket that plugs can lead to."""

    name: str
    arguments: tuple[str, ...]
    """The arguments that a plug can fill alone; none if the function has only one."""
    required: tuple[str, ...]
    """Those without a default, if there are several: one value alone is not enough for a call."""


def possible_plugs(
    spec: NetworkSpec, source: str, read: Read | None = None, ends: PlugEnds | None = None
) -> list[PlugSpec]:
    """Return the plugs that can be added from a socket, the most usual first.

    Results come before errors. If a function requires several arguments, those without a plug come
    first, and the plug that fills no particular argument comes last. Behind a generator, each plug
    is followed by one that gathers the results in a list, and waits for the retry of failed ones.
    Plugs that close a cycle come after all others, with permission to do so. `read` returns the
    text of files of `path` sources, for the arguments of functions. `ends` are those of this
    network, if it uses others as processors.
    """
    ends = ends or PlugEnds(spec)
    present = {_identity(plug) for plug in spec.plugs}
    targets = [target for target in _targets(ends, read) if target.name != source]
    required = {target.name: target.required for target in targets}

    expansions = {
        from_completion(spec.processors, plug): expanded
        for plug in _candidates(ends.sockets[SocketName(source)], source, targets)
        if (expanded := ends.expanded_plugs(plug))
    }

    starts = {source, *(plug.source for expanded in expansions.values() for plug in expanded)}
    upstream = {socket for start in starts for socket in _upstream(start, ends.plugs)}
    plugs = [
        structs.replace(
            plug, allow_cycle=any(expanded_plug.target in upstream for expanded_plug in expanded)
        )
        for plug, expanded in expansions.items()
        if _identity(plug) not in present
    ]

    generators = [
        name
        for name in sorted(upstream - {source})
        if name in ends.sockets and _is_generator(ends.sockets[SocketName(name)], read)
        if any(_is_scattered(start, name, ends.plugs) for start in starts)
    ]
    plugs += [
        structs.replace(plug, gather=generator, on_failure=OnFailure.WAIT)
        for plug in plugs
        for generator in generators
        if _can_gather(plug, ends) and not required[plug.target]
    ]

    return _most_usual_first(plugs, spec, required)


def _most_usual_first(
    plugs: Sequence[PlugSpec], spec: NetworkSpec, required: Mapping[str, Sequence[str]]
) -> list[PlugSpec]:
    """Sort as `possible_plugs` describes; `required` has the arguments of each target, in order."""
    filled = {(plug.target, plug.argument) for plug in spec.plugs}
    positions = {target: position for position, target in enumerate(required)}

    def rank(plug: PlugSpec) -> tuple[bool, bool, int, int]:
        needs = required[plug.target]
        is_missing = plug.argument in needs and (plug.target, plug.argument) not in filled
        is_usual = is_missing if needs else not plug.argument

        if is_usual:
            usualness_rank = 0
        elif plug.argument:
            usualness_rank = 1
        else:
            usualness_rank = 2

        return (
            plug.allow_cycle,
            plug.kind is not PlugKind.RESULT,
            usualness_rank,
            positions[plug.target],
        )

    return sorted(plugs, key=rank)


def _is_generator(end: PlugEnd, read: Read | None) -> bool:
    function = function_of(end.processor, end.socket, read)
    return function is not None and function.is_generator


def _is_scattered(socket: str, generator: str, plugs: Sequence[PlugSpec]) -> bool:
    """Return whether a generator's values reach a socket one by one, without being gathered."""
    return generator in _upstream(socket, [plug for plug in plugs if plug.gather != generator])


def _can_gather(plug: PlugSpec, ends: PlugEnds) -> bool:
    """Return whether a plug can also wait for all results, and forward them as a list."""
    is_plain = plug.kind is PlugKind.RESULT and not (plug.argument or plug.route)
    return is_plain and not (
        plug.allow_cycle or ends.sockets[SocketName(plug.target)].socket.wait_all
    )


def _upstream(socket: str, plugs: Sequence[PlugSpec]) -> set[str]:
    """Return the sockets whose results reach a socket, without plugs that may close a cycle."""
    feeding: dict[str, list[str]] = {}
    for plug in plugs:
        if not plug.allow_cycle:
            feeding.setdefault(plug.target, []).append(plug.source)
    reached = set[str]()
    waiting = [socket]
    while waiting:
        fresh = set(feeding.get(waiting.pop(), ())) - reached
        reached |= fresh
        waiting.extend(fresh)
    return reached


def add_plug(spec: NetworkSpec, plug: PlugSpec) -> NetworkSpec:
    """Return the network with a plug.

    If it is the first that fills an argument of its target, the target combines only values of the
    same run: what came from one message is joined again, whatever happened to other messages.
    Values of different schedules never belong to the same run; they are combined in their order.
    """
    feeding = [
        other.source for other in spec.plugs if other.target == plug.target and other.argument
    ]
    if not plug.argument:
        join = None
    elif not feeding:
        join = Join(by_run=True)
    else:
        join = Join(by_arrival=True) if _has_other_schedule(spec, plug.source, feeding) else None
    return structs.replace(
        spec,
        processors=tuple(_with_join(processor, plug.target, join) for processor in spec.processors),
        plugs=(*spec.plugs, plug),
    )


def _with_join(processor: ProcessorSpec, name: str, join: Join | None) -> ProcessorSpec:
    """Return a processor whose socket of this name has a join, unless the user chose another."""
    sockets = tuple(
        structs.replace(socket, join=join)
        if join
        and socket_name(processor.name, socket.name) == name
        and socket.join.declared in (Join(), Join(by_run=True))
        else socket
        for socket in processor.sockets
    )
    return structs.replace(processor, sockets=sockets)


def _has_other_schedule(spec: NetworkSpec, source: str, others: Sequence[str]) -> bool:
    """Return whether a schedule starts the runs of a socket, and none of those of the others."""
    scheduled = {
        socket_name(processor.name, socket.name)
        for processor in spec.processors
        for socket in processor.sockets
        if socket.schedule
    }
    of_source, *of_others = [
        scheduled & ({name} | _upstream(name, spec.plugs)) for name in (source, *others)
    ]
    return bool(of_source) and not any(of_source & other for other in of_others)


def _identity(plug: PlugSpec) -> tuple[str, ...]:
    """Return what identifies a plug, regardless of its settings."""
    return plug.source, plug.target, plug.argument, plug.kind, plug.route


def _candidates(source: PlugEnd, name: str, targets: Sequence[_PlugTarget]) -> Iterator[PlugSpec]:
    """Yield a plug for each outcome of the source and each argument of the targets."""
    outcomes = list(_outcomes(source))
    for target in targets:
        for argument in ("", *target.arguments):
            for kind, route in outcomes:
                yield PlugSpec(
                    source=SocketName(name),
                    target=reference_to(target.name),
                    kind=kind,
                    route=route,
                    argument=argument,
                )


def _targets(ends: PlugEnds, read: Read | None) -> Iterator[_PlugTarget]:
    """Yield all sockets except the results of canvases."""
    for name, (processor, socket) in ends.sockets.items():
        if processor.type in CANVASES and socket.name == COMPLETE:
            continue
        function = function_of(processor, socket, read)
        names = function.names() if function else ()
        yield _PlugTarget(
            name,
            arguments=names if len(names) > 1 else (),
            required=join_arguments(socket, function),
        )


def _outcomes(source: PlugEnd) -> Iterator[tuple[PlugKind, str]]:
    """Yield the outcomes of a socket that a plug can forward, each with the route of a router."""
    routes: Sequence[str] = ("",)
    if source.processor.type is ProcessorType.ROUTER:
        routes = (*source.socket.routes, UNMATCHED)
    yield from ((PlugKind.RESULT, route) for route in routes)
    yield PlugKind.ERROR, ""
    if source.processor.type in REJECTING:
        yield PlugKind.REJECT, ""
    if source.processor.type is ProcessorType.APPROVAL:
        yield PlugKind.REQUEST, ""
