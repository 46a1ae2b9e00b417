"""Walking in a picture, and what lies on a cell."""

from flowctl.features.graph.drawing.cursor import Item, Side, at, cycle, in_order, place, step
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.drawing.minimap import minimap
from flowctl.features.graph.drawing.picture import PictureOptions, draw
from tests.support.drawings import R1, graph


def test_cursor_moves_from_a_card_to_its_edge_and_on():
    of = graph("a>b", "b>c")
    layout = draw(of, PictureOptions(orient=Orient.LR)).layout
    line = step(of, layout, Item("a"), Side.RIGHT)
    assert line == Item("e0", True)
    assert step(of, layout, line, Side.RIGHT) == Item("b")
    assert step(of, layout, line, Side.LEFT) == Item("a")


def test_back_edge_is_followed_in_visual_direction():
    of = graph("a>b", "b>c", "c>a")
    layout = draw(of, PictureOptions(orient=Orient.LR)).layout
    back = Item("e2", True)
    assert layout.wires["e2"].back
    assert step(of, layout, back, Side.LEFT) == Item("a")
    assert step(of, layout, back, Side.RIGHT) == Item("c")


def test_sideways_move_selects_the_next_edge_of_the_card():
    of = graph("a>b", "a>c")
    layout = draw(of, PictureOptions(orient=Orient.LR)).layout
    lines = sorted(("e0", "e1"), key=lambda name: layout.wires[name].points[0].y)
    found = step(of, layout, Item(lines[0], True), Side.DOWN, "a")
    assert found == Item(lines[1], True)
    assert step(of, layout, found, Side.UP, "a") == Item(lines[0], True)


def test_every_item_is_found_on_its_own_cells():
    of = graph(*R1)
    picture = draw(of, PictureOptions(orient=Orient.TB)).picture
    for item in in_order(of, picture.layout):
        box = place(picture, item)
        assert at(of, picture, box.x, box.y) == item


def test_cursor_wraps_around():
    order = [Item(name) for name in "abcd"]
    expected = [Item("b"), Item("d")]
    assert cycle(order, expected, Item("b"), 1) == Item("d")
    assert cycle(order, expected, Item("d"), 1) == Item("b")
    assert cycle(order, expected, Item("a"), -1) == Item("d")
    assert cycle(order, [], Item("a"), 1) is None


def test_minimap_fits_every_card():
    layout = draw(graph(*[f"a{n}>a{n + 1}" for n in range(60)])).layout
    small = minimap(layout, 20, 5)
    assert len(small.rows) <= 5
    assert all(len(row) <= 20 for row in small.rows)
    for box in layout.boxes.values():
        found = small.place(box)
        assert any(
            small.rows[y][x] != "\u2800"
            for y in range(found.y, found.y + found.height)
            for x in range(found.x, found.x + found.width)
        )
