"""Names of plugs, which are derived from their ends, and the search for similar names.

Names of networks, processors and sockets contain no dots, so these names can be parsed.
"""

from collections.abc import Iterable
lazy from difflib import get_close_matches

from msgspec import structs

from flowctl.model.addresses import (
    Address,
    QueueName,
    SocketName,
    SocketReference,
    address_of,
    has_network,
    named_queue,
    network_in,
    queue_at,
    resolve_reference,
    short_name_of,
)
from flowctl.model.networks.flow import Plug, PlugKind, PlugSpec

LABEL_KEY = r"[A-Za-z0-9][A-Za-z0-9._/-]{0,62}"
"""The pattern of the name of a label."""


def plug_name(plug: PlugSpec) -> str:
    """Return the name of a plug; if it has none, derive it.

    >>> plug_name(PlugSpec(source="parse.rows", target="add.pair", argument="left"))
    'parse.rows-add.pair.left'
    >>> plug_name(PlugSpec(source="parse.rows", target="billing/price.total"))
    'parse.rows-billing.price.total'
    """
    if plug.name:
        return plug.name
    kind = "" if plug.kind is PlugKind.RESULT else f"-{plug.kind}"
    route = f"-{plug.route}" if plug.route else ""
    argument = f".{plug.argument}" if plug.argument else ""
    return f"{plug.source}{route}{kind}-{plug.target}{argument}".replace("/", ".")


def target_in_name(plug: str) -> SocketName:
    """Return the target in the derived name of a plug, for when both are removed.

    Of a copy, only the end of the name is returned.

    >>> target_in_name("parse.rows-error-add.pair.left")
    'add.pair'
    """
    return SocketName(".".join(plug.rpartition("-")[2].split(".")[:2]))


def leaves_network(plug: PlugSpec) -> bool:
    """Return whether a plug leads into another network."""
    return has_network(plug.target)


def links_networks(plug: PlugSpec) -> bool:
    """Return whether a plug begins or ends in another network."""
    return has_network(plug.source) or has_network(plug.target)


def outer_network(plug: PlugSpec) -> str:
    """Return the other network of a plug that links two networks."""
    return network_in(Address(plug.target if has_network(plug.target) else plug.source))


def resolve_target(network: str, plug: PlugSpec) -> tuple[str, SocketName]:
    """Return the network and the name of the target of a plug.

    >>> resolve_target("shop", PlugSpec(source="parse.rows", target="billing/price.total"))
    ('billing', 'price.total')
    >>> resolve_target("shop", PlugSpec(source="parse.rows", target="price.total"))
    ('shop', 'price.total')
    """
    return resolve_reference(network, plug.target)


def named_target(plug: PlugSpec) -> SocketReference:
    """Return the target in the name of a plug; if the target was renamed, its former name.

    >>> plug = PlugSpec(source="parse.rows", target="cost.total", name="parse.rows-price.total")
    >>> named_target(plug)
    'price.total'
    >>> named_target(PlugSpec(source="parse.rows", target="cost.total", name="fee"))
    'cost.total'
    >>> plug = PlugSpec(source="a.b", target="bills/cost.total", name="a.b-billing.price.total")
    >>> named_target(plug)
    'billing/price.total'

    The name may also contain a former name of the source (see `kept_name`):

    >>> plug = PlugSpec(source="read.rows", target="cost.total", name="parse.rows-price.total")
    >>> named_target(plug)
    'price.total'
    """
    socket = short_name_of(plug.source)
    start = f"{socket}-{plug.route}-" if plug.route else f"{socket}-"
    _, dot, rest = plug.name.partition(".")
    if not dot or has_network(plug.source) or not rest.startswith(start):
        return plug.target
    names = rest.removeprefix(start).split(".")
    if leaves_network(plug):
        return address_of(names[0], ".".join(names[1:3]))
    return SocketName(".".join(names[:2]))


def kept_name(plug: PlugSpec, renamed: PlugSpec, *, is_argument: bool = False) -> str:
    """Return the explicit name of a plug after its ends were renamed; empty if it is derived.

    Functions send by the name of the target, so the former target stays in the name. The source is
    renamed in it, with two exceptions. The waiting values of a gather are matched by the name. And
    if the target waits for all its plugs (`is_argument`), their names order its arguments.

    >>> kept_name(PlugSpec(source="a.x", target="b.x"), PlugSpec(source="a.x", target="c.x"))
    'a.x-b.x'
    >>> kept_name(PlugSpec(source="a.x", target="b.x"), PlugSpec(source="c.x", target="b.x"))
    ''
    """
    name = plug_name(plug)
    if name.startswith(f"{plug.source}-") and not (is_argument or plug.gather):
        name = renamed.source + name.removeprefix(plug.source)
    return "" if name == plug_name(structs.replace(renamed, name="")) else name


def plug_queue(network: str, plug: PlugSpec) -> QueueName:
    """Return the queue of a plug; into another network it is that of the target.

    >>> plug_queue("shop", PlugSpec(source="parse.rows", target="store.save"))
    'shop.parse.rows-store.save'
    >>> plug_queue("shop", PlugSpec(source="parse.rows", target="billing/price.total"))
    'billing.price.total'
    """
    if has_network(plug.target):
        return queue_at(plug.target)
    return named_queue(network, plug_name(plug))


def with_queue(plugs: Iterable[Plug]) -> list[Plug]:
    """Return the plugs that have a queue; those into another network use that of the socket."""
    return [plug for plug in plugs if plug.spec.target.replace("/", ".") != plug.queue]


def nearest(word: str, known: Iterable[str]) -> str:
    """Return the known word most similar to `word`; empty if none is similar."""
    return next(iter(get_close_matches(word, list(known), 1)), "")
