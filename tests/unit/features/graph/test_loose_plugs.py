"""Plugs whose socket does not exist, as in a draft after another user deleted it."""

import pytest
from msgspec.structs import replace

from flowctl.features.graph.drawing.picture import PictureOptions, draw
from flowctl.features.monitoring.rules.build import VertexKind, build
from flowctl.recipe.load.parse import parse
from tests.support.drawings import topology_of

RECIPE = """
network: shop
processors:
  read: {source: {path: /tmp, module: m}, sockets: {rows: rows}}
  write: {source: {path: /tmp, module: m}, sockets: {save: save}}
plugs: [read.rows -> write.save]
"""


@pytest.mark.parametrize(
    ("grain", "name"), [(VertexKind.PROCESSOR, "write"), (VertexKind.SOCKET, "write.save")]
)
def test_a_missing_end_is_a_card(grain: VertexKind, name: str) -> None:
    whole = topology_of(parse(RECIPE))
    graph = build(replace(whole, processors=whole.processors[:1], sockets=whole.sockets[:1]), grain)
    assert [vertex.name for vertex in graph.vertices][1:] == [name]
    assert name in draw(graph, PictureOptions()).layout.boxes
