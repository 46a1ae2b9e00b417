"""Reading by tables goes on after every mistake."""

from typing import Any

from flowctl.recipe.load.parse import compose
from flowctl.recipe.load.read import read
from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.kinds import (
    Anything,
    Forms,
    Key,
    Kind,
    ListOf,
    MapOf,
    RecordKind,
    Variants,
)

PAIR = RecordKind(
    "a pair", (Key("left", scalars.whole(0), "One.", True), Key("right", scalars.TEXT, "Two."))
)


def outcome(kind: Kind, text: str) -> tuple[Any, list[str]]:
    notes = Notes()
    found = read(RecordKind("", (Key("k", kind, "It."),)), compose(f"k: {text}", notes), "", notes)
    return found.get("k"), [f"{p.path}: {p.message}" for p in notes.problems]


def test_record_contains_the_given_keys() -> None:
    assert outcome(PAIR, "{left: 1}") == ({"left": 1}, [])


def test_record_reports_missing_unknown_and_invalid_keys() -> None:
    assert outcome(PAIR, "{rihgt: 1, right: [2]}") == (
        {},
        [
            'k.rihgt: unknown key "rihgt"',
            "k.right: expected a text, found a list",
            'k: "left" is missing',
        ],
    )


def test_record_lists_its_keys_for_a_value_that_is_not_a_mapping() -> None:
    notes = Notes()
    read(MapOf(scalars.NAMED, PAIR), compose("k: 1", notes), "", notes)
    assert [problem.remedy for problem in notes.problems] == ["known keys: left, right"]


def test_list_keeps_the_positions_of_invalid_items() -> None:
    assert outcome(ListOf(scalars.whole(0)), "[1, x, 3]") == (
        (1, None, 3),
        ['k[1]: expected a whole number, 0 or more, found "x"'],
    )


def test_a_map_knows_names_whose_values_are_wrong() -> None:
    found, reported = outcome(MapOf(scalars.NAMED, PAIR), "{a: 1, b: {left: 2}}")
    assert found == {"a": {}, "b": {"left": 2}}
    assert reported == ['k.a: expected a mapping, found "1"']


def test_a_variant_is_chosen_by_its_key() -> None:
    other = RecordKind("other", (Key("up", scalars.TEXT, "Up.", True),))
    kind = Variants("which way", (("up", other), ("left", PAIR)))
    assert outcome(kind, "{left: 1}") == ({"left": 1}, [])
    assert outcome(kind, "{up: a, left: 1}")[1] == ['k.left: unknown key "left"']
    assert outcome(kind, "{}")[1] == ["k: cannot determine which way"]
    assert outcome(kind, "x")[1] == ['k: expected a mapping with one of up, left; found "x"']


def test_a_short_form_is_a_word_and_a_long_form_is_not() -> None:
    kind = Forms(scalars.RETRY, PAIR)
    assert outcome(kind, "3") == ({"max": 3}, [])
    assert outcome(kind, "{left: 3}") == ({"left": 3}, [])


def test_anything_is_kept_as_json() -> None:
    assert outcome(Anything(), "{a: [1, ~, 'x', 1.5, true], b: ü}")[0] == (
        '{"a":[1,null,"x",1.5,true],"b":"ü"}'
    )
    assert outcome(Anything(), "~")[0] == "null"


def test_null_is_treated_as_omitted() -> None:
    assert outcome(scalars.TEXT, "") == (None, [])
    assert outcome(ListOf(scalars.TEXT), "") == (None, [])
