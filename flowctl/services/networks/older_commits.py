"""Decides whether a commit that is older than the live one is a rollback or a late pipeline."""

from collections.abc import Sequence

from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
lazy from flowctl.services.networks import known_files, stable_versions

_REMEDY = "apply the newer commit; to deploy this one on purpose, add --allow-older"


def review(
    control: Control, planned: Plan, *, allow_older: bool = False, was_overtaken: bool = False
) -> Plan:
    """Return a plan with a warning if its commit is older than the live one, or lacks that.

    The plan gets a refusal if such a commit is not on another branch, and was never stable. That is
    a late or repeated pipeline; a commit that was stable before is a rollback. But no job that
    `was_overtaken`, after its first plan, has meant to roll back the commit that overtook it.
    """
    checkout = planned.recipe.checkout
    applied = control.store.journal.checkouts(planned.changes.network) if checkout else []
    planned = replace(planned, live_commit=applied[0].commit if applied else "")
    if not (checkout and applied) or allow_older or planned.changes.new:
        return planned

    live = applied[0]
    of_live = f"commit {live.short_id}, which {planned.subject} runs"
    if checkout.is_older_than(live):
        text = f"commit {checkout.short_id} is older than {of_live}"
        spec = planned.recipe.spec
        if not was_overtaken and (
            checkout.diverges_from(live) or _is_rollback(control, checkout, spec)
        ):
            return planned.with_warning(text)
        return planned.with_refusal(Refused(text, remedy=_REMEDY))

    if checkout.commit != live.commit and checkout.diverges_from(live):
        text = f"commit {checkout.short_id} does not contain {of_live}; its changes would be lost"
        return planned.with_notice(text)
    if later := _reverted_descendant(checkout, applied):
        return planned.with_warning(
            f"commit {checkout.short_id} is older than commit {later.short_id}, "
            f"which {planned.subject} has run before"
        )
    return planned


def _reverted_descendant(checkout: Checkout, applied: Sequence[Checkout]) -> Checkout | None:
    """Return a later commit that has overtaken this one, and was then rolled back or withdrawn."""
    if any(other.commit == checkout.commit for other in applied):
        return None
    return next((other for other in applied if checkout.short_id in other.ancestors), None)


def _is_rollback(control: Control, checkout: Checkout, spec: NetworkSpec) -> bool:
    """Return whether a commit was stable, or has the files of a stable version of unknown commit.

    With a known commit, equal files are no proof: the late job of a revert has them too.
    """
    stable = (entry.checkout for entry in stable_versions.releases(control, spec.name))
    if any(other and other.commit == checkout.commit for other in stable):
        return True

    is_in_place = any(processor.source.is_in_place for processor in spec.processors)
    names = [processor.name for processor in spec.processors]
    return any(
        entry.checkout is None or (entry.checkout.is_dirty and not is_in_place)
        for entry in known_files.stable_entries(control, spec, names)
        if entry.action == "apply"
    )
