"""Keeps the code of a withdrawn canary from getting live runs again, unless a user requests that.

A job that runs twice is no such request, but `--canary` is, and so is a commit that brings the
files back after another release.
"""

from collections.abc import Iterator, Set

from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.model.cluster.journal import SAME_FILES
from flowctl.model.cluster.rollouts import Rollout
from flowctl.planning.rollout_reports import BY_HAND, sentence
from flowctl.services.control import Control
from flowctl.services.networks.known_files import Match
from flowctl.services.networks.plans import Plan
lazy from flowctl.recipe.changes import canary_changes
lazy from flowctl.services.networks import known_files

_REMEDY = "repair the code; or try it again with --canary 10%, or give it all runs with --canary 0"
_REQUESTS = ("apply", "restore", SAME_FILES)


def review(control: Control, planned: Plan, *, is_requested: bool) -> Plan:
    """Return a plan with a refusal, or else a warning, if it releases withdrawn code again.

    Call it after the canary is set.
    """
    withdrawn = list(_withdrawn_with_code(control, planned))
    for match, rollout in withdrawn:
        if not (is_requested or _may_differ(control, planned, match, rollout)):
            return planned.with_refusal(Refused(_text(rollout), remedy=_REMEDY))
    return planned.with_warning(_text(withdrawn[0][1])) if withdrawn else planned


def _text(rollout: Rollout) -> str:
    return f"this is the code of a withdrawn release: {sentence(rollout)}"


def _withdrawn_with_code(control: Control, planned: Plan) -> Iterator[tuple[Match, Rollout]]:
    """Yield the canaries that had the new code of a plan, since that code last had live runs."""
    spec = planned.recipe.spec
    unproven = {change.name for change in canary_changes.new_code(planned.changes)}
    if not (unproven and control.store.rollouts.latest(spec.name, 1)):
        return

    with_live_code = set[str]()
    for match in known_files.with_same_code(control, spec, {*unproven}):
        rollout = match.canary
        # A running canary of other files has proved nothing, and this plan replaces it.
        if rollout and rollout.is_active and not _has_same_files(match, unproven):
            continue

        # A version with the same code has not tried the tasks that this plan adds to it.
        with_new_tasks = {change.owner for change in match.changes.of("socket", "add")}

        if rollout is None or rollout.is_active:
            with_live_code |= match.same_code
            unproven -= match.same_code - with_new_tasks
        elif rollout.version == match.entry.version:
            deciding = rollout.previous.keys() - rollout.followers
            # Once the code has had live runs, only a canary with the added tasks counts against it.
            repeated = unproven - (with_live_code & with_new_tasks)
            if deciding <= match.same_code and deciding & repeated:
                yield match, rollout
        if not unproven:
            return


def _has_same_files(match: Match, processors: Set[str]) -> bool:
    """Return whether a version has the code of these processors, and no other risky settings."""
    return processors <= match.same_code and not any(canary_changes.risky(match.changes))


def _may_differ(control: Control, planned: Plan, match: Match, rollout: Rollout) -> bool:
    """Return whether this release is more than a repetition of the withdrawn one."""
    is_verdict = not (rollout.is_replaced or rollout.reason.startswith(BY_HAND))
    # A canary that could not start had no runs, and may have lacked only a secret.
    if is_verdict and rollout.serving_at is None:
        return True
    # Other settings of its processors, such as a longer timeout, may be the repair.
    own = tuple(change for change in match.changes.changes if change.owner in rollout.previous)
    if any(canary_changes.risky(replace(match.changes, changes=own))):
        return True
    if is_verdict and not planned.canary:
        return False

    is_other = planned.has_code_in_place or any(canary_changes.risky(match.changes))
    has_other_share = any("canary" in change.fields for change in own)
    return is_other or has_other_share or _has_returned(control, planned, match, rollout)


def _has_returned(control: Control, planned: Plan, match: Match, rollout: Rollout) -> bool:
    """Return whether other files were applied since, and this is not a commit of the canary."""
    checkout = planned.recipe.checkout
    since = [
        entry
        for entry in control.store.journal.releases(rollout.network)
        if entry.id >= match.entry.id
    ]
    if checkout and any(
        entry.checkout and entry.checkout.commit == checkout.commit for entry in since
    ):
        return False

    assert rollout.ended_at is not None
    later = (entry for entry in since if entry.at > rollout.ended_at)
    return rollout.is_replaced or any(entry.action in _REQUESTS for entry in later)
