"""Pictures of known graphs, read back; and the reader itself, which must not be fooled."""

from pathlib import Path

import pytest
from msgspec import structs

from flowctl.features.graph.drawing.glyphs import UNICODE
from flowctl.features.graph.drawing.labels import Level
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.drawing.picture import PictureOptions, draw, text
from flowctl.features.monitoring.rules.build import VertexKind
from flowctl.features.monitoring.rules.live import Overlay, PlugLive, ProcessorLive
from flowctl.features.monitoring.services import flow_graphs
from flowctl.recipe.load.parse import parse
from tests.support.drawings import R1, graph, overlay, read, topology_of
from tests.support.picture import Reader, Unreadable

ROOT = Path(__file__).parents[4]
RECIPES = sorted((ROOT / "recipes").glob("*/recipe.yaml"))
EVERY_WAY = [
    PictureOptions(orient=orient, ascii=plain, has_numbers=live, level=level)
    for orient in Orient
    for plain in (False, True)
    for live in (False, True)
    for level in (None, Level.RATE, Level.NONE)
]


@pytest.mark.parametrize("options", EVERY_WAY, ids=repr)
@pytest.mark.slow
def test_the_reference_is_drawn_right(options: PictureOptions) -> None:
    reference = graph(*R1)
    drawing = draw(reference, options)
    read(drawing, overlay(reference))
    assert drawing.layout.crossings == 0


@pytest.mark.parametrize("path", RECIPES, ids=lambda path: path.parent.name)
@pytest.mark.parametrize("grain", VertexKind)
@pytest.mark.parametrize("orient", Orient)
@pytest.mark.slow
def test_every_shipped_recipe_is_drawn_right(path: Path, grain: VertexKind, orient: Orient) -> None:
    spec = parse(path.read_text(), source=str(path), folder=str(path.parent))
    found = flow_graphs.graph(topology_of(spec), flow_graphs.GraphSelection(grain, rows=True))
    read(draw(found, PictureOptions(orient=orient)))
    read(draw(found, PictureOptions(orient=orient, has_numbers=True, ascii=True)), overlay(found))


def test_the_reference_fits_a_small_terminal_with_all_its_rates() -> None:
    reference = graph(*R1)
    drawing = draw(reference, PictureOptions(width=60, height=24, has_numbers=True))
    assert (drawing.level, drawing.layout.orient) == (Level.RATE, Orient.TB)
    assert drawing.layout.width <= 60
    assert drawing.layout.height <= 24
    flowing = Overlay(plugs={edge.name: PlugLive(out_rate=2.0) for edge in reference.edges})
    assert "\n".join(text(drawing, flowing)).count("2/s") == len(R1)


@pytest.mark.parametrize("height", [13, 16, 20])
@pytest.mark.parametrize(
    "arrows",
    [
        ("parse>price", "price>stock", "stock>ship", "ship>mail", "mail>archive", "archive>db"),
        ("parse>price", "parse>stock", "price>ship", "stock>ship", "ship>mail", "mail>db", "price!>alarm"),
    ],
)  # fmt: skip
def test_seven_processors_keep_their_state_in_80_columns(
    arrows: tuple[str, ...], height: int
) -> None:
    shape = graph(*arrows)
    drawing = draw(shape, PictureOptions(width=78, height=height, has_numbers=True, spread=True))
    paused = Overlay(processors={v.name: ProcessorLive(status="paused") for v in shape.vertices})
    rows = text(drawing, paused)
    assert len(rows) <= height
    assert max(map(len, rows)) <= 78
    assert "".join(rows).count("‖ paused") == 7


def test_cards_grow_and_spread_with_the_space() -> None:
    shape = graph("a>b", "b>c")
    small, large = (
        draw(
            shape, PictureOptions(width=width, height=height, has_numbers=True, rows=6, spread=True)
        ).layout
        for width, height in ((78, 4), (198, 20))
    )
    assert (small.boxes["a"].height, large.boxes["a"].height) == (4, 8)
    assert small.boxes["a"].width < large.boxes["a"].width
    assert large.width > 160


@pytest.mark.parametrize(("live", "width"), [(False, 160), (True, 200)])
def test_the_reference_reads_left_to_right_in_a_wide_terminal(live: bool, width: int) -> None:
    drawing = draw(graph(*R1), PictureOptions(width=width, has_numbers=live))
    assert drawing.layout.orient is Orient.LR
    assert drawing.layout.width <= width
    assert drawing.picture.labels


def test_reference_graph_matches_its_text_snapshot() -> None:
    assert (
        "\n".join(text(draw(graph(*R1), PictureOptions(width=60, height=24, level=Level.NONE))))
        == """\
                                      [ http_in ]
                                        ▼     │
                                    [ parse ] │
                                      │ ▲ │   │
                            ╭─────────╯ ╎ ╰─╮ │
                            ▼           ╎   │ │
                      [ route ]         ╎   │ │
          ╭─────────────╯ │ ╰─╮         ╎   │ │
          │             ╭─╯   │         ╎   │ │
          ▼             ▼     ▼         ╎   │ │
[  enrich_a ] [  enrich_b ] [ dead_letter ] │ │
          ╰───────╮   │                     │ │
                  ▼   ▼                     │ │
                [ merge ]                   │ │
                  │   ╰───────────────────╮ │ │
                  ▼                       ▼ ▼ ▼
              [ score ]                 [ audit ]
              ╭─╯   │
              ▼     ▼
      [ sink_db ] [ sink_s3 ]"""
    )


def test_metrics_never_change_the_layout() -> None:
    reference = graph(*R1)
    drawing = draw(reference, PictureOptions(has_numbers=True))
    still, moving = text(drawing), text(drawing, overlay(reference))
    slots = {
        (x, slot.y)
        for slots in [
            drawing.picture.labels.values(),
            *drawing.picture.cards.values(),
            *drawing.picture.captions.values(),
        ]
        for slot in slots
        for x in range(slot.x, slot.x + slot.width)
    }
    for y, (one, two) in enumerate(zip(still, moving, strict=True)):
        for x, (before, after) in enumerate(zip(one, two, strict=False)):
            assert before == after or (x, y) in slots


def test_redrawing_keeps_the_order() -> None:
    old = draw(graph(*R1)).layout
    new = draw(graph(*R1, "route>enrich_c", "enrich_c>merge"), seed=old.order).layout
    below = sorted(new.boxes, key=lambda name: new.boxes[name].y)
    for one in old.boxes:
        for two in old.boxes:
            if old.boxes[one].x == old.boxes[two].x and old.boxes[one].y < old.boxes[two].y:
                assert below.index(one) < below.index(two)


def test_a_graph_without_edges_is_a_row_of_cards() -> None:
    drawing = draw(graph("a", "b", "c"), PictureOptions(width=60))
    assert drawing.layout.height == 3 or drawing.layout.width <= 60
    read(drawing)


def test_an_empty_graph_is_an_empty_picture() -> None:
    assert text(draw(graph())) == []


def test_truncated_label_is_marked() -> None:
    short = graph("a>b")
    edge = structs.replace(
        short.edges[0], title="a-very-long-name-of-a-plug-that-nobody-would-type"
    )
    drawing = draw(structs.replace(short, edges=(edge,)))
    assert "a-very-long-name-of-a-plug-…" in "\n".join(text(drawing))


def replace_once(rows: list[str], old: str, new: str) -> list[str]:
    y = next(y for y, row in enumerate(rows) if old in row)
    return [*rows[:y], rows[y].replace(old, new, 1), *rows[y + 1 :]]


@pytest.mark.parametrize(
    ("old", "new"),
    [("╭", "│"), ("▶", "─"), ("╮", "╯"), ("╰", " "), ("─▶", "─ "), ("─▶", "┄▶"), ("▶", "◀")],
)
def test_picture_parser_detects_errors(old: str, new: str) -> None:
    drawing = draw(
        graph("a>b", "a>c", "b>d", "c>d", "a>d"), PictureOptions(orient=Orient.LR, level=Level.NONE)
    )
    rows = replace_once(text(drawing), old, new)
    with pytest.raises(Unreadable):
        Reader(rows, drawing.picture, UNICODE).read()
