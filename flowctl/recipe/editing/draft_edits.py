"""Edits of a network for drafts: sockets for the functions of a processor, and new names. Pure.

The order of objects is left to validation.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from flowctl.model.addresses import (
    SocketName,
    processor_of,
    reference_to,
    socket_name,
    split_socket,
)
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.naming import kept_name, plug_name
from flowctl.model.networks.nodes import ProcessorType
from flowctl.recipe.load.build import in_order
from flowctl.recipe.load.copied_plugs import wait_all_sockets
from flowctl.recipe.load.new_names import renamed_network, renamed_pages, renamed_plug
from flowctl.recipe.syntax.functions import Function, functions, imported_names


def callable_functions(code: str, cls: str = "") -> list[Function]:
    """Return the functions of a module, or the methods of a class in it, that sockets can call.

    Names that begin with an underscore are left out. Imported functions are only returned if the
    module defines none.

    Raises:
        SyntaxProblem: the code is not valid Python.
    """
    by_name = {function.name: function for function in functions(code, cls).functions}
    public = [function for name, function in by_name.items() if not name.startswith("_")]
    if public or cls:
        return public
    return [
        Function(name=name, arguments=(), source="", line=0, doc="imported")
        for name in imported_names(code)
    ]


def with_functions(spec: ProcessorSpec, names: Collection[str]) -> ProcessorSpec:
    """Return a processor with sockets for these functions only; existing ones keep their settings.

    The functions of a router become routes of its first socket, unless a function selects the
    routes.
    """
    kept = [socket for socket in spec.sockets if not socket.task or socket.task in names]
    present = {name for socket in kept for name in socket.functions()}
    added = [name for name in names if name not in present]
    if spec.type is ProcessorType.ROUTER and not any(socket.task for socket in kept):
        first, *others = kept or [SocketSpec(name="in", task="")]
        routes = {route: name for route, name in first.routes.items() if name in names}
        first = replace(first, routes=routes | {name: name for name in added})
        return replace(spec, sockets=(first, *others))
    return replace(spec, sockets=(*kept, *(SocketSpec(name=name, task=name) for name in added)))


def with_processor(network: NetworkSpec, spec: ProcessorSpec) -> NetworkSpec:
    """Return the network with a processor added or replaced, without plugs of sockets it lost."""
    others = [other for other in network.processors if other.name != spec.name]
    sockets = {socket_name(spec.name, socket.name) for socket in spec.sockets}

    def is_there(end: str) -> bool:
        return end in sockets or processor_of(reference_to(end)) != spec.name or bool(spec.network)

    plugs = tuple(p for p in network.plugs if is_there(p.source) and is_there(p.target))
    return replace(network, processors=(*others, spec), plugs=plugs)


def with_new_name(network: NetworkSpec, old: str, new: str) -> NetworkSpec:
    """Return the network with a processor, or a socket as `processor.socket`, under another name.

    Plugs follow it. Canvases follow a processor, but not a single socket.
    """
    name, socket = split_socket(SocketName(old))
    if name == old:
        return renamed_network(network, old, new)
    owner = next(spec for spec in network.processors if spec.name == name)
    sockets = tuple(
        replace(spec, name=new) if spec.name == socket else spec for spec in owner.sockets
    )

    def plug(spec: PlugSpec) -> PlugSpec:
        source, target, gather = (
            socket_name(name, new) if end == old else end
            for end in (spec.source, spec.target, spec.gather)
        )
        return replace(spec, source=source, target=target, gather=gather)

    return replace(
        network,
        processors=tuple(
            replace(spec, sockets=sockets) if spec is owner else spec for spec in network.processors
        ),
        plugs=tuple(plug(spec) for spec in network.plugs),
    )


def renamed_live(
    spec: NetworkSpec, old: str, new: str, kept: Collection[str] | None = None
) -> NetworkSpec:
    """Return a running network after a renaming; plugs keep the names that functions send to.

    `kept` limits this to the plugs of these names: functions cannot send to others yet.
    """
    joins = wait_all_sockets(spec.processors)
    # The processors that stand for another network; see `load/embedding.py`.
    users = {processor.name for processor in spec.processors if processor.network}

    def plug(present: PlugSpec) -> PlugSpec:
        changed = renamed_plug(present, old, new)
        if kept is not None and plug_name(present) not in kept:
            return changed
        # The open socket of a used network may wait for all its plugs, or have several exits.
        is_open = not users.isdisjoint(map(processor_of, (present.source, present.target)))
        name = kept_name(present, changed, is_argument=is_open or present.target in joins)
        return replace(changed, name=name)

    plugs = tuple(map(plug, spec.plugs))
    names = dict(zip(map(plug_name, spec.plugs), map(plug_name, plugs), strict=True))
    pages = renamed_pages(spec.pages, old, new, names)
    return in_order(replace(renamed_network(spec, old, new), plugs=plugs, pages=pages))


def with_new_names(spec: NetworkSpec, names: Mapping[str, str]) -> NetworkSpec:
    """Return a running network after these renamings; processors that it lacks are skipped."""
    present = {processor.name for processor in spec.processors}
    for old, new in names.items():
        if old in present:
            spec = renamed_live(spec, old, new)
    return spec


def names_of(spec: NetworkSpec) -> list[str]:
    """Return the names of all processors and sockets."""
    sockets = [
        socket_name(processor.name, socket.name)
        for processor in spec.processors
        for socket in processor.sockets
    ]
    return [*sockets, *(processor.name for processor in spec.processors)]


def sockets_of(spec: NetworkSpec, name: str) -> list[str]:
    """Return the sockets of a processor, or the one with this name."""
    return [
        socket_name(processor.name, socket.name)
        for processor in spec.processors
        for socket in processor.sockets
        if name in (processor.name, socket_name(processor.name, socket.name))
    ]
