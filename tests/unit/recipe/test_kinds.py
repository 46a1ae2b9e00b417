"""Kinds as JSON Schema."""

from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.kinds import (
    Anything,
    Forms,
    Key,
    ListOf,
    MapOf,
    RecordKind,
    Variants,
    describe,
)

PAIR = RecordKind(
    "a pair", (Key("left", scalars.BOOLEAN, "One.", True), Key("right", Anything(), "Two."))
)


def test_record_rejects_additional_keys() -> None:
    assert describe(PAIR) == {
        "title": "a pair",
        "type": "object",
        "properties": {
            "left": {"type": "boolean", "description": "One."},
            "right": {"description": "Two."},
        },
        "additionalProperties": False,
        "required": ["left"],
    }
    assert PAIR.find("left") is PAIR.keys[0]
    assert PAIR.find("up") is None


def test_forms_and_variants_are_alternatives() -> None:
    assert len(describe(Forms(scalars.TEXT, PAIR))["anyOf"]) == 2
    assert len(describe(Variants("which", (("left", PAIR),)))["oneOf"]) == 1


def test_lists_and_maps_describe_their_items() -> None:
    assert describe(ListOf(scalars.BOOLEAN))["items"]["type"] == "boolean"
    assert describe(MapOf(scalars.NAMED, Anything()))["propertyNames"]["pattern"]
