"""Queries for processors with their sockets, and sockets with their tasks."""

from collections import defaultdict
from typing import Any

from msgspec import Struct, structs

from flowctl.base import decoding
from flowctl.model.addresses import socket_name
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.flow import (
    AgentSpec,
    DeploymentSpec,
    Network,
    NetworkSpec,
    Plug,
    Processor,
    Socket,
    SocketSpec,
    Topology,
)
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.pages import Page
from flowctl.model.states import Desired
from flowctl.state.db.database import Database
from flowctl.state.db.rows import cached_sql, find, load, select, within
from flowctl.state.db.tables import (
    HAS_LEFTOVERS,
    AgentSpecRow,
    DeploymentRow,
    NetworkRow,
    PlugRow,
    ProcessorRow,
    RolloutRow,
    SocketRow,
)
from flowctl.state.networks.socket_pauses import IS_PAUSED
from flowctl.state.networks.socket_reader import read_sockets
lazy from flowctl.recipe.changes.leftovers import without
lazy from flowctl.state.networks import locks

OwnSocket = tuple[SocketSpec, bool]
"""A socket of a processor, and whether it is paused."""


class _SocketIdentity(Struct, frozen=True):
    network: str
    name: str


class CommentedNetwork(Network, frozen=True, kw_only=True):
    """A network with the comments and the pages of its recipe."""

    comments: tuple[Comment, ...] = ()
    pages: tuple[Page, ...] = ()


def commented_network(database: Database, name: str) -> CommentedNetwork:
    """Return a network with its comments.

    Raises:
        NotFound: there is none of that name.
    """
    return find(database, CommentedNetwork, NetworkRow, "network", name)


def spec(database: Database, name: str) -> NetworkSpec:
    """Return a network with its copies of others, which `model.embedding.declared_spec` removes.

    Raises:
        NotFound: there is none of that name.
    """
    stored = spec_with_leftovers(database, name)
    rows = select(database, [RolloutRow.leftovers], RolloutRow.network == name, HAS_LEFTOVERS)
    return without(stored, {key for (keys,) in rows for key in keys}) if rows else stored


def spec_with_leftovers(database: Database, name: str) -> NetworkSpec:
    """Return the same with what withdrawn canaries have left (`leftovers.py`)."""
    network = commented_network(database, name)
    pinned = load(
        database,
        DeploymentSpec,
        DeploymentRow,
        DeploymentRow.network == name,
        DeploymentRow.pinned == True,  # noqa: E712
        DeploymentRow.requested_status != Desired.REMOVED,
    )
    inner = plugs(database, PlugRow.network == name)

    return NetworkSpec(
        name=network.name,
        strategy=network.strategy,
        description=network.description,
        comments=network.comments,
        pages=network.pages,
        processors=tuple(
            member.spec for member in processors(database, ProcessorRow.network == name)
        ),
        plugs=tuple(sorted((plug.spec for plug in inner), key=plug_name)),
        agents=agents(database, name),
        deployments=tuple(pinned),
    )


def processors(database: Database, *where: Any) -> list[Processor]:
    """Return the processors that match all conditions, with their sockets."""
    order = (ProcessorRow.network, ProcessorRow.name)
    bare = load(database, Processor, ProcessorRow, *where, order=order)
    specs = _specs(database, {row.network for row in bare}, {row.name for row in bare})
    return [with_sockets(row, specs[row.network, row.name]) for row in bare]


class _FormerUser(Struct, frozen=True):
    run_as: str = ""


def former_users(database: Database) -> dict[str, set[str]]:
    """Return the users that stored processors name, by network."""
    query = ProcessorRow.select(ProcessorRow.network, ProcessorRow.spec.cast("text").coerce(False))
    users: dict[str, set[str]] = {}
    for network, spec in database.rows(query):
        if user := decoding.decode(spec, _FormerUser).run_as:
            users.setdefault(network, set()).add(user)
    return users


def processor(database: Database, name: str, network: str = "") -> Processor:
    """Return the one processor of that name.

    Raises:
        NotFound: there is none.
        InvalidInput: several networks have one.
    """
    bare = find(database, Processor, ProcessorRow, "processor", name, network)
    specs = _specs(database, {bare.network}, {bare.name})
    return with_sockets(bare, specs[bare.network, bare.name])


def sockets(database: Database, *where: Any) -> list[Socket]:
    """Return the sockets that match all conditions, with their tasks if known."""
    if not where:
        return read_sockets(database, "", ())
    matching, values = cached_sql(
        database, ("socket IDs",), where, lambda: SocketRow.select(SocketRow.id).where(*where)
    )
    return read_sockets(database, f"s.id IN ({matching})", values)


def agents(database: Database, network: str) -> tuple[AgentSpec, ...]:
    """Return the agents that the recipe of a network declares."""
    in_network = AgentSpecRow.network == network
    order = (AgentSpecRow.name,)
    rows = select(database, [AgentSpecRow.spec], in_network, order=order)
    return tuple(spec for (spec,) in rows)


def plugs(database: Database, *where: Any) -> list[Plug]:
    """Return the plugs that match all conditions."""
    return load(database, Plug, PlugRow, *where, order=(PlugRow.network, PlugRow.name))


def socket(database: Database, name: str, network: str = "") -> Socket:
    """Return the one socket called `processor.socket`.

    Raises:
        NotFound: there is none.
        InvalidInput: several networks have one.
    """
    identity = find(database, _SocketIdentity, SocketRow, "socket", name, network)
    return sockets(database, *within(SocketRow, network=identity.network, name=identity.name))[0]


def with_sockets(bare: Processor, own_sockets: list[OwnSocket]) -> Processor:
    """Return a processor with its sockets and their pauses."""
    return structs.replace(
        bare,
        spec=structs.replace(
            bare.spec, sockets=tuple(socket_spec for socket_spec, _ in own_sockets)
        ),
        paused_sockets=tuple(
            socket_name(bare.name, socket_spec.name)
            for socket_spec, is_paused in own_sockets
            if is_paused
        ),
    )


def with_locks(database: Database, topology: Topology) -> Topology:
    """Return a network whose record and processors contain their locks."""
    held = {lock.name: lock for lock in locks.locks(database, topology.network.name)}
    whole = held.get("")
    return structs.replace(
        topology,
        network=structs.replace(topology.network, lock=whole),
        processors=tuple(
            structs.replace(processor, lock=held.get(processor.name) or whole)
            for processor in topology.processors
        ),
    )


def _specs(
    database: Database, networks: set[str], names: set[str]
) -> defaultdict[tuple[str, str], list[OwnSocket]]:
    where = [SocketRow.network.in_(list(networks))]
    if len(names) == 1:
        where.append(SocketRow.processor.in_(list(names)))
    fields = (SocketRow.network, SocketRow.processor, SocketRow.spec, IS_PAUSED)
    rows = select(database, fields, *where, order=(SocketRow.name,))
    by_processor: defaultdict[tuple[str, str], list[OwnSocket]] = defaultdict(list)
    for network, name, spec, is_paused in rows:
        by_processor[network, name].append((spec, is_paused))
    return by_processor
