"""Checks whether a listing is empty because a name in its filters does not exist."""

from contextlib import suppress

from flowctl.errors import InvalidInput
from flowctl.model.addresses import address_of
from flowctl.output.presenters.selection import Selection
from flowctl.services.control import Control
from flowctl.services.object_names import refuse_unknown
lazy from flowctl.services.calls import calls
lazy from flowctl.services.cluster import fleet, processors
lazy from flowctl.services.networks import sockets

_EVERYWHERE = frozenset({"network", "node", "agent", "scheduler", "change"})
"""Kinds that do not belong to a network."""


def check(control: Control, kind: str, which: Selection) -> None:
    """Check that the objects that an empty listing was limited to exist.

    Raises:
        NotFound: there is no such network, processor, socket, agent or run.
    """
    if kind not in _EVERYWHERE:
        refuse_unknown(control, which.network)
    if which.agent:
        fleet.agent(control, which.agent)
    if which.calls.run_id:
        calls.run(control, which.calls.run_id)
    with suppress(InvalidInput):  # several networks have one of this name
        if which.processor:
            processors.find(control, which.processor)
        if len(which.calls.ran_by) == 1:
            processors.find(control, address_of(*which.calls.ran_by[0]))
        if which.calls.socket:
            sockets.find(control, which.calls.socket)
