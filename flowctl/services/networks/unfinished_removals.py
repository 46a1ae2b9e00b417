"""Finds the copies that `delete environment` has deleted, and whose records it has not erased.

That command still waits for their calls, or was interrupted. It marks each deletion in the history,
which it erases last.
"""

from flowctl.base.text.environments import environment_in_name
from flowctl.errors import Denied
from flowctl.model.cluster.journal import Entry
from flowctl.services.control import Control

_MARK = "deleted with its environment"
"""The comment that identifies such a deletion in the history. It is stored, so it must stay."""


def with_mark(control: Control) -> Control:
    """Return a control whose deletions `find` reports until their history is erased."""
    return control.with_comment(_MARK)


def find(control: Control, network: str = "") -> list[Entry]:
    """Return the last change of each such copy, or only of this one."""
    try:
        known = {network} if network else control.store.erasure.known_networks()
    except Denied:  # the account of a caller lists apps, but does not read the history
        return []
    if copies := set(filter(environment_in_name, known)):
        copies -= {present.name for present in control.store.flows.networks()}
    latest = (control.store.journal.entries(network=name, limit=1) for name in sorted(copies))
    return [entry for entries in latest for entry in entries if entry.comment == _MARK]


def command_for(network: str) -> str:
    """Return the command that completes the removal of a copy."""
    return f"flowctl delete environment {environment_in_name(network)} --purge"
