"""Columns by key and by path, in any order; sorting loses nothing."""

from datetime import UTC, datetime
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowctl.errors import InvalidInput
from flowctl.output.render.basics.columns import Pick, by_value, only, pick_columns, sort_table
from flowctl.output.render.basics.context_lines import ContextFilter
from flowctl.output.render.basics.table import Field, build

NOW = datetime(2026, 11, 5, tzinfo=UTC)
FIELDS = (
    Field("name", lambda thing: thing["name"]),
    Field("cpus", lambda thing: thing["cpus"], right=True),
    Field("labels", lambda thing: thing["labels"], wide=True),
)
THINGS = [
    {"name": "a", "cpus": 2, "labels": {"zone": "east", "rack": {"row": 4}}},
    {"name": "b", "cpus": None, "labels": {}},
    {"name": "c", "cpus": 8, "labels": {"zone": "west"}},
]
TABLE = build("things", FIELDS, THINGS, NOW, name=lambda thing: thing["name"])


def test_columns_follow_the_requested_order_with_paths_into_documents() -> None:
    table = pick_columns(
        TABLE, [Pick("labels.zone"), Pick("name", title="WHO"), Pick("labels.rack.row")]
    )
    assert [column.title for column in table.columns] == ["ZONE", "WHO", "ROW"]
    assert table.rows[0] == ("east", "a", "4")
    assert table.rows[1] == ("-", "b", "-")
    assert table.items == TABLE.items


def test_documents_contain_only_selected_columns() -> None:
    picks = [Pick("name"), Pick("labels.zone")]
    assert only(pick_columns(TABLE, picks), picks).items[2] == {"name": "c", "labels.zone": "west"}


def test_unknown_column_is_reported_with_a_suggestion() -> None:
    with pytest.raises(InvalidInput, match=r'things have no column "cpu" .did you mean "cpus"'):
        pick_columns(TABLE, [Pick("cpu")])
    with pytest.raises(InvalidInput, match="no column"):
        sort_table(TABLE, "-status")


def test_sorting_keeps_names_rows_and_documents_together() -> None:
    table = sort_table(TABLE, "-cpus")
    assert table.names == ("c", "a", "b")
    assert [item["name"] for item in table.items] == ["c", "a", "b"]
    assert [row[0] for row in table.rows] == ["c", "a", "b"]
    assert sort_table(TABLE, "labels.zone").names == ("a", "c", "b")


VALUES = st.one_of(
    st.none(), st.booleans(), st.integers(-5, 5), st.floats(-5, 5), st.text(max_size=3)
)


@pytest.mark.slow
@given(st.lists(VALUES), st.booleans())
def test_sorting_is_a_permutation_with_missing_values_last(
    values: list[object], reverse: bool
) -> None:
    places = by_value(values, reverse=reverse)
    assert sorted(places) == list(range(len(values)))
    found = [values[place] is None for place in places]
    assert found == sorted(found)


@given(st.text("xo", max_size=40), st.integers(0, 4), st.lists(st.integers(0, 7), max_size=20))
def test_match_context_is_independent_of_line_batching(
    text: str, lines: int, sizes: list[int]
) -> None:
    numbered = list(enumerate(text))
    hits = [at for at, letter in numbered if letter == "x"]
    expected = [at for at, _ in numbered if any(abs(at - hit) <= lines for hit in hits)]
    around = ContextFilter[tuple[int, str]](lambda item: item[1] == "x", lines)
    got: list[tuple[int, str] | None] = []
    rest = numbered
    for size in sizes:
        got += around.take(rest[:size])
        rest = rest[size:]
    got += around.take(rest)
    assert [item[0] for item in got if item is not None] == expected
    gaps = sum(after - before > 1 for before, after in pairwise(expected))
    assert got.count(None) == (gaps if lines else 0)
