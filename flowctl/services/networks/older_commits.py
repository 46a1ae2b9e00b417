"""Decides whether a commit that is older than the live one is a rollback or a late pipeline."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.model.networks.flow import NetworkSpec, SourceKind
from flowctl.recipe.changes.diff import diff
from flowctl.services.control import Control
from flowctl.services.networks import operating_state, versions
from flowctl.services.networks.recipes import Plan

_IN_PLACE = (SourceKind.PATH, SourceKind.COMMAND)


def review(
    control: Control, plans: Sequence[Plan], *, may_refuse: bool, allow_older: bool = False
) -> list[Plan]:
    """Return plans with a warning if their commit is older than the live one.

    Raises:
        Refused: with `may_refuse`, such a commit is not on another branch, and was never applied.
            That is a late pipeline; a commit or files that were applied before are a rollback.
    """
    reviewed = []
    for planned in plans:
        checkout = planned.recipe.checkout
        applied = control.store.journal.checkouts(planned.changes.network) if checkout else []
        warnings = planned.warnings
        is_compared = applied and not (allow_older or planned.changes.new)
        if checkout and is_compared and checkout.is_older_than(applied[0]):
            text = (
                f"commit {checkout.short_id} is older than commit {applied[0].short_id}, "
                f"which {planned.subject} runs"
            )
            is_rollback = any(earlier.commit == checkout.commit for earlier in applied)
            may_be_late = not (is_rollback or checkout.diverges_from(applied[0]))
            if may_refuse and may_be_late and not _was_stable(control, planned.recipe.spec):
                remedy = "apply the newer commit; to deploy this one on purpose, add --allow-older"
                raise Refused(f"{text}: nothing was changed", remedy=remedy)
            warnings += (text,)
        live_commit = applied[0].commit if applied else ""
        reviewed.append(replace(planned, warnings=warnings, live_commit=live_commit))
    return reviewed


def _was_stable(control: Control, spec: NetworkSpec) -> bool:
    """Return whether the same code and settings were applied before, and not only as a canary."""
    rollouts = control.store.rollouts.latest(spec.name)
    canaries = {one.version for one in rollouts if one.state is not RolloutState.PROMOTED}
    # No version records the code in a folder of the hosts, so there a known commit decides.
    is_in_place = any(one.source.kind in _IN_PLACE for one in spec.processors)

    planned = _comparable(spec, spec)
    return any(
        diff(_comparable(former, spec), planned).is_empty
        for entry, former in versions.specs(control, spec.name)
        if entry.action == "apply" and entry.version not in canaries
        if not (is_in_place and entry.checkout)
    )


def _comparable(spec: NetworkSpec, planned: NetworkSpec) -> NetworkSpec:
    """Return a network without what differs between two applies of one commit, such as folders."""
    processors = tuple(
        replace(processor, source=replace(processor.source, project=""), env_file=())
        for processor in operating_state.comparable(spec, planned).processors
    )
    return replace(spec, processors=processors, pages=())
