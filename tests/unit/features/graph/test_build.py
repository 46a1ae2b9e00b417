"""From a topology to a graph."""

from flowctl.features.graph.drawing.picture import PictureOptions, draw
from flowctl.features.monitoring.rules.build import VertexKind, around, build
from flowctl.features.monitoring.services import flow_graphs
from flowctl.recipe.load.parse import parse
from tests.support.drawings import R1, graph, overlay, read, topology_of

RECIPE = """
version: 1
network: shop
processors:
  read: {source: {path: /tmp, module: m}, sockets: {rows: rows, more: more}}
  write: {source: {path: /tmp, module: m}, sockets: {save: save}}
plugs:
  - read.rows -> read.more
  - read.more -> write.save
  - {from: write.save, to: read.rows, allow_cycle: true, name: again}
  - read.rows !> write.save
"""
SHOP = topology_of(parse(RECIPE))


def test_a_vertex_is_a_processor_and_a_plug_into_itself_a_row_of_its_card() -> None:
    found = build(SHOP)
    assert [(vertex.name, vertex.rows) for vertex in found.vertices] == [
        ("read", ("rows > more",)),
        ("write", ()),
    ]
    assert {(e.source, e.target, e.error, e.cycle, e.title) for e in found.edges} == {
        ("read", "write", False, False, "more>save"),
        ("read", "write", True, False, "rows!>save"),
        ("write", "read", False, True, "again"),
    }


def test_the_card_of_an_approval_names_its_socket() -> None:
    recipe = "network: a\nprocessors: {review: {type: approval, sockets: {claim: {timeout: 3d}}}}"
    assert build(topology_of(parse(recipe))).vertices[0].rows == ("approve claim",)


def test_cards_may_list_their_sockets() -> None:
    assert build(SHOP, rows=True).vertices[0].rows == (". more", ". rows", "rows > more")


def test_a_vertex_may_be_a_socket() -> None:
    found = build(SHOP, VertexKind.SOCKET)
    assert {vertex.name for vertex in found.vertices} == {"read.rows", "read.more", "write.save"}
    assert {vertex.processor for vertex in found.vertices} == {"read", "write"}
    assert len(found.edges) == 4


def test_canvas_has_edges_to_its_steps() -> None:
    recipe = """
version: 1
network: sums
processors:
  a: {source: {path: /tmp, module: m}, sockets: {inc: inc, total: total}}
  b: {source: {path: /tmp, module: m}, sockets: {inc: inc}}
  tidy: {type: pipeline, steps: [a.inc, [b.inc, a.inc], a.total]}
  wide: {type: funnel, steps: [a.inc, tidy.start], final: a.total}
plugs: [tidy.complete -> b.inc]
"""
    topology = topology_of(parse(recipe))
    coarse = flow_graphs.graph(topology, flow_graphs.GraphSelection())
    drawn = [(e.source, e.target) for e in coarse.edges if e.calls]
    assert drawn == [("tidy", "a"), ("tidy", "b"), ("wide", "a"), ("wide", "tidy")]
    assert len(coarse.edges) == 5
    fine = flow_graphs.graph(topology, flow_graphs.GraphSelection(VertexKind.SOCKET))
    assert [e.name for e in fine.edges if e.source == "wide.start"] == [
        "wide.start calls a.inc", "wide.start calls tidy.start", "wide.start calls a.total",
    ]  # fmt: skip
    for item in (coarse, fine):
        read(draw(item))
        read(draw(item, PictureOptions(ascii=True, has_numbers=True)), overlay(item))


def test_around_keeps_nearby_vertices() -> None:
    found = around(graph(*R1), ["score"], 1)
    assert {vertex.name for vertex in found.vertices} == {"merge", "score", "sink_db", "sink_s3"}
    assert len(found.edges) == 3
    assert len(around(graph(*R1), ["score"], 9).vertices) == 11
