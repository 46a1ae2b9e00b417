"""The pauses of single sockets.

A pause is a counter that is named after the ID of its socket. No recipe contains it, and it lasts
as long as that ID: through changes, renamings and moves, and through a deletion that is undone.
"""

from peewee import SQL, NodeList, fn

from flowctl.model.addresses import SocketName
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database
from flowctl.state.db.rows import delete, exactly, record, select
from flowctl.state.db.tables import CounterRow, SocketRow
from flowctl.state.networks.socket_reader import PAUSE_PREFIX


class _PauseColumn(NodeList):
    """Whether a socket is paused; `select` reads it like a column of `SocketRow`."""

    name = "paused"
    python_value = bool

    def __init__(self) -> None:
        is_own = CounterRow.name == SQL(f"'{PAUSE_PREFIX}'").concat(SocketRow.id)
        super().__init__([fn.EXISTS(CounterRow.select(SQL("1")).where(is_own))])


IS_PAUSED = _PauseColumn()


def paused_names(database: Database, network: str) -> set[SocketName]:
    """Return the paused sockets of a network, as `processor.socket`."""
    rows = select(database, [SocketRow.name, IS_PAUSED], SocketRow.network == network)
    return {name for name, is_paused in rows if is_paused}


def write_pause(database: Database, network: str, socket: str, *, paused: bool) -> None:
    """Pause or resume a socket, and write the event."""
    for (id_,) in select(
        database, [SocketRow.id], *exactly(SocketRow, network=network, name=socket)
    ):
        if paused:
            insert_new(database, "counter", ("name", "value"), [(PAUSE_PREFIX + id_, 1)])
        else:
            delete(database, CounterRow, CounterRow.name == PAUSE_PREFIX + id_)
        record(database, "socket", socket, "paused" if paused else "resumed", network=network)
