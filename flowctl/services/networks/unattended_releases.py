"""Plans, checks and applies recipes in one go, for a program that cannot confirm a plan."""

from collections.abc import Callable, Iterable, Sequence

from flowctl.base.clock import within
from flowctl.services.control import Control
from flowctl.services.networks.checkouts import with_checkout
from flowctl.services.networks.recipe_reading import Recipe
lazy from flowctl.services.networks import applying, release_checks


def release(
    control: Control,
    recipes: Sequence[Recipe],
    request: release_checks.Request,
    on_warnings: Callable[[Iterable[str]], None],
    on_applied: Callable[[applying.Applied], None],
    *,
    wait: bool,
    timeout: float,
) -> bool:
    """Apply recipes unless a check refuses them; return whether anything changed."""
    with within(timeout or None):
        committed = [with_checkout(recipe) for recipe in recipes]
        plans = release_checks.review(control, applying.plan(control, committed), request)
        release_checks.refuse(plans)
        for planned in plans:
            on_warnings(planned.warnings)

        return applying.carry_out(
            control,
            plans,
            wait=wait,
            timeout=timeout,
            plan_again=applying.replanner(control, committed, plans, request),
            on_applied=on_applied,
        )
