"""Show and replace the addresses of webhooks."""

import sys
from collections.abc import Iterator

from msgspec.structs import replace

from flowctl.errors import Denied
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.flow import NetworkSpec, Socket, SocketSpec
from flowctl.model.networks.webhooks import PATH
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.changes.renames import moves
from flowctl.services.control import Control
lazy from flowctl.services import change_log


def paths(control: Control, network: str) -> dict[str, str]:
    """Return the path of each webhook of a network by the name of its socket.

    Raises:
        Denied: the user may not send in this network, or this is read-only mode.
    """
    control.may_write(Right.SEND, network)
    flows = control.store.flows
    addresses = flows.webhook_addresses(network)
    sockets = flows.sockets(network) if addresses else []
    return {
        socket.name: PATH + addresses[socket.id] for socket in sockets if socket.id in addresses
    }


def visible_paths(control: Control, network: str) -> dict[str, str]:
    """Return the same as `paths`, or nothing if the user may not read them."""
    try:
        return paths(control, network)
    except Denied:
        return {}


def notes(control: Control, network: NetworkSpec, changes: Changes) -> Iterator[str]:
    """Yield the addresses to report after changes: all on a terminal, else only the new ones.

    Whoever reads an address in the log of a pipeline can call an unsigned webhook.
    """
    if not any(socket.webhook for spec in network.processors for socket in spec.sockets):
        return

    is_terminal = sys.stderr is not None and sys.stderr.isatty()
    new = _new_webhooks(changes)
    for name, path in visible_paths(control, network.name).items():
        if is_terminal or name in new:
            yield f"webhook {name}: POST {path} (flowctl serve)"


def _new_webhooks(changes: Changes) -> set[str]:
    """Return the sockets that become webhooks; one that moves to a processor keeps its address."""
    sockets = changes.of("socket")
    before = {change.name for change in sockets if _is_webhook(change.before)}
    after = {change.name for change in sockets if _is_webhook(change.after)}

    moved = moves(changes)
    return after - {moved.get(name, name) for name in before}


def _is_webhook(spec: object) -> bool:
    return isinstance(spec, SocketSpec) and spec.webhook is not None


def replace_address(control: Control, socket: Socket) -> str:
    """Give a webhook a new address, and return its path. The former one ends at once, and for good.

    Raises:
        Refused: the socket is not a webhook, or another person has locked it.
    """
    control.may_write(Right.DEVELOP, socket.network)

    def work() -> tuple[str, Entry | None]:
        address = control.store.flows.replace_address(socket.network, socket.name)
        command = f"flowctl update socket {socket.name} --new-address"
        entry = change_log.entry_of(control, "update", command, socket.network)
        result = f"webhook {socket.name} has a new address"
        objects = (f"socket/{socket.name}", f"processor/{socket.processor}")
        return address, replace(entry, objects=objects, result=result) if control.author else None

    return PATH + control.store.journal.keep(work)
