"""Plans show the changed lines, and diffs only what recipes contain."""

from typing import Any

from flowctl.output.render.networks.changes import changed_lines, diff_text, plan_text
from flowctl.recipe.changes.diff import Changes, diff
from flowctl.services.networks import recipe_reading

CODE = "def total(order):\n    return 100 / order\n"


def change(**keys: Any) -> Changes:
    before = {"source": {"code": CODE}, "sockets": {"total": "total"}}
    old, new = (
        recipe_reading.from_values(
            {"version": 1, "network": "shop", "processors": {"price": item}}, ""
        )
        for item in (before, before | keys)
    )
    return diff(old.spec, new.spec)


def test_a_plan_shows_the_changed_lines_of_code() -> None:
    text = plan_text(change(source={"code": CODE.replace("100", "200")}), {})
    assert text.splitlines()[2:-1] == [
        "      source.code:",
        "          1  def total(order):",
        "        - 2      return 100 / order",
        "        + 2      return 200 / order",
    ]


def test_a_plan_shows_long_and_new_values_completely() -> None:
    assert "description: (none) -> checks\n" in plan_text(change(description="checks"), {})
    assert f"+ 1  {'long ' * 20}end\n" in plan_text(change(description="long " * 20 + "end"), {})


def test_distant_changes_are_separated_and_contain_no_escape_sequences() -> None:
    old = [f"x = {number}" for number in range(12)]
    found = changed_lines("\n".join(old), "\n".join(["\x1b[2Jy", *old[1:-1]]))
    assert found == [
        "-  1  x = 0", "+  1  y", "   2  x = 1", "   3  x = 2", "  ...",
        "  10  x = 9", "  11  x = 10", "- 12  x = 11",
    ]  # fmt: skip


def test_a_diff_contains_only_keys_of_recipes() -> None:
    text = diff_text(change(sockets={"total": "total", "again": "total"}))
    assert [row for row in text.splitlines()[3:] if row[0] != " "] == ["+  again: total"]
    assert "null" not in text
