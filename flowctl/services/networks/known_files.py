"""Finds the earlier versions of a network that had the code, or all files, of a recipe."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.model.cluster.journal import Entry
from flowctl.model.cluster.rollouts import Rollout, with_code_of
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import Changes, diff
from flowctl.services.control import Control
lazy from flowctl.services.networks import operating_state, stable_versions, versions


class Match(NamedTuple):
    """A version in which some processors had the code of a recipe."""

    entry: Entry
    canary: Rollout | None
    """The rollout in which it ran; None if it was stable."""
    same_code: set[str]
    """The names of these processors."""
    changes: Changes
    """From it to the recipe; empty if both have the same files."""


def with_same_code(control: Control, spec: NetworkSpec, names: Collection[str]) -> Iterator[Match]:
    """Yield the versions in which one of these processors had the same code, newest first."""
    canaries = stable_versions.canaries(control, spec.name)
    chosen = replace(spec, processors=tuple(one for one in spec.processors if one.name in names))
    # The rollouts of a deleted network are gone, so none of its versions counts as stable.
    created_at = control.store.flows.network(spec.name).created_at

    for entry, former in versions.with_sources_of(control, chosen):
        if entry.at < created_at:
            return
        if same := same_code(former, spec):
            yield Match(entry, canaries.get(entry.id), same, changes_between(former, spec))


def stable_entries(control: Control, spec: NetworkSpec, names: Collection[str]) -> Iterator[Entry]:
    """Yield the stable versions with the same code and settings, newest first.

    They are sought by the processors in `names`; those whose code has changed are quickest.
    """
    matches = with_same_code(control, spec, names)
    return (match.entry for match in matches if match.changes.is_empty and not match.canary)


def same_code(former: NetworkSpec, spec: NetworkSpec) -> set[str]:
    """Return the processors that have the same code and environment in two networks."""
    planned = {processor.name: processor for processor in _comparable(spec, spec).processors}
    common = (old for old in _comparable(former, spec).processors if old.name in planned)
    return {old.name for old in common if with_code_of(old, planned[old.name]) == old}


def changes_between(former: NetworkSpec, spec: NetworkSpec) -> Changes:
    """Return the changes of the files from a version to a recipe."""
    return diff(_comparable(former, spec), _comparable(spec, spec))


def _comparable(spec: NetworkSpec, planned: NetworkSpec) -> NetworkSpec:
    """Return a network without what differs between two applies of one commit, such as folders."""
    processors = tuple(
        replace(
            processor,
            source=replace(processor.source, project=""),
            env_file=tuple(replace(file, path="") for file in processor.env_file),
        )
        for processor in operating_state.comparable(spec, planned).processors
    )
    return replace(spec, processors=processors, pages=())
