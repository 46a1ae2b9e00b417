"""Trees: rails for the shell, folds for the screen."""

from flowctl.features.monitoring.text import trees
from flowctl.features.monitoring.text.trees import (
    FIRST_LEVELS,
    SMALL,
    CollapsedRows,
    forest,
    table,
    visible,
)
from flowctl.model.summaries import TreeItem
from flowctl.output.render.basics.filters import parse
from flowctl.output.render.basics.listing import SortOrder


def processor(name: str, *below: TreeItem, **document: object) -> TreeItem:
    return TreeItem(
        "processor", name, "shop", document={"status": "running", **document}, children=below
    )


def socket(name: str, depth: int | None = 0) -> TreeItem:
    return TreeItem("socket", name, "shop", document={"depth": depth})


PARSE = processor("parse", socket("parse.rows", 7), socket("parse.tick"), concurrency=1)
STORE = processor(
    "store", socket("store.save", None), status="error", error="no disk", concurrency=4
)
SHOP = TreeItem("network", "shop", document={"status": "error"}, children=(PARSE, STORE))
NAMES = ["shop", "parse", "parse.rows", "parse.tick", "store", "store.save"]


def names(
    folds: CollapsedRows, expected: str = "", order: SortOrder = trees.AS_IT_IS, **more: bool
) -> list[str]:
    return [row.name for row in visible(forest([SHOP]), folds, parse(expected), order, **more)]


def test_tree_lines_show_nesting() -> None:
    shown = table([SHOP])
    assert [row[0] for row in shown.rows] == [
        "shop",
        "├─ parse",
        "│  ├─ parse.rows",
        "│  └─ parse.tick",
        "└─ store",
        "   └─ store.save",
    ]
    assert shown.names[:3] == ("network/shop", "processor/shop/parse", "socket/shop/parse.rows")
    assert [item["level"] for item in shown.items] == [1, 2, 3, 3, 2, 3]


def test_levels_limit_the_depth_of_the_cli_tree() -> None:
    assert [row[0] for row in table([SHOP], levels=2).rows] == ["shop", "├─ parse", "└─ store"]


def test_unknown_is_a_question_mark_and_absent_is_a_dash() -> None:
    at = [column.key for column in trees.COLUMNS].index("depth")
    assert [row[at] for row in table([SHOP]).rows] == ["-", "-", "7", "0", "-", "?"]


def test_a_small_tree_is_open_and_a_large_one_is_not() -> None:
    large = [
        processor(f"p{n}", TreeItem("socket", f"p{n}.x", children=(socket("y"),)))
        for n in range(30)
    ]
    assert len(forest(large).board.rows) > SMALL
    assert forest(large).levels == FIRST_LEVELS
    assert forest([SHOP]).levels == forest([SHOP]).deepest == 3


def test_rows_fold_by_levels_and_one_by_one() -> None:
    assert names(CollapsedRows(3)) == NAMES
    assert names(CollapsedRows(1)) == ["shop"]
    assert names(CollapsedRows(2, {"network shop/processor parse/": True})) == NAMES[:5]
    assert names(CollapsedRows(3, {"network shop/processor parse/": False})) == [
        "shop",
        "parse",
        "store",
        "store.save",
    ]


def test_filter_keeps_ancestors_of_a_match_even_if_folded() -> None:
    assert names(CollapsedRows(1), "tick") == ["shop", "parse", "parse.tick"]
    assert names(CollapsedRows(1), "depth>5") == ["shop", "parse", "parse.rows"]
    assert names(CollapsedRows(1), "kind=processor") == ["shop", "parse", "store"]


def test_fault_filter_keeps_ancestors() -> None:
    assert names(CollapsedRows(1), faults=True) == ["shop", "store"]


def test_sorting_is_among_siblings() -> None:
    assert names(CollapsedRows(3), order=SortOrder("concurrency", reverse=True)) == [
        "shop",
        "store",
        "store.save",
        "parse",
        "parse.rows",
        "parse.tick",
    ]


def test_marker_shows_the_fold_state() -> None:
    rows = visible(forest([SHOP]), CollapsedRows(2))
    assert [row.cells[0] for row in rows] == ["▾ shop", "  ▸ parse", "  ▸ store"]
