"""What a plan needs that agents and workers of 0.5.0 would ignore."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.model.networks.flow import OnFailure, PlugSpec, ProcessorSpec
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.changes.renames import moves
from flowctl.services.cluster import older_workers
from flowctl.services.control import Control
from flowctl.text.formatting import first_of


def check(control: Control, changes: Changes) -> None:
    """Raise `Refused` for changes that would give wrong results while such processes run."""
    if changes.names or moves(changes):
        older_workers.refuse(control, older_workers.OTHER_KEYS)
    for change in changes.of("plug"):
        if _needs_all(change.after) and not _needs_all(change.before):
            older_workers.refuse(control, f"ignore on_failure of {change.name}")


def _needs_all(plug: object) -> bool:
    return isinstance(plug, PlugSpec) and plug.on_failure in (OnFailure.WAIT, OnFailure.FAIL)


def warnings(control: Control, planned: Sequence[Changes]) -> tuple[str, ...]:
    """Return a warning if such agents may build or watch changed code as their release did."""
    names = [
        change.name
        for changes in planned
        for change in changes.of("processor")
        if isinstance(change.after, ProcessorSpec)
        and (change.after.source.dependencies or change.after.source.watch)
    ]
    if not (names and older_workers.exist(control)):
        return ()
    warning = (
        f"agents or workers of 0.5.0 run: for {first_of(names)}, they use neither the project's own"
        " installer and indexes nor `watch`; complete the upgrade, see docs/guides/upgrading.md"
    )
    return (warning,)
