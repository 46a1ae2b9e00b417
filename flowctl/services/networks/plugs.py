"""Plugs: find, list."""

from flowctl.model.addresses import resolve_reference
from flowctl.model.networks.flow import Plug, Socket
from flowctl.services.control import Control
from flowctl.services.object_names import scope, split


def find(control: Control, address: str) -> Plug:
    """Return the plug with this address.

    Raises:
        NotFound: there is none; the message offers the nearest name.
    """
    network, name = split(control, address)
    return control.store.flows.plug(name, network)


def list_plugs(control: Control, network: str = "") -> list[Plug]:
    """Return the plugs of a network, or of all."""
    return list(control.store.flows.plugs(scope(control, network)))


def ends(control: Control, plug: Plug) -> tuple[Socket, Socket]:
    """Return the sockets at both ends of a plug."""
    flows = control.store.flows
    ends = (resolve_reference(plug.network, end) for end in (plug.spec.source, plug.spec.target))
    source, target = (flows.socket(name, network) for network, name in ends)
    return source, target
