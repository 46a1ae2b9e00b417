"""The addresses of webhooks: secrets that only those read who may send.

An address belongs to the ID of its socket, so it lasts through changes, renamings and moves, and
through a deletion that is undone.
"""

from secrets import token_hex
from typing import Any

from flowctl.state.db.database import Database
from flowctl.state.db.rows import delete, insert, select, within
from flowctl.state.db.tables import SocketRow, WebhookAddressRow


def by_socket(database: Database, network: str) -> dict[str, str]:
    """Return the addresses of the webhooks of a network, or of all, by the IDs of their sockets."""
    rows = _rows(database, network, WebhookAddressRow.address)
    return {id_: rows[id_] for id_ in _webhooks(database, network) if id_ in rows}


def socket_id(database: Database, address: str) -> str:
    """Return the ID of the socket that has an address; empty if none has it."""
    rows = select(database, [WebhookAddressRow.socket_id], WebhookAddressRow.address == address)
    return rows[0][0] if rows else ""


def assign(database: Database, network: str) -> None:
    """Give new webhooks an address; call it after sockets were written."""
    with_address = _rows(database, network, WebhookAddressRow.socket_id)
    for id_ in _webhooks(database, network):
        if id_ not in with_address:
            _add(database, id_, is_replaced=False)


def replace(database: Database, id_: str) -> str:
    """Give a webhook another address, and return it."""
    delete(database, WebhookAddressRow, WebhookAddressRow.socket_id == id_)
    return _add(database, id_, is_replaced=True)


def _add(database: Database, id_: str, *, is_replaced: bool) -> str:
    address = token_hex(16)
    row = {"socket_id": id_, "address": address, "is_replaced": is_replaced}
    insert(database, WebhookAddressRow, [row])
    return address


def _webhooks(database: Database, network: str) -> list[str]:
    rows = select(database, [SocketRow.id, SocketRow.spec], *within(SocketRow, network=network))
    return [id_ for id_, spec in rows if spec.webhook]


def _rows(database: Database, network: str, column: Any) -> dict[str, Any]:
    sockets = SocketRow.select(SocketRow.id)
    if network:
        sockets = sockets.where(SocketRow.network == network)
    row = WebhookAddressRow
    return dict(select(database, [row.socket_id, column], row.socket_id.in_(sockets)))
