"""What `restore` and the undo of a release share: the old code gets today's conditions.

These are the changes of operators (`recipe/changes/operator_changes.py`), and the present values of
variables (`sources/former_variables.py`).
"""

from collections.abc import Iterable, Sequence

from msgspec import to_builtins

from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.changes import operator_changes
from flowctl.recipe.changes.operator_changes import Field
from flowctl.services.control import Control
lazy from flowctl.services.sources import former_variables


def is_release(control: Control, entry: Entry) -> bool:
    """Return whether a change is a release, or has undone or redone one."""
    if entry.undoes and not operator_changes.is_release(entry):
        originals = control.store.journal.entries(before=entry.undoes + 1, limit=1)
        return any(operator_changes.is_release(one) for one in originals if one.id == entry.undoes)
    return operator_changes.is_release(entry)


def set_by_operators(control: Control, present: NetworkSpec, later: Sequence[Entry]) -> list[Field]:
    """Return the fields that those of some changes have set that are no releases."""
    # A change and its undo set nothing; the value that has returned may be that of a release.
    ids = {entry.id for entry in later}
    lasting = (entry for entry in later if not (entry.undone_by or entry.undoes in ids))
    entries = (entry for entry in lasting if not is_release(control, entry))
    return operator_changes.in_effect(present, entries)


def secrets_of_today(
    control: Control, present: NetworkSpec, earlier: Iterable[ProcessorSpec]
) -> list[Field]:
    """Return the variables in `env` that replace the secrets which earlier processors had."""
    return [
        Field(("processor", processor), ("env", variable), to_builtins(value))
        for processor, variable, value in former_variables.successors(control, present, earlier)
    ]


def changes_after(control: Control, network: str, version: int) -> list[Entry]:
    """Return the changes of a network's recipe after a version, newest first.

    Raises:
        NotFound: there is no such version, or it has expired.
    """
    changed = control.store.journal.since_version(network, version)[1]
    return changed[:-1] if version else changed
