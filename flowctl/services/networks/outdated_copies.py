"""Finds and updates the outdated copies of networks that are used as processors.

`model/networks/embedding.py` makes these copies of processors and plugs.
"""

from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.journal import FOLLOW, Entry
from flowctl.recipe.changes.diff import Changes
from flowctl.services.control import Control
lazy from flowctl.services import change_log


def check(control: Control, network: str) -> Finding | None:
    """Return why the copies in a network differ from the networks that it uses, or None.

    The scheduler updates them, unless its account may not change recipes. Users who cannot see all
    these networks get None.
    """
    flows = control.store.flows
    used = {processor.spec.network for processor in flows.processors(network)} - {""}
    if not used or not used <= {other.name for other in flows.networks()}:
        return None

    names = ", ".join(sorted(used))
    try:
        changes = flows.with_copies(Changes(network=network, new=False))
    except Refused as error:
        text = f"network {network} keeps its present copy of {names}: {error.message}"
        remedy = error.remedy
    else:
        if changes.is_empty:
            return None
        text = f"network {network} runs an earlier version of {names}"
        remedy = f"flowctl export {network} | flowctl apply -y -"

    return Finding("copies", Severity.NOTICE, text, remedy, kind="network", name=network)


def renew(control: Control, network: str) -> bool:
    """Update outdated copies in a network, and return whether there were any.

    Raises:
        Denied: the user may not change the network.
        Refused: it needs a socket that does not exist any more, or another person locked it.
    """
    if check(control, network) is None:
        return False
    control.may_write(Right.DEVELOP, network)

    def work() -> tuple[None, Entry | None]:
        control.store.flows.renew_copies(network)
        return None, _entry(control, network) if control.author else None

    control.store.journal.keep(work)
    return True


def _entry(control: Control, network: str) -> Entry:
    """Return the entry of the change log, without differences.

    The recipe stays the same, so `undo` skips it.
    """
    processors = control.store.flows.processors(network)
    users = (f"processor/{processor.name}" for processor in processors if processor.spec.network)
    entry = change_log.entry_of(control, FOLLOW, "flowctl apply -y -", network)
    return replace(entry, objects=tuple(users), result="copies of other networks updated")
