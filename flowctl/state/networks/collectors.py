"""Reads the collectors of a network: the gathers and joins that wait for a call's descendants.

A processor with a canvas counts as a way from its socket `START` to its socket `COMPLETE`, although
no plug connects them.
"""

from flowctl.model.addresses import has_short_name, processor_of, socket_name
from flowctl.model.calls.canvas import COMPLETE, START
from flowctl.model.networks.collectors import NO_COLLECTORS, Collectors, Way, find_collectors
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.tables import PlugRow, ProcessorRow, SocketRow
lazy from flowctl.state.networks import flow_queries


def read_collectors(database: Database, network: str) -> Collectors:
    """Return the collectors of a network."""
    if not _may_have_collectors(database, network):
        return NO_COLLECTORS

    plugs = flow_queries.plugs(database, PlugRow.network == network)
    fields = (SocketRow.name, SocketRow.id, SocketRow.spec)
    rows = select(database, fields, SocketRow.network == network)
    sockets = {name: (id_, spec) for name, id_, spec in rows}

    started = [processor_of(name) for name in sockets if has_short_name(name, START)]
    where = ProcessorRow.network == network, ProcessorRow.name.in_(started)
    specs = select(database, [ProcessorRow.spec], *where) if started else []
    canvases = [
        Way(socket_name(spec.name, START), socket_name(spec.name, COMPLETE))
        for (spec,) in specs
        if spec.canvas
    ]
    return find_collectors(plugs, sockets, canvases)


def _may_have_collectors(database: Database, network: str) -> bool:
    """Return whether a plug gathers or has an argument, or a socket waits for all plugs.

    The specs are searched as text, without decoding them.
    """
    spec = PlugRow.spec.cast("TEXT")
    is_joined = ~(spec.contains('"gather":""') & spec.contains('"argument":""'))
    if select(database, [PlugRow.name], PlugRow.network == network, is_joined, limit=1):
        return True
    waits = SocketRow.spec.cast("TEXT").contains('"wait_all":true')
    return bool(select(database, [SocketRow.name], SocketRow.network == network, waits, limit=1))
