"""Listings: identity, order, room, and where the cursor goes."""

from flowctl.output.render.basics.filters import parse
from flowctl.output.render.basics.lines import Line, Span, changes, line
from flowctl.output.render.basics.listing import (
    Board,
    Row,
    SortOrder,
    arrange,
    board,
    cut,
    fit,
    follow,
    next_order,
    widths,
)
from flowctl.output.render.basics.table import Column, Table
from flowctl.output.render.basics.tones import Tone, tone_in

COLUMNS = (
    Column("NAME", key="name"), Column("NETWORK", key="network"), Column("CPUS", right=True, key="cpus"),
    Column("WIDE", wide=True, key="more"), Column("ERROR", key="error"),
)  # fmt: skip


def make_board(*rows: tuple[str, str, int | None, str]) -> Board:
    items = tuple(
        {"name": name, "network": network, "cpus": slots, "more": "x", "error": error}
        for name, network, slots, error in rows
    )
    texts = tuple((n, w, str(c), "x", e or "-") for n, w, c, e in rows)
    return board(Table("processors", COLUMNS, texts, items, tuple(row[0] for row in rows)))


def test_rows_with_the_same_name_are_distinct() -> None:
    found = make_board(("parse", "a", 1, ""), ("parse", "b", 1, ""), ("parse", "b", 1, ""))
    assert [row.key for row in found.rows] == ["a/parse", "b/parse", "b/parse#2"]


def test_recorded_text_cannot_move_the_cursor() -> None:
    found = make_board(("par\x1b[2Jse", "a", 1, "line\nline"))
    assert found.rows[0].cells[0] == "parse"
    assert found.rows[0].cells[4] == "line·line"


def test_rows_sort_by_value_with_missing_values_last() -> None:
    whole = make_board(
        ("a", "x", 9, ""), ("b", "x", 10, ""), ("c", "x", None, ""), ("d", "x", 1, "")
    )
    assert [row.name for row in arrange(whole, order=SortOrder("cpus"))] == ["d", "a", "b", "c"]
    assert [row.name for row in arrange(whole, order=SortOrder("cpus", True))] == [
        "b",
        "a",
        "d",
        "c",
    ]
    assert [row.name for row in arrange(whole, parse("a|d"))] == ["a", "d"]


def test_fault_filter_keeps_rows_with_a_problem() -> None:
    whole = make_board(("a", "x", 1, ""), ("b", "x", 1, "no module"))
    assert [row.name for row in arrange(whole, faults=True)] == ["b"]


def test_sorting_cycles_through_columns_and_numbers_start_descending() -> None:
    assert next_order(COLUMNS, SortOrder(), 1) == SortOrder("name")
    assert next_order(COLUMNS, SortOrder("network"), 1) == SortOrder("cpus", reverse=True)
    assert next_order(COLUMNS, SortOrder("name"), -1) == SortOrder()


def test_name_of_the_only_network_is_dropped_to_make_room_for_problems() -> None:
    rows = [("a" * 12, "shop", 1, ""), ("b" * 12, "shop", 1, "it broke badly")]
    for last, gone in (("shop", True), ("home", False)):
        whole = make_board(*rows, ("c" * 12, last, 1, ""))
        slots = fit(whole, widths(whole, whole.rows, {}), 40)
        assert ("network" not in {slot.key for slot in slots}) is gone


def test_empty_columns_are_dropped_first_and_problems_last() -> None:
    quiet, loud = (
        make_board(("a" * 20, "net", 1, "")),
        make_board(("a" * 20, "net", 1, "it broke badly")),
    )

    def titles(whole: Board, width: int) -> list[str]:
        slots = fit(whole, widths(whole, whole.rows, {}), width)
        assert all(slot.x + slot.width <= width for slot in slots)
        return [whole.columns[slot.index].title for slot in slots]

    assert titles(quiet, 80) == ["NAME", "NETWORK", "CPUS", "ERROR"]
    assert titles(quiet, 40) == ["NAME", "NETWORK", "CPUS"]
    assert titles(loud, 40) == ["NAME", "ERROR"]
    assert titles(loud, 12) == ["NAME"]


def test_widths_never_shrink() -> None:
    long, short = make_board(("a-long-name", "x", 1, "")), make_board(("a", "x", 1, ""))
    floor = widths(long, long.rows, {})
    assert widths(short, short.rows, floor)["NAME"] == len("a-long-name")


def test_names_are_truncated_in_the_middle_and_sentences_at_the_end() -> None:
    assert cut("shop.parse.rows", 9, "name") == "shop…rows"
    assert cut("it broke badly", 8, "error") == "it brok…"
    assert [cut("abc", size, "name") for size in (0, 1, 2, 3)] == ["", "…", "a…", "abc"]


def test_the_cursor_stays_on_its_object_or_goes_to_the_nearest() -> None:
    assert follow(["a", "b", "c"], "b", ["x", "a", "b"]) == 2
    assert follow(["a", "b", "c"], "b", ["x", "a", "c"]) == 2
    assert follow(["a", "b", "c"], "c", ["x", "a", "b"]) == 2
    assert follow([], "", ["a"]) == 0
    assert follow(["a"], "a", []) == 0


def test_only_changed_cells_are_named() -> None:
    old = [line("parse  ", ("running", Tone.GOOD), "  12"), line("same")]
    new = [line("parse  ", ("running", Tone.GOOD), "  14"), line("same"), line("new")]
    assert list(changes(old, new)) == [(0, 17, 1), (2, 0, 3)]
    tone = [line("parse  ", ("running", Tone.BAD), "  12"), line("same")]
    assert list(changes(old, tone)) == [(0, 7, 7)]
    over = [Line(old[0].spans, "cursor"), old[1]]
    assert list(changes(old, over)) == [(0, 0, -1)]
    shorter = [Line((Span("parse"),)), old[1]]
    assert list(changes(old, shorter)) == [(0, 7, 11)]


def test_a_sentence_in_the_last_column_takes_the_remaining_room() -> None:
    columns = (Column("TAGS", key="tags"), Column("NOTE", key="note"))
    whole = Board("runs", columns, (Row("a", "", "", ("b1", "no price"), (), {}),))
    natural = {"TAGS": 20, "NOTE": 60}
    assert [slot.width for slot in fit(whole, natural, 40)] == [20, 18]
    assert [slot.width for slot in fit(whole, natural, 30)] == [20]


def test_column_appears_once_a_visible_row_has_a_value() -> None:
    columns = (Column("ID", key="id"), Column("FAILURE", key="failure"))
    cells = [("a", "-")] * 600 + [("b", "no price")] + [("c", "-")]
    rows = tuple(Row(str(n), "", "", item, (), {}) for n, item in enumerate(cells))
    whole = Board("calls", columns, rows)
    natural = {"ID": 4, "FAILURE": 10}
    assert [slot.index for slot in fit(whole, natural, 12, shown=rows[600:601])] == [1]
    assert [slot.index for slot in fit(whole, natural, 12)] == [0]


def test_a_stranded_schedule_is_a_fault():
    assert Row("k", "k", "", (), (), {"status": "stranded"}).is_fault


def test_the_reason_of_a_wait_does_not_look_like_an_error():
    assert tone_in("reason", {"reason": "event", "awaited": "an event"}) is Tone.WARN
    assert tone_in("reason", {"reason": "no module"}) is Tone.BAD
