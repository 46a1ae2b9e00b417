"""Keeps the code of a withdrawn canary from being released again unnoticed.

That could happen in a pipeline that runs twice.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from flowctl.errors import Denied, NotFound, Refused
from flowctl.model.cluster.rollouts import Rollout, RolloutState, with_code_of
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.planning.rollout_reports import BY_HAND, sentence
from flowctl.recipe.changes import canary_changes
from flowctl.services.control import Control
from flowctl.services.networks import versions
from flowctl.services.networks.recipes import Plan

_REMEDY = "repair the code; or try it again with --canary 10%, or give it all runs with --canary 0"


def review(control: Control, plans: Sequence[Plan], *, may_refuse: bool) -> list[Plan]:
    """Return plans with a warning if they release withdrawn code again.

    Call it after their canaries are set.

    Raises:
        Refused: with `may_refuse`, code whose calls were worse would get all runs, under the same
            settings.
    """
    reviewed = []
    for planned in plans:
        warnings = planned.warnings
        if rollout := _find_withdrawal(control, planned):
            text = f"this is the code of a withdrawn release: {sentence(rollout)}"
            if may_refuse and _repeats_failure(planned, rollout):
                raise Refused(text, remedy=_REMEDY)
            warnings += (text,)
        reviewed.append(replace(planned, warnings=warnings))
    return reviewed


def _find_withdrawal(control: Control, planned: Plan) -> Rollout | None:
    """Return the last rollout of the planned code, if it was withdrawn for the present code."""
    changes = canary_changes.new_code(planned.changes)
    before = {
        change.name: change.before for change in changes if isinstance(change.before, ProcessorSpec)
    }
    after = {
        change.name: change.after for change in changes if isinstance(change.after, ProcessorSpec)
    }
    if not changes:
        return None
    for rollout in control.store.rollouts.latest(planned.changes.network):
        if rollout.previous.keys() <= after.keys() and _had_code(control, rollout, 0, after):
            is_withdrawn = rollout.state is RolloutState.WITHDRAWN
            return rollout if is_withdrawn and _had_code(control, rollout, -1, before) else None
    return None


def _had_code(
    control: Control, rollout: Rollout, offset: int, specs: Mapping[str, ProcessorSpec]
) -> bool:
    """Return whether the processors of a rollout had this code in its version.

    `offset` is added to the number of that version.
    """
    address = versions.VersionAddress(rollout.network, number=rollout.version + offset)
    try:
        network = versions.spec(control, address)
    except (NotFound, Denied):
        return False
    if not network:
        return False
    former = [processor for processor in network.processors if processor.name in rollout.previous]
    return bool(former) and all(
        with_code_of(processor, specs[processor.name]) == processor for processor in former
    )


def _repeats_failure(planned: Plan, rollout: Rollout) -> bool:
    """Return whether the scheduler found the calls worse, and nothing limits or may repair that."""
    # A canary that could not start may have lacked a secret, and people also abort to change their
    # plan.
    if rollout.serving_at is None or rollout.reason.startswith(BY_HAND):
        return False
    names = rollout.previous.keys()
    if planned.canary and names <= set(planned.canary.processors):
        return False
    of_canary = tuple(change for change in planned.changes.changes if change.owner in names)
    return not any(canary_changes.immediate(replace(planned.changes, changes=of_canary), names))
