"""Edit the file of a processor whose code is in a folder."""

from pathlib import Path

from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import Source
from flowctl.recipe.load.tasks import text_of
from flowctl.services.control import Control
from flowctl.services.networks.recipe_files import FileChange
lazy from flowctl.services.networks import applying, recipe_reading, recipes


def read(source: Source) -> FileChange | None:
    """Return the file of a module without changes; None if it is not on this machine."""
    text_and_path = text_of(source, recipe_reading.source_text)
    if not text_and_path:
        return None
    text = text_and_path[0]
    return FileChange(Path(text_and_path[1]), text, text)


def write(control: Control, network: str, change: FileChange) -> str:
    """Only write a file, as `flowctl dev` applies it itself.

    Returns a summary, and raises the same errors as `save`.
    """
    control.may_write(Right.DEVELOP, network)
    change.write()
    return f"saved {change.file.name}"


def save(control: Control, network: str, change: FileChange) -> str:
    """Write a file, replace the executors of the network that loaded it, and return a summary.

    Raises:
        Conflict: the file was edited in the meantime.
        Denied: the user may not change code.
    """
    saved = write(control, network, change)
    if not any(stored.name == network for stored in control.store.flows.networks()):
        return saved
    spec = recipes.present(control, network)[0]
    # Planning the stored recipe finds the edited files. If it finds more, nothing is applied.
    (planned,) = applying.plan(control, [recipe_reading.Recipe(spec=spec, source="")])
    edited = tuple(step for step in planned.changes.changes if step.edited)
    if planned.replaces or not edited or edited != planned.changes.changes:
        return f"{saved}; workers load it when they start, if their host has this file"
    return "; ".join((saved, applying.apply(control, planned, "edit").summary, *planned.warnings))
