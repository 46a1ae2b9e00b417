"""The spec of a network as a copy in an environment. Pure."""

from collections.abc import Collection

from msgspec import structs

from flowctl.base.text.environments import address_in, in_environment
from flowctl.model.addresses import Address, has_network, network_in, reference_to
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.recipe.load.build import in_order
from flowctl.recipe.load.canvases import called_sockets, rename_sockets
from flowctl.recipe.syntax.expression import read, write


def named_networks(spec: NetworkSpec) -> set[str]:
    """Return the networks that the plugs, steps, processors and `after` of a network name."""
    sockets: set[str] = {end for plug in spec.plugs for end in (plug.source, plug.target)}
    sockets |= called_sockets(spec.processors)
    schedules = (socket.schedule for processor in spec.processors for socket in processor.sockets)
    sockets |= {name for schedule in schedules if schedule for name in schedule.after}
    used = {processor.network for processor in spec.processors if processor.network}
    return used | {network_in(Address(name)) for name in sockets if has_network(name)}


def as_copy(spec: NetworkSpec, environment: str, kept: Collection[str] = ()) -> NetworkSpec:
    """Return a network that is in an environment, and names the networks of that environment.

    The names of the networks in `kept` do not change.
    """

    def socket(name: str) -> str:
        is_kept = has_network(name) and network_in(name) in kept
        return name if is_kept else address_in(name, environment)

    def with_after(given: SocketSpec) -> SocketSpec:
        if not (given.schedule and given.schedule.after):
            return given
        after = tuple(map(socket, given.schedule.after))
        return structs.replace(given, schedule=structs.replace(given.schedule, after=after))

    def processor(given: ProcessorSpec) -> ProcessorSpec:
        given = structs.replace(given, sockets=tuple(map(with_after, given.sockets)))
        steps = {name: socket(name) for name in called_sockets([given]) if socket(name) != name}
        if steps:
            given = structs.replace(given, canvas=write(rename_sockets(read(given.canvas), steps)))
        if given.network in kept:
            return given
        return structs.replace(given, network=in_environment(given.network, environment))

    plugs = tuple(
        structs.replace(
            plug, source=reference_to(socket(plug.source)), target=reference_to(socket(plug.target))
        )
        for plug in spec.plugs
    )
    name = in_environment(spec.name, environment)
    processors = tuple(map(processor, spec.processors))
    return in_order(structs.replace(spec, name=name, processors=processors, plugs=plugs))
