"""Scaling leaves a network that can be edited."""

from pathlib import Path

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.networks.flow import DeploymentSpec
from flowctl.model.networks.limits import Scale
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes
from tests.support.stores import apply, processor, shop


@pytest.fixture
def control(control: Control) -> Control:
    scaled = processor("parse", "rows", scale=Scale(min=1, max=4))
    fixed = DeploymentSpec(name="store.h1", processor="store", agent="h1", concurrency=2)
    made = (scaled, processor("store", "save", concurrency=2))
    apply(control.store, shop(processors=made, deployments=(fixed,)))
    return control


@pytest.mark.parametrize(
    ("name", "amount", "expected"),
    [
        ("parse", "9", "concurrency 1 to 4"),
        ("parse", "0", "concurrency 1"),
        ("store", "1", "concurrency of 2 for"),
    ],
)
def test_concurrency_invalid_in_a_recipe_is_rejected(
    control: Control, name: str, amount: str, expected: str
) -> None:
    with pytest.raises(InvalidInput, match=expected):
        processors.scale(control, name, amount)


def test_within_its_bounds_a_processor_is_scaled(control: Control) -> None:
    assert processors.scale(control, "parse", "+3").spec.concurrency == 4
    assert processors.scale(control, "store", "5").spec.concurrency == 5
    assert recipe_reading.parse_recipe(recipes.export(control, "shop"), "", Path.cwd())
