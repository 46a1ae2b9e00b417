"""New names of networks and processors in the plugs, canvases and `after` of other networks.

A plug keeps its own name, and with it its queue and the messages in it.
"""

from collections.abc import Iterable

from msgspec import structs

from flowctl.errors import Refused
from flowctl.model.addresses import Address, network_in
from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.model.networks.naming import kept_name, plug_queue
from flowctl.recipe.load.canvases import called_sockets, rename_sockets
from flowctl.recipe.syntax.expression import read, write
from flowctl.state.db.database import Database
from flowctl.state.db.rows import bump_revision, exactly, record, select, update, write_stamp
from flowctl.state.db.tables import NetworkRow, PlugRow, ProcessorRow, SocketRow
lazy from flowctl.state.networks import flow_queries, network_links


def users(database: Database, address: Address) -> list[str]:
    """Return the other networks that use sockets with this prefix: `shop/` or `shop/price.`.

    Networks that the user cannot see are left out.
    """
    networks = _networks(_plugs(database, address), _callers(database, address))
    networks |= {socket.network for socket in network_links.followers(database, address)}
    networks.discard(network_in(address))
    return sorted(name for name in networks if is_visible(database, name))


def rename(database: Database, old: Address, new: Address) -> None:
    """Replace the beginning of the addresses of sockets in other networks.

    Raises:
        Refused: the user cannot see one of these networks.
    """
    plugs = _plugs(database, old)
    callers = _callers(database, old)
    for plug in plugs:
        if not is_visible(database, plug.network):
            raise _hidden_refusal(f"a plug that you cannot see connects {_end(plug, old)}")
        _rename_end(database, plug, old, new)
    for processor in callers:
        if not is_visible(database, processor.network):
            raise _hidden_refusal(
                f"a composition that you cannot see calls tasks of {old.rstrip('/.')}"
            )
        _rename_steps(database, processor, old, new)
    followers = network_links.followers(database, old)
    for socket in followers:
        if not is_visible(database, socket.network):
            raise _hidden_refusal(f"a task that you cannot see runs after {old.rstrip('/.')}")
        _rename_after(database, socket, old, new)
    for network in sorted(_networks(plugs, callers) | {one.network for one in followers}):
        bump_revision(database, network)


def _networks(plugs: Iterable[Plug], callers: Iterable[Processor]) -> set[str]:
    return {plug.network for plug in plugs} | {processor.network for processor in callers}


def _plugs(database: Database, address: str) -> list[Plug]:
    return [plug for plug in network_links.links(database) if _end(plug, address)]


def _end(plug: Plug, address: str) -> str:
    """Return the end of a plug that begins with this address; empty if there is none."""
    ends = plug.spec.source, plug.spec.target
    return next((end for end in ends if end.startswith(address)), "")


def _callers(database: Database, address: Address) -> list[Processor]:
    """Return the processors of other networks whose canvases call such sockets."""
    others = ProcessorRow.network != network_in(address)
    mentions = ProcessorRow.spec.cast("TEXT").contains(address)
    candidates = flow_queries.processors(database.unlimited, others, mentions)
    return [
        processor
        for processor in candidates
        if any(name.startswith(address) for name in called_sockets([processor.spec]))
    ]


def is_visible(database: Database, network: str) -> bool:
    """Return whether the user can see a network."""
    return bool(select(database, [NetworkRow.name], NetworkRow.name == network))


def _hidden_refusal(reason: str) -> Refused:
    return Refused(f"{reason}, in another network", remedy="ask an administrator")


def _rename_end(database: Database, plug: Plug, old: str, new: str) -> None:
    source, target = (_address(end, old, new) for end in (plug.spec.source, plug.spec.target))
    changed = structs.replace(plug.spec, source=source, target=target)
    changed = structs.replace(changed, name=kept_name(plug.spec, changed))
    where = exactly(PlugRow, network=plug.network, name=plug.name)
    queue = plug_queue(plug.network, changed)
    update(database, PlugRow, where, spec=changed, queue=queue, **write_stamp(database))
    field = "source" if source != plug.spec.source else "target"
    record(database, "plug", plug.name, "updated", field, plug.network)


def _rename_steps(database: Database, processor: Processor, old: str, new: str) -> None:
    spec = processor.spec
    names = {name: _address(name, old, new) for name in called_sockets([spec])}
    canvas = write(rename_sockets(read(spec.canvas), names))
    changed = structs.replace(spec, canvas=canvas, sockets=())
    where = exactly(ProcessorRow, network=processor.network, name=processor.name)
    update(database, ProcessorRow, where, spec=changed, **write_stamp(database))
    record(database, "processor", processor.name, "updated", "canvas", processor.network)


def _rename_after(database: Database, socket: Socket, old: str, new: str) -> None:
    schedule = socket.spec.schedule
    assert schedule
    after = tuple(_address(name, old, new) for name in schedule.after)
    changed = structs.replace(socket.spec, schedule=structs.replace(schedule, after=after))
    where = exactly(SocketRow, network=socket.network, name=socket.name)
    update(database, SocketRow, where, spec=changed, **write_stamp(database))
    record(database, "socket", socket.name, "updated", "after", socket.network)


def _address(name: str, old: str, new: str) -> str:
    return new + name.removeprefix(old) if name.startswith(old) else name
