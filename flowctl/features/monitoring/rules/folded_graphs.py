"""Pictures in which a processor that stands for a network replaces its copies. Pure.

With `vat: {network: tax}`, copies of the processors of `tax` do the work of `vat`, and a plug that
the recipe declares at `vat` is expanded to plugs at these copies. The picture shows `vat` and the
declared plug instead.
"""

from collections.abc import Mapping

from msgspec import structs

from flowctl.features.monitoring.rules.live import ProcessorLive, with_sum
from flowctl.model.addresses import processor_of, short_name_of, socket_name
from flowctl.model.networks.embedding import copies_of, with_totals
from flowctl.model.networks.flow import NetworkSpec, Plug, PlugSpec, Topology
from flowctl.model.networks.naming import plug_name


def fold_copies(topology: Topology) -> Topology:
    """Return a network without the copies of others.

    Their plugs end at the processors that users declared.
    """
    users = {
        processor.name: processor.spec.original.user
        for processor in topology.processors
        if processor.spec.original
    }
    if not users:
        return topology

    declared = {
        plug_name(plug): plug for processor in topology.processors for plug in processor.spec.wiring
    }
    plugs = []
    for plug in topology.plugs:
        source, target = (
            users.get(processor_of(end)) for end in (plug.spec.source, plug.spec.target)
        )
        if source is None and target is None:
            plugs.append(plug)
        elif source != target:
            plugs.append(structs.replace(plug, spec=_declared_plug(plug, declared, users)))

    return structs.replace(
        topology,
        processors=tuple(
            processor
            for processor in with_totals(topology.processors)
            if processor.name not in users
        ),
        sockets=tuple(socket for socket in topology.sockets if socket.processor not in users),
        plugs=tuple(plugs),
    )


def _declared_plug(
    plug: Plug, declared: Mapping[str, PlugSpec], users: Mapping[str, str]
) -> PlugSpec:
    """Return the plug of the recipe that a plug of a copy belongs to."""
    if plug.name in declared:
        return declared[plug.name]
    for name, spec in declared.items():
        if plug.name.startswith(f"{name}-"):  # its results leave the network in several places
            return spec
    source, target = (
        socket_name(users[processor_of(end)], short_name_of(end))
        if processor_of(end) in users
        else end
        for end in (plug.spec.source, plug.spec.target)
    )
    return structs.replace(plug.spec, source=source, target=target)


def shown_names(declared: NetworkSpec, whole: NetworkSpec) -> dict[str, str]:
    """Return what a picture shows in place of each copied processor, socket and plug.

    `whole` is the network with its copies. Sockets and plugs within a copied network are not in the
    picture.
    """
    declared_names = {processor.name for processor in declared.processors}
    plugs = {plug_name(plug): plug for plug in declared.plugs}
    shown = {copy.name: copy.group for copy in whole.processors if copy.name not in declared_names}
    for expanded_plug in whole.plugs:
        name = plug_name(expanded_plug)
        if name not in plugs:  # its results leave the network in several places
            name = name.removesuffix(f"-{expanded_plug.source}")
        if plug := plugs.get(name):
            shown[plug_name(expanded_plug)] = name
            shown |= {expanded_plug.source: plug.source, expanded_plug.target: plug.target}
    return shown


def totals(topology: Topology, measured: Mapping[str, ProcessorLive]) -> dict[str, ProcessorLive]:
    """Return the measurements of the processors that stand for networks.

    Each has those of all their copies together.
    """
    by_user = {}
    for user in with_totals(topology.processors):
        parts = (
            [measured[copy.name] for copy in copies_of(topology.processors, user)]
            if user.spec.network
            else []
        )
        if not parts:
            continue

        busy = [part.utilisation for part in parts if part.utilisation is not None]
        whole = ProcessorLive(
            desired=sum(part.desired for part in parts),
            running=user.running_concurrency,
            utilisation=max(busy, default=None),
            status=str(user.status),
            limiting=next((part.limiting for part in parts if part.limiting), ""),
            lock=measured[user.name].lock,
        )
        by_user[user.name] = with_sum(whole, parts)

    return by_user
