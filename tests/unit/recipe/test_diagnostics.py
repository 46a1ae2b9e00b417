"""Complaints and their places."""

from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import Position


def test_path_without_a_location_uses_that_of_its_parent() -> None:
    notes = Notes()
    notes.mark("plugs[2]", Position(7, 3))
    notes.add("plugs[2].to", "wrong")
    notes.add("elsewhere", "wrong")
    assert [(p.line, p.column) for p in notes.problems] == [(7, 3), (0, 0)]


def test_problems_come_in_the_order_of_the_text_and_once() -> None:
    notes = Notes()
    for line in (3, 1, 3):
        notes.add("x", "wrong", position=Position(line, 1))
    assert [p.line for p in notes.in_order()] == [1, 3]


def test_nearest_name_is_suggested_or_else_all_names() -> None:
    notes = Notes()
    assert notes.hint("cpu", ["cpus", "scale"]) == 'did you mean "cpus"?'
    assert notes.hint("zzz", ["cpus", "scale"]) == "known: cpus, scale"
    assert notes.hint("zzz", [str(n) for n in range(99)]) == ""


def test_very_invalid_recipe_gets_no_suggestions_and_limited_errors() -> None:
    notes = Notes()
    for _ in range(1001):
        notes.add("x", "wrong", position=Position(1, 1))
    assert notes.near("cpu", ["cpus"]) == ""
    assert notes.in_order()[-1].message == "and 1 more problems"


def test_errors_below_a_path_count_for_that_path() -> None:
    notes = Notes()
    notes.add("a.scale.max", "wrong")
    assert notes.has("a.scale")
    assert not notes.has("a.sca")
