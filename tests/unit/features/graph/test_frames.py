"""Frames around groups, and signs of notes."""

import pytest
from msgspec.structs import replace

from flowctl.features.graph.drawing.exports import dot, mermaid
from flowctl.features.graph.drawing.frames import Area, frames
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.drawing.picture import Drawing, PictureOptions, draw, text
from flowctl.features.graph.drawing.svg import svg
from flowctl.features.monitoring.rules.build import Graph, VertexKind, build
from flowctl.recipe.load.parse import parse
from tests.support.drawings import R1, graph, topology_of

GROUPS = {
    "http_in": "intake", "parse": "intake", "route": "intake",
    "enrich_a": "enrichment", "enrich_b": "enrichment", "score": "output", "sink_s3": "output",
}  # fmt: skip


def with_groups(shape: Graph, groups: dict[str, str]) -> Graph:
    vertices = (replace(v, group=groups.get(v.name, "")) for v in shape.vertices)
    return replace(shape, vertices=tuple(vertices))


def cells(drawing: Drawing, name: str) -> Area:
    box = drawing.layout.boxes[name]
    return Area(box.x, box.y, box.x + box.width - 1, box.y + box.height - 1)


def test_a_group_is_drawn_as_a_frame_with_its_name() -> None:
    shape = with_groups(graph("a>b", "b>c"), {"a": "intake", "b": "intake"})
    assert text(draw(shape, PictureOptions(orient=Orient.LR))) == [
        "· intake ·········",
        "·╭───╮      ╭───╮·      ╭───╮",
        "·│ a ├──e0─▶│ b ├───e1─▶│ c │",
        "·╰───╯      ╰───╯·      ╰───╯",
        "··················",
    ]


@pytest.mark.parametrize("orient", Orient)
@pytest.mark.parametrize("line", [True, False])
def test_frames_contain_their_cards_and_nothing_else(orient: Orient, *, line: bool) -> None:
    shape = with_groups(graph(*R1), GROUPS)
    drawing = draw(shape, PictureOptions(orient=orient, is_one_line=line))
    found = drawing.layout.frames
    assert {frame.name for frame in found} == set(GROUPS.values())
    for vertex in shape.vertices:
        around = [frame for frame in found if frame.area.meets(cells(drawing, vertex.name))]
        assert [frame.name for frame in around] == ([vertex.group] if vertex.group else [])
    rows = text(drawing)
    for frame in found:
        border = rows[frame.area.top - 1][frame.area.left - 1 : frame.area.right + 2]
        assert frame.name[:4] in border
    for edge in shape.edges:  # lines still begin and end beside their cards
        wire = drawing.layout.wires[edge.name]
        for point, name in ((wire.points[0], edge.source), (wire.points[-1], edge.target)):
            left, top, right, bottom = cells(drawing, name)
            near = Area(left - 1, top - 1, right + 1, bottom + 1)
            assert near.meets(Area(point.x, point.y, point.x, point.y))
            assert not cells(drawing, name).meets(Area(point.x, point.y, point.x, point.y))


def test_a_group_around_another_card_has_two_frames() -> None:
    cards = {"a": Area(0, 0, 4, 2), "b": Area(0, 4, 4, 6), "c": Area(0, 8, 4, 10)}
    found = frames(cards, {"a": "x", "c": "x"})
    assert [(frame.name, frame.area) for frame in found] == [("x", cards["a"]), ("x", cards["c"])]


def test_a_description_is_marked_and_exported() -> None:
    recipe = """
version: 1
network: shop
processors:
  price:
    source: {code: "def total(order): return order"}
    description: "adds \\x1b[31m prices"
    group: intake
    sockets: {total: total}
  till:
    source: {code: "def receipt(order): return order"}
    sockets: {receipt: receipt}
plugs: [price.total -> till.receipt]
"""
    shape = build(topology_of(parse(recipe)))
    rows = text(draw(shape, PictureOptions(orient=Orient.LR)))
    assert "*" in rows[1]
    assert "".join(rows).count("*") == 1
    assert 'subgraph cluster_1 { label="intake";' in dot(shape)
    assert 'tooltip="adds  prices"' in dot(shape)
    assert 'subgraph g1["intake"]' in mermaid(shape)
    picture = svg(draw(shape))
    assert "<title>adds  prices</title>" in picture
    assert ">intake</text>" in picture
    sockets = build(topology_of(parse(recipe)), VertexKind.SOCKET)
    assert [vertex.group for vertex in sockets.vertices] == ["intake", ""]


def test_another_network_is_one_card_with_entries_and_exits() -> None:
    recipe = """
version: 1
network: shop
processors:
  price: {source: {code: "def total(order): return order"}, sockets: {total: total}}
plugs:
- price.total -> billing/till.receipt
- billing/till.done -> price.total
"""
    topology = topology_of(parse(recipe))
    shape = build(topology)
    assert [vertex.name for vertex in shape.vertices] == ["price", "billing/"]
    assert [edge.title for edge in shape.edges] == ["till.done>total", "total>till.receipt"]
    sockets = build(topology, VertexKind.SOCKET)
    assert [vertex.name for vertex in sockets.vertices] == [
        "price.total", "billing/till.done", "billing/till.receipt",
    ]  # fmt: skip
    assert " billing/ │" in "".join(text(draw(shape)))
