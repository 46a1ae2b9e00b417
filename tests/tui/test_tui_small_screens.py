"""On a screen of 80x24 the names of a flow can be read, with the marks of a draft."""

from itertools import pairwise

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.drawing.layout import Box
from flowctl.features.graph.views.graph_rendering import Scene, compose
from flowctl.features.graph.views.graph_zoom import (
    GraphRequest,
    RenderedGraph,
    Zoom,
    rows_needed,
    sketch,
)
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.model.networks.flow import (
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.model.networks.topology import topology_of
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from tests.support.screen import Home, Screen, shop
from tests.support.stores import NOON

ROOM = GraphRequest(width=80, height=20)
STEPS = ("check-order", "price-items", "charge-card", "pack-parcel", "send-receipt", "archive")
FORK = [
    ("check-order", "price-items"), ("price-items", "charge-card"),
    ("price-items", "reserve-stock"), ("charge-card", "pack-parcel"),
    ("reserve-stock", "pack-parcel"), ("pack-parcel", "send-receipt"),
]  # fmt: skip


def draw_graph(plugs: list[tuple[str, str]], wish: GraphRequest) -> RenderedGraph:
    names = sorted({name for plug in plugs for name in plug})
    spec = NetworkSpec(
        name="shop",
        processors=tuple(
            ProcessorSpec(
                name=name,
                source=Source(kind=SourceKind.CODE, module="code"),
                sockets=(SocketSpec(name="do", task="do"),),
            )
            for name in names
        ),
        plugs=tuple(PlugSpec(source=f"{one}.do", target=f"{two}.do") for one, two in plugs),
    )
    return sketch(topology_of(spec, NOON), wish)


def render_text(found: RenderedGraph, mark: str) -> str:
    graph, layout = found.graph, found.drawing.layout
    notes = {Item(vertex.name): Span(mark, Tone.GOOD) for vertex in graph.vertices}
    notes |= {Item(edge.name, True): Span(mark, Tone.GOOD) for edge in graph.edges}
    window = Box(x=0, y=0, width=found.request.width, height=layout.height)
    rows = compose(Scene(found.drawing, Overlay(), window, None, notes))
    return "\n".join(row.text for row in rows)


@pytest.mark.parametrize("plugs", [[*pairwise(STEPS)], FORK], ids=["chain", "fork"])
@pytest.mark.parametrize("mark", ["+ added", "~ was verify-order", "! needs order, rate"])
def test_a_flow_of_six_steps_fits_with_all_names(plugs: list[tuple[str, str]], mark: str) -> None:
    found = draw_graph(plugs, ROOM)
    text = render_text(found, mark)
    assert found.fits
    assert [name for plug in plugs for name in plug if name not in text] == []
    assert "…" not in text


@pytest.mark.parametrize("zoom", [Zoom.CARDS, Zoom.SOCKETS])
def test_larger_drawings_scroll_only_up_and_down(zoom: Zoom) -> None:
    found = draw_graph(FORK, GraphRequest(width=80, height=20, zoom=zoom))
    assert found.drawing.layout.width <= 80
    assert all(name in render_text(found, "+ added") for plug in FORK for name in plug)


def test_long_flows_become_lines_before_they_scroll_far() -> None:
    steps = [f"step-{number}" for number in range(14)]
    found = draw_graph([*pairwise(steps)], ROOM)
    assert (found.zoom, found.drawing.layout.height) == (Zoom.BOXES, 27)


@pytest.mark.parametrize(("width", "most"), [(76, 13), (116, 20), (196, 30)])
def test_a_drawing_loses_no_detail_in_the_rows_that_it_needs(width: int, most: int) -> None:
    rows = rows_needed(draw_graph(FORK, ROOM), width, most)
    tight, roomy = (draw_graph(FORK, GraphRequest(width, height)) for height in (rows, most))
    assert tight.fits
    assert rows <= most
    assert len(tight.drawing.picture.cards["price-items"]) == len(
        roomy.drawing.picture.cards["price-items"]
    )


@pytest.mark.slow
def test_seven_processors_in_a_chain_show_their_state(home: Home) -> None:
    names = [*STEPS, "report"]
    plugs = [f"{one}.do -> {two}.do" for one, two in pairwise(names)]
    home.apply({**shop(names), "network": "chain", "plugs": plugs})

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("graph chain")
        await screen.until(lambda: screen.text.count("○ no workers") >= 7, "the state of all")
        assert [name for name in names if f" {name} " not in screen.text] == []

    home.play(play, size=(80, 24))
