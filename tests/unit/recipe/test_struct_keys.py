"""A field that a struct declares has a recipe key, in every direction."""

from enum import StrEnum
from typing import Annotated, Any

import pytest
from msgspec import Struct

from flowctl.model.declarations import RecipeKey
from flowctl.model.networks.limits import Rate, Retry
from flowctl.recipe.load.parse import compose
from flowctl.recipe.load.read import read
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import Node
from flowctl.recipe.syntax.kinds import RecordKind, describe
from flowctl.recipe.syntax.struct_keys import construct, keys, to_recipe_keys


class Colour(StrEnum):
    RED = "red"
    BLUE = "blue"


class Lamp(Struct, frozen=True, kw_only=True):
    """One field for each type that a declaration may have."""

    place: str
    name: Annotated[str, RecipeKey("Name of the lamp.", "named", name="called")]
    watts: Annotated[int, RecipeKey("Power.", least=1, most=100)] = 5
    delay: Annotated[float, RecipeKey("Time until it is on.")] = 90.0
    limit: Annotated[float, RecipeKey("Time limit.", default="no limit")] = 0.0
    colour: Annotated[Colour, RecipeKey("Colour.")] = Colour.RED
    dimmed: Annotated[bool, RecipeKey("Dim it.")] = False
    linked: Annotated[bool, RecipeKey("Switch all.", "all_plugs", name="switch")] = False
    data: Annotated[str, RecipeKey("Anything.", "json")] = "null"
    tags: Annotated[tuple[str, ...], RecipeKey("Tags.", "text")] = ()
    env: Annotated[dict[str, str], RecipeKey("Variables.", "variable")] = {}
    routes: Annotated[dict[str, str], RecipeKey("Functions.", "named task")] = {}
    retry: Annotated[Retry, RecipeKey("Retries.", default="0")] = Retry()
    rate: Annotated[Rate | None, RecipeKey("Rate limit.")] = None


RECORD = RecordKind("a lamp", keys(Lamp))
FULL = """\
called: desk
watts: 7
delay: 1m
limit: 2s
colour: blue
dimmed: true
switch: all
data: {a: [1]}
tags: [x, y]
env: {A: b}
routes: {big: is_big}
retry: {max: 2, on: [OSError]}
rate: 5/s
"""
LAMP = Lamp(
    place="here",
    name="desk",
    watts=7,
    delay=60.0,
    limit=2.0,
    colour=Colour.BLUE,
    dimmed=True,
    linked=True,
    data='{"a":[1]}',
    tags=("x", "y"),
    env={"A": "b"},
    routes={"big": "is_big"},
    retry=Retry(max=2, on=("OSError",)),
    rate=Rate(calls=5.0),
)


def values_of(text: str, notes: Notes) -> Any:
    node: Node | None = compose(text, notes)
    assert node
    return read(RECORD, node, "", notes)


def test_every_declared_field_is_read() -> None:
    assert construct(Lamp, values_of(FULL, Notes()), place="here") == LAMP


def test_omitted_field_keeps_its_default() -> None:
    found = construct(Lamp, values_of("called: desk", Notes()), place="here")
    assert found == Lamp(place="here", name="desk")
    assert to_recipe_keys(found) == {"called": "desk"}


def test_values_are_written_as_recipes_have_them() -> None:
    assert to_recipe_keys(LAMP, watts=7) == {
        "called": "desk", "delay": "1m", "limit": "2s", "colour": "blue", "dimmed": True, "switch": "all",
        "data": {"a": [1]}, "tags": ("x", "y"), "env": {"A": "b"}, "routes": {"big": "is_big"}, "retry": LAMP.retry, "rate": LAMP.rate,
    }  # fmt: skip


@pytest.mark.parametrize(
    ("text", "field"),
    [
        ("retry: {max: 1001}", "retry"),
        ("rate: {per: 2s}", "rate"),
        ("watts: 101", "watts"),
        ("switch: some", "linked"),
        ("routes: {big: 1x}", "routes"),
    ],
)
def test_an_invalid_value_is_reported_and_left_out(text: str, field: str) -> None:
    notes = Notes()
    found = construct(Lamp, values_of(f"called: x\n{text}", notes), place="")
    assert len(notes.problems) == 1
    assert getattr(found, field) == getattr(Lamp(place="", name="x"), field)


def test_the_schema_has_help_bounds_and_defaults() -> None:
    schema = describe(RECORD)
    found = schema["properties"]
    assert schema["required"] == ["called"]
    assert {name: item["description"] for name, item in found.items()} == {
        "called": "Name of the lamp.", "watts": "Power. Default: 5.", "delay": "Time until it is on. Default: 1m30s.",
        "limit": "Time limit. Default: no limit.", "colour": "Colour. Default: red.",
        "dimmed": "Dim it. Default: false.", "switch": "Switch all.", "routes": "Functions.", "data": "Anything. Default: null.", "tags": "Tags.",
        "env": "Variables.", "retry": "Retries. Default: 0.", "rate": "Rate limit.",
    }  # fmt: skip
    assert (found["watts"]["minimum"], found["watts"]["maximum"]) == (1, 100)
