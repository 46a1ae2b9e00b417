"""The graph view: every key of it, what is staged, what is searched, and that it reads back right."""

from collections import Counter
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

import pytest

from flowctl.features.graph.drawing.cursor import Item, Side
from flowctl.features.graph.drawing.glyphs import ASCII, UNICODE
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.views.graph_rendering import HEAVY
from flowctl.features.graph.views.graph_zoom import Zoom
from flowctl.features.graph.views.graphview import GraphView
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import new_id
from flowctl.model.states import CallStatus
from flowctl.services.cluster import processors
from flowctl.services.networks import networks
from flowctl.services.queues import queues
from flowctl.tui.app import CockpitOptions
from tests.support import stores
from tests.support.drawings import R1
from tests.support.picture import Reader
from tests.support.screen import PLAIN, Home, Screen, shop

LIGHT = {heavy: light for light, heavy in HEAVY.items()}


def reference() -> dict[str, Any]:
    """Return the reference graph as a recipe."""
    names = {name for arrow in R1 for name in arrow.split(">")}
    plugs: list[Any] = []
    for arrow in R1:
        source, _, target = arrow.partition(">")
        ends = {"from": f"{source}.do", "to": f"{target}.do"}
        back = {"allow_cycle": True} if arrow == "dead_letter>parse" else {}
        plugs.append(ends | back)
    return {**shop(sorted(names)), "network": "ref", "plugs": plugs}


@pytest.fixture
def ref(home: Home) -> Home:
    home.apply(reference())
    return home


def view(screen: Screen) -> GraphView:
    found = screen.main_screen.view
    assert isinstance(found, GraphView)
    return found


async def open_graph(screen: Screen, network: str = "shop") -> GraphView:
    await screen.type(f":graph {network}")
    await screen.press("enter")
    await screen.until_shows(f" {network} ")
    await screen.until(lambda: view(screen).graph_widget.cursor, "a cursor")
    return view(screen)


def play(
    home: Home,
    act: Callable[[Screen], Awaitable[None]],
    size: tuple[int, int] = (100, 30),
    wishes: CockpitOptions = PLAIN,
) -> None:
    home.play(act, size=size, wishes=wishes)


@pytest.mark.slow
def test_key_3_opens_the_graph_and_arrows_follow_the_plugs(home: Home) -> None:
    async def act(screen: Screen) -> None:
        await screen.press("~")
        await screen.until_shows("1 network")
        await screen.press("2")
        await screen.until(lambda: view(screen).graph_widget.cursor, "a cursor")
        assert "network shop graph" in screen.lines()[0]
        for key, name in (
            ("right", "parse → store"), ("right", "store"), ("left", "parse → store"),
            ("G", "mail"), ("g", "parse"),
        ):  # fmt: skip
            await screen.press(key)
            await screen.until_shows(f"── {name} ─╮")

    play(home, act)


@pytest.mark.slow
def test_key_3_on_a_processor_opens_its_card(home: Home) -> None:
    async def act(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        name = screen.main_screen.view.target().name  # type: ignore[union-attr]
        await screen.press("j", "2")
        await screen.until(lambda: screen.main_screen.view.view_name == "graph", "the graph")
        await screen.until_shows("╭─ shop ")
        assert view(screen).target().name not in ("", name)  # type: ignore[union-attr]

    play(home, act)


@pytest.mark.slow
def test_concurrency_is_staged_on_the_card_and_applied(home: Home) -> None:
    async def act(screen: Screen) -> None:
        await open_graph(screen)
        await screen.press("+", "+")
        assert any("scale 2 → 4" in line.text for line in view(screen).graph_widget.lines)
        await screen.press("escape")
        assert "2 → 4" not in screen.text
        await screen.press("+", "enter")
        await screen.until_shows("shop/parse scaled to concurrency 3")
        assert processors.find(home.control, "shop/parse").spec.concurrency == 3

    play(home, act)


@pytest.mark.slow
def test_queued_messages_of_a_plug_are_purged_from_the_graph(home: Home) -> None:
    plug = networks.topology(home.control, "shop").plugs[0]
    message = Message(id=new_id(), run_id=new_id(), body=b"1", plug=plug.name)
    queues.ensure(home.control, [plug.queue])
    home.control.broker.publish([Outgoing(queue=plug.queue, message=message)])

    async def act(screen: Screen) -> None:
        await open_graph(screen)
        await screen.press("right")
        await screen.until_shows("1 wait")
        await screen.press(*":purge", "enter")
        await screen.until_shows("$ flowctl queue purge")
        await screen.press("y")
        await screen.until_shows("1 message removed")

    play(home, act)
    assert not queues.count_waiting(home.control, [plug.queue])


@pytest.mark.slow
def test_enter_shows_the_state_of_a_processor_with_one_socket(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        await open_graph(screen, "ref")
        await screen.press("enter")
        await screen.until_gone("╭─ ref ─")
        await screen.until_shows("concurrency ")
        assert screen.main_screen.view.location.about is None
        await screen.press("escape")
        await screen.until_shows("╭─ ref ─")

    play(ref, act)


@pytest.mark.slow
def test_enter_goes_into_a_processor_and_escape_out(ref: Home) -> None:
    recipe = reference()
    merge = recipe["processors"]["merge"]
    recipe["processors"]["merge"] = merge | {"sockets": {"do": "do", "other": "do"}}
    ref.apply(recipe)

    async def act(screen: Screen) -> None:
        await open_graph(screen, "ref")
        view(screen).graph_widget.go(Item("merge"))
        await screen.press("enter")
        await screen.until_shows("processor ref/merge graph")
        await screen.until_shows("ref as sockets")
        shown = {vertex.name for vertex in view(screen).graph_widget.sketch.graph.vertices}  # type: ignore[union-attr]
        assert shown == {
            "merge.do",
            "merge.other",
            "enrich_a.do",
            "enrich_b.do",
            "score.do",
            "audit.do",
        }
        assert view(screen).target().kind == "socket"  # type: ignore[union-attr]
        await screen.press("escape")
        await screen.until_shows("╭─ ref ─")
        assert view(screen).graph_widget.cursor == Item("merge")

    play(ref, act)


@pytest.mark.slow
def test_zoom_goes_from_the_map_to_the_sockets(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        seen = []
        for _ in range(4):
            await screen.press("left_curly_bracket")
            seen.append(shown.graph_widget.sketch.zoom)  # type: ignore[union-attr]
        assert seen[-2:] == [Zoom.MAP, Zoom.MAP]
        assert any("\u2801" <= char <= "\u28ff" for char in screen.text)
        for desired in (Zoom.BOXES, Zoom.CARDS, Zoom.SOCKETS):
            await screen.press("right_curly_bracket")
            assert shown.graph_widget.sketch.zoom is desired  # type: ignore[union-attr]
            assert shown.graph_widget.cursor is not None
        assert "http_in.do" in screen.text

    play(ref, act)


@pytest.mark.slow
def test_around_shows_neighbours_and_then_the_whole_graph(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        shown.graph_widget.go(Item("score"))
        await screen.press("a")
        assert "within 1 plug of score" in screen.text
        names = {vertex.name for vertex in shown.graph_widget.sketch.graph.vertices}  # type: ignore[union-attr]
        assert names == {"merge", "score", "sink_db", "sink_s3"}
        await screen.press("a")
        assert "within 2 plugs of score" in screen.text
        await screen.press("escape")
        assert "within" not in screen.heading
        assert len(shown.graph_widget.sketch.graph.vertices) == 11  # type: ignore[union-attr]
        assert shown.graph_widget.cursor == Item("score")

    play(ref, act)


@pytest.mark.slow
def test_graph_orientation_can_be_switched(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        seen = []
        for _ in range(3):
            await screen.press("v")
            seen.append(shown.graph_widget.sketch.drawing.layout.orient)  # type: ignore[union-attr]
        assert seen[:2] == [Orient.LR, Orient.TB]

    play(ref, act)


@pytest.mark.slow
def test_keys_jump_to_problems_and_the_bottleneck(ref: Home) -> None:
    plug = next(p for p in networks.topology(ref.control, "ref").plugs if "score" in p.spec.target)
    queues.ensure(ref.control, [plug.queue])
    made = [Message(id=new_id(), run_id=new_id(), body=b"1", plug=plug.name) for _ in range(5)]
    ref.control.broker.publish([Outgoing(queue=plug.queue, message=message) for message in made])

    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        await screen.until_shows("score limits the flow")
        await screen.press("b")
        assert shown.graph_widget.cursor == Item("score")
        await screen.until_shows("no executor runs, 5 wait")
        await screen.press("g", "n")
        assert shown.graph_widget.cursor == Item("score")
        await screen.press("N")
        assert shown.graph_widget.cursor == Item("score")
        dead = Outgoing(queue="ref.sink_db.do.dead", message=made[0])
        queues.ensure(ref.control, [dead.queue])
        stores.enqueue(ref.control, [dead])
        await screen.read_again()
        await screen.until_shows("1 dead letter")
        await screen.press("g", "n")
        assert shown.graph_widget.cursor == Item("sink_db"), "failures come before backlogs"

    play(ref, act)


@pytest.mark.slow
def test_graph_without_bottleneck_or_problem(home: Home) -> None:
    async def act(screen: Screen) -> None:
        await open_graph(screen)
        await screen.press("b")
        await screen.until_shows("no bottleneck: all processors keep up")
        await screen.press("n")
        await screen.until_shows("no problem")

    play(home, act)


@pytest.mark.slow
def test_search_highlights_matches_and_wraps_around(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        await screen.type("/sink_")
        await screen.press("enter")
        first = shown.graph_widget.cursor
        assert first is not None
        await screen.press("n", "n")
        assert shown.graph_widget.cursor in shown.graph_widget.highlighted
        await screen.press("escape")
        assert not shown.graph_widget.highlighted

    play(ref, act)


@pytest.mark.slow
def test_large_graph_scrolls_with_the_cursor_and_has_a_minimap(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        await screen.press("right_curly_bracket")
        assert not shown.graph_widget.sketch.fits  # type: ignore[union-attr]
        assert "\u28ff" in screen.text
        small = next(line for line in screen.lines() if "\u28ff" in line)
        assert sum("\u2800" <= char <= "\u28ff" for char in small) <= 60 // 5
        for key in ("G", "g", "pagedown", "pageup", ")", "("):
            await screen.press({")": "right_parenthesis", "(": "left_parenthesis"}.get(key, key))
            target = shown.target()
            assert target is not None
            assert any(
                f" {target.name} " in line or target.name in line for line in screen.lines()[2:-1]
            )

    play(ref, act, size=(60, 20))


@pytest.mark.slow
@pytest.mark.parametrize("size", [(63, 27), (80, 24), (200, 50)], ids=str)
@pytest.mark.parametrize("plain", [False, True], ids=["unicode", "ascii"])
def test_rendered_screen_parses_back_to_the_graph(
    ref: Home, size: tuple[int, int], plain: bool
) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        await screen.press("=")
        for _ in range(6):
            if not shown.graph_widget.sketch.fits:  # type: ignore[union-attr]
                await screen.press("left_curly_bracket")
        assert shown.graph_widget.sketch.fits  # type: ignore[union-attr]
        for item in [Item("merge"), Item("merge.do-audit.do", True)]:
            if not plain:
                shown.graph_widget.go(item)
            read_back(screen, plain)

    play(ref, act, size, CockpitOptions(ascii=plain))


def read_back(screen: Screen, plain: bool) -> None:
    graph_widget = view(screen).graph_widget
    assert graph_widget.sketch is not None
    drawing = graph_widget.sketch.drawing
    if plain:
        graph_widget.cursor = None
        graph_widget.draw()
        rows = [line.text for line in graph_widget.lines]
    else:
        rows = [line.text.translate(LIGHT) for line in graph_widget.lines]
    margin = max(0, (graph_widget.size.width - drawing.layout.width) // 2)
    rows = [row[margin:] for row in rows[(graph_widget.size.height - drawing.layout.height) // 2 :]]
    lines = Reader(rows, drawing.picture, ASCII if plain else UNICODE).read()
    seen = Counter((line.source, line.target) for line in lines)
    assert seen == Counter((edge.source, edge.target) for edge in drawing.graph.edges)


@pytest.mark.slow
def test_walking_reaches_every_card(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        graph_widget = shown.graph_widget
        assert graph_widget.sketch is not None
        assert graph_widget.cursor is not None
        seen, ahead = {graph_widget.cursor}, [graph_widget.cursor]
        while ahead:
            here = ahead.pop()
            for side in Side:
                graph_widget.go(here)
                if graph_widget.walk(side) and graph_widget.cursor not in seen:
                    seen.add(graph_widget.cursor)
                    ahead.append(graph_widget.cursor)
        assert {Item(v.name) for v in graph_widget.sketch.graph.vertices} <= seen

    play(ref, act)


@pytest.mark.slow
def test_a_new_processor_leaves_the_others_where_they_are(ref: Home) -> None:
    async def act(screen: Screen) -> None:
        shown = await open_graph(screen, "ref")
        before = dict(shown.graph_widget.sketch.drawing.layout.boxes)  # type: ignore[union-attr]
        more = reference()
        more["processors"]["sink_mail"] = more["processors"]["audit"]
        more["plugs"].append("score.do -> sink_mail.do")
        ref.apply(more)
        shown.read_again()

        def boxes() -> Any:
            return shown.graph_widget.sketch.drawing.layout.boxes  # type: ignore[union-attr]

        # A reading that was under way does not know of it yet.
        await screen.until(lambda: "sink_mail" in boxes(), "the new processor")
        after = boxes()
        for one in before:
            for two in before:
                if before[one].y == before[two].y and after[one].y == after[two].y:
                    assert (before[one].x < before[two].x) == (after[one].x < after[two].x)

    play(ref, act)


@pytest.mark.slow
def test_the_path_of_a_run_follows_its_hops(home: Home) -> None:
    begun = home.clock.now() - timedelta(seconds=30)
    sent = [
        stores.finished_commit(
            f"{number:032x}", network="shop", run_id="f" * 32, socket=f"{name}.do",
            plug=plug, status=CallStatus.FINISHED,
            sent_at=begun + timedelta(seconds=number),
            received_at=begun + timedelta(seconds=number),
            started_at=begun + timedelta(seconds=number + 0.5),
            finished_at=begun + timedelta(seconds=number + 0.75), duration=0.25,
        )
        for number, (name, plug) in enumerate([("parse", ""), ("store", "parse.do-store.do")])
    ]  # fmt: skip
    home.control.store.traffic.recorder.commit(sent)

    async def act(screen: Screen) -> None:
        await screen.type(":path call/" + "0" * 32)
        await screen.press("enter")
        await screen.until_shows("2 calls, ran 500ms")
        assert "500ms wait" in screen.text
        assert "parse  1 call, ran 250ms" in screen.text
        await screen.press("n")
        await screen.until_shows("1 message, waited 500ms")
        await screen.press("n")
        await screen.until_shows("store  1 call, ran 250ms")
        await screen.press("G")
        await screen.until_shows("not part of this run")
        assert view(screen).command().startswith("flowctl trace ffff")

    play(home, act)
