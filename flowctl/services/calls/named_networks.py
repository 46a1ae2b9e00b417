"""The networks that names and IDs lead to, for a comparison with the selected network."""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import name_in_prefix, queue_prefix
from flowctl.services.control import Control
lazy from flowctl.services import change_log


def existing(control: Control) -> list[str]:
    """Return the names of all networks."""
    return [network.name for network in control.store.flows.networks()]


def others(control: Control, networks: Iterable[str]) -> list[str]:
    """Return those of some networks that are not the selected one, which may have been renamed."""
    selected = control.settings.network
    names = [name for name in dict.fromkeys(networks) if name and name != selected]
    if names and selected not in existing(control):
        present = control.store.renaming.history().present(queue_prefix(selected))
        return [name for name in names if name != name_in_prefix(present)]
    return names


def in_name(name: str) -> list[str]:
    """Return the parts of a name that may be its network.

    >>> in_name("shop/price.do"), in_name("shop@7"), in_name("shop.price.do"), in_name("price.do")
    (['shop'], ['shop'], ['shop'], [])
    >>> in_name("host1.shop.price.worker.1")
    ['shop']
    """
    if qualified := re.findall(r"([\w-]+)[/@]", name):
        return qualified[:1]
    parts = name.split(".")
    if len(parts) > 4 and parts[-2] == "worker":
        return [parts[-4]]
    return parts[:1] if len(parts) > 2 else []


def of_change(control: Control, number: int) -> str:
    """Return the network of a change; empty if it has none.

    Raises:
        NotFound: there is no such change.
    """
    return change_log.find(control, number).network


def of_calls(control: Control, ids: Sequence[str]) -> list[str]:
    """Return the networks of the calls that have a record.

    Queues are not searched: that would delay a cancellation, and the call could start meanwhile.
    """
    networks = []
    for id_ in ids:
        with suppress(NotFound, InvalidInput):
            networks.append(control.store.traffic.calls.get(id_).network)
    return networks
