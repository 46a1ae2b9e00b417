"""Plugs between two networks.

Each belongs to one of them, whose recipe contains it. In its row, the columns `source` and
`target`, which can only refer to sockets of this network, both contain the end that is in it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import cast

from msgspec import structs

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import (
    Address,
    SocketName,
    address_of,
    address_prefix,
    has_network,
    network_in,
    processor_of,
    resolve_reference,
    socket_name,
    socket_prefix,
    split_address,
    split_socket,
)
from flowctl.model.calls.canvas import COMPLETE, START
from flowctl.model.networks.flow import Plug, PlugSpec, ProcessorSpec, Socket, SocketSpec
from flowctl.model.networks.naming import leaves_network, links_networks
from flowctl.model.networks.nodes import CANVASES, ProcessorType
from flowctl.recipe.changes.diff import Changes
from flowctl.state.db.database import Database
from flowctl.state.db.rows import exactly, select
from flowctl.state.db.tables import NetworkRow, PlugRow, ProcessorRow, SocketRow
lazy from flowctl.recipe.load.nodes import check_ends
lazy from flowctl.recipe.load.wiring import cycles
lazy from flowctl.recipe.syntax.diagnostics import Notes
lazy from flowctl.state.networks import flow_queries


def links(database: Database) -> list[Plug]:
    """Return all plugs between networks, also those in networks that a token does not allow."""
    return flow_queries.plugs(database.unlimited, PlugRow.source == PlugRow.target)


def followers(database: Database, prefix: str) -> list[Socket]:
    """Return the sockets, of all networks, whose `after` has a name with this beginning."""
    mentions = SocketRow.spec.cast("TEXT").contains(f'"{prefix}')
    return [
        socket
        for socket in flow_queries.sockets(database.unlimited, mentions)
        if socket.spec.schedule
        and any(name.startswith(prefix) for name in socket.spec.schedule.after)
    ]


def refuse_followed(database: Database, network: str, ignored: Collection[str] = ()) -> None:
    """Refuse to remove a network whose periods another one needs, unless that is `ignored`."""
    for socket in followers(database, address_prefix(network)):
        if socket.network == network or socket.network in ignored:
            continue
        if not select(database, [NetworkRow.name], NetworkRow.name == socket.network):
            message = f"a task that you cannot see runs after a task of {network}"
            raise Refused(message, remedy="ask an administrator")
        message = f"{socket.address} runs after a task of {network}"
        raise Refused(message, remedy="first remove that task from its `after`")


def from_network(database: Database, network: str) -> list[Plug]:
    """Return the plugs of other networks that begin in this one, as if they belonged to it."""
    return [
        structs.replace(
            plug,
            spec=structs.replace(
                plug.spec,
                source=plug.spec.source.removeprefix(address_prefix(network)),
                target=address_of(plug.network, plug.spec.target),
            ),
        )
        for plug in links(database)
        if plug.spec.source.startswith(address_prefix(network))
    ]


def filled_arguments(database: Database, network: str) -> dict[str, frozenset[str]]:
    """Return the arguments that plugs of other networks fill, by the socket of this one."""
    filled = defaultdict[str, frozenset[str]](frozenset)
    for plug in links(database):
        if plug.spec.argument and plug.spec.target.startswith(address_prefix(network)):
            filled[plug.spec.target.removeprefix(address_prefix(network))] |= {plug.spec.argument}
    return dict(filled)


def check_links(database: Database, changes: Changes, ignored: Collection[str] = ()) -> None:
    """Check the plugs between networks, before or after changes are carried out.

    Plugs to and from the networks in `ignored` are left out.

    Raises:
        NotFound: the socket of a new plug does not exist.
        Refused: a plug could not deliver, would close a cycle, or would lose a socket.
    """
    for plug in _written_plugs(changes):
        if links_networks(plug) and network_in(_outer_end(plug)) not in ignored:
            _check_plug(plug, _outer_processor(database, plug))
    if (removed := changes.of("socket", "remove")) and links(database):
        for change in removed:
            refuse_linked(database, changes.network, change.name, ignored)
    _check_changed_ends(database, changes, ignored)
    _check_cycles(database, changes, ignored)


def _written_plugs(changes: Changes) -> list[PlugSpec]:
    return [change.after for change in changes.of("plug") if isinstance(change.after, PlugSpec)]


def _check_changed_ends(database: Database, changes: Changes, ignored: Collection[str]) -> None:
    """Refuse new settings of a socket with which a plug of another network could not deliver."""
    changed = {change.name for change in changes.of("socket", "update")} | {
        change.name for change in changes.of("processor", "update") if "type" in change.fields
    }
    if not changed:
        return

    owners = {change.name: change.after for change in changes.of("processor", "update")}
    for plug in links(database):
        network, socket = resolve_reference(plug.network, _outer_end(plug.spec))
        is_changed = network == changes.network and changed & {socket, processor_of(socket)}
        if is_changed and plug.network not in ignored:
            try:
                _check_plug(plug.spec, cast("ProcessorSpec", owners.get(processor_of(socket))))
            except Refused as error:
                raise _refusal(database, plug, f"would stop working: {error.message}") from error


def _check_cycles(database: Database, changes: Changes, ignored: Collection[str]) -> None:
    """Refuse new plugs that close a cycle through other networks."""
    home = changes.network
    written = [(home, plug) for plug in _written_plugs(changes)]
    if not written:
        return

    changed = {change.name for change in changes.of("plug")}

    def after_changes(plugs: Iterable[Plug]) -> list[tuple[str, PlugSpec]]:
        kept = (plug for plug in plugs if plug.network != home or plug.name not in changed)
        return [
            *((plug.network, plug.spec) for plug in kept if plug.network not in ignored),
            *written,
        ]

    networks = _connected_networks(after_changes(links(database)), home)
    if len(networks) < 2:
        return

    edges = defaultdict[str, dict[str, None]](dict)
    stored = flow_queries.plugs(database, PlugRow.network.in_(sorted(networks)))
    for network, plug in after_changes(stored):
        if not plug.allow_cycle:
            source, target = (
                end if has_network(end) else address_of(network, end)
                for end in (plug.source, plug.target)
            )
            edges[source][target] = None
    for cycle in cycles(edges):
        passed = {network_in(Address(socket)) for socket in cycle}
        if len(passed) > 1 and changes.network in passed:
            raise Refused(
                f"a cycle through several networks: {' -> '.join(cycle)}",
                remedy="write `allow_cycle: true` on one of these plugs to allow it",
            )


def _connected_networks(plugs: Sequence[tuple[str, PlugSpec]], network: str) -> set[str]:
    """Return a network with all that plugs connect it with, directly or through others."""
    pairs = [{owner, network_in(_outer_end(plug))} for owner, plug in plugs if links_networks(plug)]
    connected = {network}
    size = 0
    while len(connected) > size:
        size = len(connected)
        connected.update(*(pair for pair in pairs if pair & connected))
    return connected


def _outer_end(spec: PlugSpec) -> Address:
    """Return the end of a plug that is in another network than the plug."""
    return Address(spec.target if leaves_network(spec) else spec.source)


def refuse_linked(
    database: Database, network: str, name: str = "", ignored: Collection[str] = ()
) -> None:
    """Refuse to remove a network or a socket that has plugs of other networks than `ignored`.

    Raises:
        Refused: there is such a plug.
    """
    address = address_of(network, name)
    for plug in links(database):
        if plug.network in ignored:
            continue
        for end in (plug.spec.source, plug.spec.target):
            if end == address or end.startswith(socket_prefix(address) if name else address):
                raise _refusal(database, plug, f"connects {end} with another network")


def _refusal(database: Database, plug: Plug, reason: str) -> Refused:
    """Return the error for a change that a plug prevents; it names only what the user may see."""
    if not select(database, [NetworkRow.name], NetworkRow.name == plug.network):
        return Refused(f"a plug that you cannot see {reason}", remedy="ask an administrator")
    name = plug.address
    return Refused(f"plug {name} {reason}", remedy=f"delete it first: flowctl delete plug {name}")


def _outer_processor(database: Database, spec: PlugSpec) -> ProcessorSpec | None:
    network, name = split_address(_outer_end(spec))
    where = exactly(ProcessorRow, network=network, name=processor_of(SocketName(name)))
    return next((stored.spec for stored in flow_queries.processors(database, *where)), None)


def _check_plug(spec: PlugSpec, owner: ProcessorSpec | None) -> None:
    """Check the end of a plug that is in another network, at the processor `owner`."""
    address = _outer_end(spec)
    network, name = split_address(address)
    socket_part = split_socket(SocketName(name))[1]
    socket = (
        next((candidate for candidate in owner.sockets if candidate.name == socket_part), None)
        if owner
        else None
    )

    if owner is None or socket is None:
        remedy = f"apply network {network} first, or remove this plug"
        raise NotFound("socket", address, remedy=remedy)

    if leaves_network(spec):
        _check_target(address, owner, socket)
    else:
        _check_source(address, owner, structs.replace(spec, source=name, target=f"/{spec.target}"))


def _check_target(address: Address, owner: ProcessorSpec, socket: SocketSpec) -> None:
    if owner.type is ProcessorType.DATA or (owner.type in CANVASES and socket.name == COMPLETE):
        raise Refused(f"{address} has no input", remedy="lead the plug to another socket")
    if socket.wait_all:
        network = network_in(address)
        raise Refused(
            f"{address} waits for all plugs of its own network",
            remedy=f"write the plug into the recipe of {network} instead",
        )


def _check_source(address: Address, owner: ProcessorSpec, spec: PlugSpec) -> None:
    """Refuse a plug that would get no message; `spec` is written as in its source's network."""
    if owner.type in CANVASES and spec.source == socket_name(owner.name, START):
        end = socket_name(processor_of(address), COMPLETE)
        raise Refused(f"{address} has no output", remedy=f"lead the plug from {end}")
    notes = Notes()
    check_ends("plug", spec, {owner.name: owner}, notes)
    for problem in notes.problems:
        raise Refused(f"{address}: {problem.message}", remedy=problem.remedy)
