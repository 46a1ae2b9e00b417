"""Keeps the older of two pipelines from replacing the release of the newer one unnoticed.

`review` compares the commit of a plan with the live one, `recipes.check_live_commit` checks in the
transaction that the live one is still the same, and `check_not_replaced` ends a wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from msgspec.structs import replace

from flowctl.errors import Conflict, Denied, Refused
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import KEEP_CODE, SAME_FILES
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.model.networks.flow import NetworkSpec, SourceKind
from flowctl.recipe.changes.diff import diff
from flowctl.services import change_log
from flowctl.services.control import Control
from flowctl.services.networks import operating_state, versions
from flowctl.services.networks.recipes import Plan, check_live_commit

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


def record_commit(control: Control, planned: Plan) -> None:
    """Record the commit of a plan without changes, so that no older commit follows it.

    Raises:
        Conflict: another commit was applied meanwhile.
    """
    checkout, network = planned.recipe.checkout, planned.changes.network
    if checkout is None or control.author is None:
        return
    journal = control.store.journal

    def work() -> None:
        check_live_commit(control, planned)
        live = journal.live_checkout(network)
        if not live or (live.commit, live.is_dirty) != (checkout.commit, checkout.is_dirty):
            entry = change_log.entry_of(control, SAME_FILES, "flowctl apply", network)
            result = f"commit {checkout.short_id} changes nothing"
            journal.add(replace(entry, result=result, checkout=checkout))

    with suppress(Denied):  # such an apply needs no right to write
        control.may_write(Right.DEVELOP, network)
        journal.run_locked(work)


def last_version(control: Control, network: str) -> int:
    """Return the number of the latest version of a network; 0 if it has none."""
    entries = control.store.journal.entries(network=network, versions=True, limit=1)
    return entries[0].version if entries else 0


def check_not_replaced(control: Control, planned: Plan, before: int) -> None:
    """Raise `Conflict` if a version has followed a plan that was applied after version `before`."""
    network = planned.changes.network
    own = before + int(planned.changes.new or not planned.changes.is_empty)
    for entry in control.store.journal.entries(network=network, versions=True):
        if entry.version > own and entry.action not in KEEP_CODE:
            commit = f" (commit {entry.checkout.short_id})" if entry.checkout else ""
            raise Conflict(
                f"{planned.subject} was changed during the wait: {entry.who} made version "
                f"{network}@{entry.version}{commit}",
                remedy=f"flowctl versions {network}",
            )
