"""The one list of checks for `plan` and `apply`.

Each check adds warnings or refusals to a plan, and raises nothing. `apply` then raises the first
refusal, and `plan` prints them all beside the changes.
"""

from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from flowctl.errors import Denied, FlowError
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import PlugSpec
from flowctl.model.networks.naming import links_networks
from flowctl.services.control import Control
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.networks.recipes import Plan
lazy from flowctl.services.networks import (
    applying,
    canaries,
    canary_choice,
    capacity_notices,
    older_commits,
    recipes,
    withdrawn_code,
)


class Request(Struct, frozen=True, kw_only=True):
    """The options of a release."""

    canary: str | None = None
    """A share such as `10%`, or `0`; None for that of the recipe."""
    within: float = 0.0
    allow_older: bool = False
    was_overtaken: bool = False
    """Whether another commit has come between an earlier plan and its transaction."""


def review(control: Control, plans: Sequence[Plan], request: Request) -> list[Plan]:
    """Return plans that are applied together, with their canaries, warnings and refusals.

    Raises:
        InvalidInput: the share or the time of the canary is invalid.
    """
    of_order = {"allow_older": request.allow_older, "was_overtaken": request.was_overtaken}
    plans = [older_commits.review(control, planned, **of_order) for planned in plans]
    plans = canary_choice.with_canaries(control, plans, request.canary, request.within)

    is_requested = request.canary is not None
    plans = [withdrawn_code.review(control, one, is_requested=is_requested) for one in plans]
    plans = [_without_users(planned, plans) for planned in plans]
    plans = capacity_notices.review(control, plans)

    changing = {planned.changes.network for planned in plans if _changes_links_now(planned)}
    return [recipes.with_checks(control, planned, changing) for planned in plans]


def _without_users(planned: Plan, together: Sequence[Plan]) -> Plan:
    """Refuse a canary if one of the other plans uses its network as a processor."""
    used = {spec.network for other in together for spec in other.recipe.spec.processors}
    if planned.canary and planned.changes.network in used:
        return canaries.refused(planned, [canaries.USED.format(planned.changes.network)])
    return planned


def _changes_links_now(planned: Plan) -> bool:
    """Return whether other plans can rely on a plan; a canary keeps its removed plugs for now."""
    removed = (change.before for change in planned.changes.of("plug", "remove"))
    keeps_links = any(isinstance(plug, PlugSpec) and links_networks(plug) for plug in removed)
    return planned.has_effect and not (planned.canary and keeps_links)


def refuse(plans: Sequence[Plan]) -> None:
    """Raise the first refusal of any of these plans, so that none of them is applied."""
    for planned in plans:
        planned.refuse()


def as_warnings(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Return plans whose refusals are warnings."""
    account = control.store.accounts.cached
    # Such an account plans for another one.
    only_plans = control.settings.readonly or bool(account and Right.DEVELOP not in account.rights)

    def text_of(refusal: FlowError) -> str:
        return "; ".join(
            filter(None, (f"apply would be refused: {refusal.message}", refusal.remedy))
        )

    def reported(planned: Plan) -> Plan:
        for refusal in planned.refusals:
            if not isinstance(refusal, Denied):
                planned = planned.with_warning(text_of(refusal))
            elif not only_plans:
                planned = planned.with_notice(text_of(refusal))
        return replace(planned, refusals=())

    return [*map(reported, plans)]


def replanner(
    control: Control,
    parsed: Sequence[Recipe],
    plans: Sequence[Plan],
    request: Request,
) -> Callable[[Plan], Plan]:
    """Return the function that makes one of the plans of these recipes again, for `carry_out`."""
    by_network = {plan.changes.network: recipe for plan, recipe in zip(plans, parsed, strict=True)}

    def plan_again(outdated: Plan) -> Plan:
        network = outdated.changes.network
        live = next((one.commit for one in control.store.journal.checkouts(network, 1)), "")
        second = replace(request, was_overtaken=live != outdated.live_commit)

        (planned,) = review(control, applying.plan(control, [by_network[network]]), second)
        planned.refuse()
        return planned

    return plan_again
