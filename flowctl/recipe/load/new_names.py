"""The specs of a network in which a processor has another name. Pure."""

from collections.abc import Iterable, Mapping

from msgspec import structs

from flowctl.model.addresses import SocketName, address_prefix, socket_prefix, with_processor
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SourceKind
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.pages import Page, changed_pins
from flowctl.recipe.load.build import default_module, in_order
from flowctl.recipe.load.canvases import called_sockets, rename_sockets
from flowctl.recipe.load.nodes import is_without_code, no_source
from flowctl.recipe.syntax.expression import read, write


def renamed_network(spec: NetworkSpec, old: str, new: str) -> NetworkSpec:
    """Return a network in which the processor `old` is called `new`."""
    processors = tuple(with_own_steps(processor, spec.name) for processor in spec.processors)
    plugs = tuple(renamed_plug(plug, old, new) for plug in spec.plugs)
    names = dict(zip(map(plug_name, spec.plugs), map(plug_name, plugs), strict=True))

    changed = structs.replace(
        spec,
        processors=tuple(renamed_processor(processor, old, new) for processor in processors),
        plugs=plugs,
        comments=renamed_comments(spec.comments, old, new, names),
        pages=renamed_pages(spec.pages, old, new, names),
        deployments=tuple(
            structs.replace(deployment, processor=new)
            if deployment.processor == old
            else deployment
            for deployment in spec.deployments
        ),
    )
    return in_order(changed)


def renamed_comments(
    comments: tuple[Comment, ...], old: str, new: str, plugs: Mapping[str, str]
) -> tuple[Comment, ...]:
    """Return comments that follow a renamed processor; `plugs` maps old plug names to new ones."""
    paths = {f"plugs[{was}]": f"plugs[{name}]" for was, name in plugs.items()}

    def renamed_path(path: str) -> str:
        if path.split(".")[:2] == ["processors", old]:
            return f"processors.{new}{path.removeprefix(f'processors.{old}')}"
        return paths.get(path, path)

    return tuple(structs.replace(comment, path=renamed_path(comment.path)) for comment in comments)


def renamed_pages(
    pages: tuple[Page, ...], old: str, new: str, plugs: Mapping[str, str]
) -> tuple[Page, ...]:
    """Return pages whose charts follow a renamed processor; `plugs` are as for comments."""
    return changed_pins(
        pages,
        lambda pin: structs.replace(
            pin,
            processor=new if pin.processor == old else pin.processor,
            socket=renamed_socket(pin.socket, old, new),
            plug=plugs.get(pin.plug, pin.plug),
        ),
    )


def with_own_steps(spec: ProcessorSpec, network: str) -> ProcessorSpec:
    """Return a processor whose canvas names the sockets of its own network without the network.

    Such steps remain valid if the network is renamed, and call the copy if it is copied.
    """
    if address_prefix(network) not in spec.canvas:
        return spec
    names = {name: name.removeprefix(address_prefix(network)) for name in called_sockets([spec])}
    return structs.replace(spec, canvas=write(rename_sockets(read(spec.canvas), names)))


def renamed_processor(spec: ProcessorSpec, old: str, new: str) -> ProcessorSpec:
    """Return a processor with its new name, or with that of another one in its canvas."""
    if spec.canvas:
        names = {name: renamed_socket(name, old, new) for name in called_sockets([spec])}
        spec = structs.replace(spec, canvas=write(rename_sockets(read(spec.canvas), names)))
    return with_name(spec, new) if spec.name == old else spec


def with_name(spec: ProcessorSpec, name: str) -> ProcessorSpec:
    """Return a processor with another name; a module named after the processor is renamed too."""
    source = spec.source
    if is_without_code(spec):
        source = no_source(name)
    elif source.kind is SourceKind.CODE and source.module == default_module(spec.name):
        source = structs.replace(source, module=default_module(name))
    return structs.replace(spec, name=name, source=source)


def renamed_plug(plug: PlugSpec, old: str, new: str) -> PlugSpec:
    """Return a plug whose ends have the new name; its own name is kept if it was given."""
    return structs.replace(
        plug,
        source=renamed_socket(plug.source, old, new),
        target=renamed_socket(plug.target, old, new),
        gather=renamed_socket(plug.gather, old, new),
    )


def in_turn(names: Mapping[str, str], used: Iterable[str]) -> dict[str, str]:
    """Return new names in an order in which each is free when its turn comes, if there is one.

    >>> in_turn({"store": "mail", "old": "store"}, ["old", "store"])
    {'store': 'mail', 'old': 'store'}
    >>> in_turn({"old": "store", "store": "mail"}, ["old", "store"])
    {'store': 'mail', 'old': 'store'}
    """
    left = dict(names)
    taken = set(used)
    ordered = dict[str, str]()
    while left:
        old = next((old for old, new in left.items() if new not in taken), next(iter(left)))
        ordered[old] = left.pop(old)
        taken = taken - {old} | {ordered[old]}
    return ordered


def renamed_socket(name: str, old: str, new: str) -> str:
    """Return the address of a socket; those of other processors and networks are kept."""
    return with_processor(SocketName(name), new) if name.startswith(socket_prefix(old)) else name
