"""The pause or stop of a whole network, which also holds the processors that it gets later.

It is a counter that is named after the status and the ID of the network. It counts as long as any
processor has that status, so it outlasts the resumption of single ones.
"""

from peewee import Value

from flowctl.model.states import Desired
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database
from flowctl.state.db.rows import delete, select
from flowctl.state.db.tables import CounterRow, NetworkRow, ProcessorRow

_PREFIXES = {Desired.PAUSED: "network-paused/", Desired.STOPPED: "network-stopped/"}


def processor_requests(database: Database, network: str) -> dict[str, Desired]:
    """Return the `requests` of `recipe/changes/kept_pauses.py`."""
    row = ProcessorRow
    inside = row.network == network
    statuses = select(database, [row.name, row.requested_status], inside)
    requests = {name: status for name, status in statuses if status is not Desired.REMOVED}

    if Desired.STOPPED in requests.values():
        stopped = select(database, [row.spec], inside, row.requested_status == Desired.STOPPED)
        disabled = {spec.name for (spec,) in stopped if not spec.enabled}
        return {name: status for name, status in requests.items() if name not in disabled}
    return requests


def write_request(database: Database, network: str, desired: Desired) -> None:
    """Note that a network was paused or stopped as a whole."""
    for (id_,) in select(database, [NetworkRow.id], NetworkRow.name == network):
        insert_new(database, "counter", ("name", "value"), [(_PREFIXES[desired] + id_, 1)])


def read_requests(database: Database, network: str) -> dict[Desired, str]:
    """Return the statuses that were requested for a whole network, with their counters."""
    id_ = NetworkRow.select(NetworkRow.id).where(NetworkRow.name == network)
    names = [Value(prefix).concat(id_) for prefix in _PREFIXES.values()]
    rows = select(database, [CounterRow.name], CounterRow.name.in_(names))
    return {
        desired: name
        for desired, prefix in _PREFIXES.items()
        for (name,) in rows
        if name.startswith(prefix)
    }


def forget_ended(database: Database, network: str) -> None:
    """Delete the requests that no processor follows; a single one must not revive them."""
    if counters := read_requests(database, network):
        for desired in counters.keys() - processor_requests(database, network).values():
            delete(database, CounterRow, CounterRow.name == counters[desired])
