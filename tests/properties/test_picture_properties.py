"""Whatever the graph: its picture, read back cell by cell, is the graph again."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowctl.features.graph.drawing.labels import Level
from flowctl.features.graph.drawing.layout import LayoutMetrics, Orient, lay_out, ordered_components
from flowctl.features.graph.drawing.picture import PictureOptions, draw
from tests.support.drawings import graph, overlay, read

NAMES = [f"{word}{'_x' * (n % 4)}" for n, word in enumerate("abcdefghijklmno")]


@st.composite
def graphs(draw_from):
    names = NAMES[: draw_from(st.integers(1, 15))]
    pairs = st.tuples(
        st.sampled_from(names), st.sampled_from(names), st.sampled_from(["", "!", "?"])
    )
    arrows = [
        f"{source}{way}>{target}"
        for source, target, way in draw_from(st.lists(pairs, max_size=26))
        if source != target
    ]
    return graph(*names, *arrows)


options = st.builds(
    PictureOptions,
    width=st.sampled_from([0, 40, 80, 160]),
    height=st.sampled_from([0, 24]),
    orient=st.sampled_from([None, *Orient]),
    ascii=st.booleans(),
    has_numbers=st.booleans(),
    spread=st.booleans(),
    rows=st.integers(1, 6),
    level=st.sampled_from([None, *Level]),
)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(graphs(), options)
def test_picture_matches_its_graph(drawn, options):
    read(draw(drawn, options), overlay(drawn))


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(graphs(), st.sampled_from(Orient))
def test_ascii_picture_has_the_same_shape(drawn, orient):
    fancy = draw(drawn, PictureOptions(orient=orient)).layout
    assert fancy == draw(drawn, PictureOptions(orient=orient, ascii=True)).layout


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(graphs(), st.sampled_from(NAMES), st.sampled_from(NAMES))
def test_a_new_vertex_leaves_the_order_of_the_others(drawn, near, far):
    old = ordered_components(drawn)
    seed = lay_out(old, metrics(drawn)).order
    arrows = [f"{edge.source}>{edge.target}" for edge in drawn.edges]
    names = [vertex.name for vertex in drawn.vertices]
    grown = graph(*names, *arrows, f"{near}>new", *([f"new>{far}"] if far != near else []))
    before, after = ranks(old), ranks(ordered_components(grown, seed))
    for one in names:
        for two in names:
            apart = before[one][0] != before[two][0] or after[one][0] != after[two][0]
            if not apart and before[one][1] < before[two][1]:
                assert after[one][1] < after[two][1]


def metrics(drawn):
    return LayoutMetrics(orient=Orient.LR, cards={v.name: (9, 3) for v in drawn.vertices})


def ranks(parts):
    """Return of every vertex its part and layer, and its position there."""
    return {
        part.names[item]: ((min(part.names), number), position)
        for part in parts
        for number, layer in enumerate(part.mesh.layers)
        for position, item in enumerate(layer)
        if item < part.mesh.vertex_count
    }
