"""Each key in a draft computes only what it changes; the picture is the same as one that is drawn anew."""

import random
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.features.graph.views import drafted_graph
from flowctl.features.graph.views.drafted_view import DraftedView
from flowctl.features.graph.views.graph_zoom import Zoom
from flowctl.features.monitoring.rules.build import VertexKind
from flowctl.features.monitoring.services.flow_graphs import GraphSelection, graph
from flowctl.model.networks.flow import Topology
from flowctl.model.networks.topology import topology_of
from flowctl.recipe.editing.draft import Draft
from tests.support import screen
from tests.support.screen import Home, Screen

KEYS = ("right", "left", "j", "k", "G", "+", "-", "D", "u", "space", "B", "C", "}", "{", "a")


def whole(live: Topology, draft: Draft) -> Topology:
    """Return the network of a draft, with all records made anew."""
    drafted = topology_of(draft.spec, live.network.created_at)

    def merge(kind: str) -> tuple[Any, ...]:
        found = {record.name: record for record in getattr(live, kind)}
        for record in getattr(drafted, kind):
            known = found.get(record.name)
            found[record.name] = replace(known, spec=record.spec) if known else record
        return tuple(found[name] for name in sorted(found))

    return replace(live, **{kind: merge(kind) for kind in ("processors", "sockets", "plugs")})


def check(view: DraftedView) -> None:
    """Compare the picture with one that is computed without anything known from before."""
    seen, draft, widget = view.snapshot, view.draft, view.graph_widget
    assert seen
    assert draft
    assert draft is view.main_screen.drafts.of("shop")
    assert seen.topology == whole(seen.stored, draft)
    assert widget.sketch
    wish = widget.sketch.request
    grain = VertexKind.SOCKET if wish.zoom is Zoom.SOCKETS else VertexKind.PROCESSOR
    part = GraphSelection(grain, focus=wish.focus, hops=wish.hops)
    assert widget.sketch.graph == graph(seen.topology, part)
    for item, mark in drafted_graph.marks(replace(draft)).items():
        assert widget.notes[item] == mark or item.name.partition(".")[0] in view.marked
    shown, widget._map = list(widget.lines), None
    widget.draw()
    assert widget.lines == shown


@pytest.mark.slow
def test_no_key_leaves_an_outdated_picture(home: Home) -> None:
    home.apply(screen.shop([f"p{number:02}" for number in range(40)]))
    keys = random.Random(7)

    async def play(shown: Screen) -> None:
        await shown.press("2")
        await shown.until_shows("p00")
        await shown.press("E")
        await shown.until_shows("draft: no changes")
        view = shown.main_screen.view
        assert isinstance(view, DraftedView)
        for _ in range(60):
            await shown.press(keys.choice(KEYS))
            if shown.main_screen.panel or shown.main_screen.prompt.question:
                await shown.press("enter")  # the first plug, or the proposed name
            check(view)
        assert view.draft
        assert view.draft.steps

    home.play(play, size=(100, 24))


@pytest.mark.slow
def test_no_size_and_no_change_by_others_leaves_an_outdated_picture(home: Home) -> None:
    names = [f"p{number:02}" for number in range(30)]
    home.apply(screen.shop(names))
    random_ = random.Random(11)

    async def play(shown: Screen) -> None:
        await shown.press("2")
        await shown.until_shows("p00")
        await shown.press("E", "+")
        await shown.until_shows("draft: 1 changed")
        view = shown.main_screen.view
        assert isinstance(view, DraftedView)
        for number in range(8):
            await shown.pilot.resize_terminal(random_.choice((60, 100, 160)), 20 + 5 * number)
            changed = screen.shop(names[: 30 - number])
            changed["processors"]["p01"]["cpus"] = 3 + number
            home.apply(changed)
            await shown.press(random_.choice(("right", "k", "}", "{", "+")))
            await shown.read_again()
            await shown.until(
                lambda: (
                    view.graph_widget.sketch
                    and view.graph_widget.sketch.request == view.graph_request()
                ),
                "a picture for this size",
            )
            check(view)
            live = view.snapshot and view.snapshot.stored
            assert live
            assert len(live.processors) == 30 - number

    home.play(play, size=(100, 24))
