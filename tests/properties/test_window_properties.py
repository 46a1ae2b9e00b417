"""A part of a picture is the same whether only this part is drawn or everything."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.drawing.layout import Box
from flowctl.features.graph.drawing.picture import PictureOptions, draw
from flowctl.features.graph.views.graph_rendering import Scene, compose
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from tests.support.drawings import graph, overlay

NAMES = "abcdefgh"
ARROWS = st.lists(
    st.tuples(st.sampled_from(NAMES), st.sampled_from(["", "!", "?"]), st.sampled_from(NAMES)),
    max_size=14,
)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(ARROWS, st.booleans(), st.tuples(*[st.integers(0, 60)] * 4), st.sampled_from(NAMES))
def test_a_window_shows_the_same_as_the_whole_picture(
    arrows: list[tuple[str, str, str]], live: bool, place: tuple[int, int, int, int], noted: str
) -> None:
    drawn = graph(*NAMES, *(f"{one}{way}>{two}" for one, way, two in arrows if one != two))
    drawing = draw(drawn, PictureOptions(has_numbers=live))
    notes = {Item(noted): Span("+ added", Tone.GOOD)}
    whole = Box(x=0, y=0, width=drawing.layout.width, height=drawing.layout.height)
    x, y, width, height = place
    part = Box(x=x, y=y, width=width + 1, height=height + 1)
    every, some = (
        [line.cells() for line in compose(Scene(drawing, overlay(drawn), window, notes=notes))]
        for window in (whole, part)
    )
    assert some == [row[x : x + width + 1] for row in every[y : y + height + 1]]


def test_a_card_that_is_tall_because_of_its_plugs_shows_its_note() -> None:
    drawn = graph(*NAMES, *(f"{name}>h" for name in NAMES[:-1]), *(f"h!>{name}" for name in "abc"))
    drawing = draw(drawn, PictureOptions(has_numbers=True))
    assert len(drawing.picture.cards["h"]) >= 4
    whole = Box(x=0, y=0, width=drawing.layout.width, height=drawing.layout.height)
    scene = Scene(drawing, overlay(drawn), whole, notes={Item("h"): Span("+ added", Tone.GOOD)})
    assert any("+ added" in line.text for line in compose(scene))
