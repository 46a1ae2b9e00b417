"""Saved plans are input like any other."""

import pytest

from flowctl.errors import RecipeError
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes, saved_plans
from tests.support import stores


@pytest.mark.parametrize("name", ["", "a/b", "a\\u0000"])
def test_a_saved_plan_with_an_invalid_network_is_refused(control: Control, name: str) -> None:
    saved = saved_plans.save(
        control, [recipes.plan(control, recipe_reading.from_spec(stores.shop()))]
    )
    assert [plan.recipe.spec for plan in saved_plans.reload(control, saved)] == [stores.shop()]
    changed = saved.replace(b'"shop"', f'"{name}"'.encode())
    assert changed != saved
    with pytest.raises(RecipeError, match="1 problem") as caught:
        saved_plans.reload(control, changed, "plan.json")
    assert caught.value.problems[0].path == "network"
