"""An application opens as the graph of its tasks, each with its own figures."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from tests.support import sample_applications, screen, stores
from tests.support.sample_applications import FAILING, HEAVY, UNUSED
from tests.support.screen import Home, Screen


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with screen.home(tmp_path / "home") as made:
        yield made


async def open_graph(shown: Screen, network: str) -> Graph:
    shown.main_screen.command_line.run(f"graph {network}")
    await shown.until_shows(" tasks ─")
    await shown.ready()
    view = shown.main_screen.view
    assert isinstance(view, Graph)
    await shown.until(
        lambda: view.seen and view.seen.sketch.request == view.graph_request(), "the layout"
    )
    return view


@pytest.mark.slow
@pytest.mark.parametrize("size", [(80, 24), (120, 40)])
def test_order_flow_fits_with_rates_and_triggers(home: Home, size: tuple[int, int]) -> None:
    sample_applications.orders(home.control)

    async def play(shown: Screen) -> None:
        view = await open_graph(shown, "orders")
        for text in (
            "receive",
            "price",
            "bill",
            "review",
            "charge",
            "3.1/s",
            "webhook",
            "cron 0 3 * * *",
        ):
            await shown.until_shows(text)
        assert view.graph_widget.sketch
        assert view.graph_widget.sketch.fits
        assert "running" not in shown.text
        view.go_to(Item("tasks.report"))
        await shown.until_shows("○ Idle")
        await shown.press("{")
        await shown.until_shows("2 running")

    home.play(play, size=size)


@pytest.mark.slow
@pytest.mark.parametrize("size", [(80, 24), (120, 40)])
def test_only_the_task_that_takes_the_time_is_marked(home: Home, size: tuple[int, int]) -> None:
    sample_applications.saas(home.control)

    async def play(shown: Screen) -> None:
        view = await open_graph(shown, "saas")
        assert view.graph_widget.cursor == Item(HEAVY)
        await shown.until(lambda: re.search("sync_report +▲ bottleneck", shown.text), "the verdict")
        assert len(re.findall("▲ (?:bottleneck|slow)", shown.text)) == 1
        assert view.problems() == [Item(FAILING), Item(HEAVY)]
        view.go_to(Item(UNUSED))
        await shown.until_shows("▲ sync_report limits")
        assert "Bottleneck" not in shown.text
        await shown.press("b")
        assert view.graph_widget.cursor == Item(HEAVY)

    home.play(play, size=size)


@pytest.mark.slow
def test_keys_on_a_task_show_its_failure_and_scale_its_processor(home: Home) -> None:
    sample_applications.saas(home.control)

    async def play(shown: Screen) -> None:
        view = await open_graph(shown, "saas")
        await shown.press("+", "enter")
        flows = home.control.store.flows
        await shown.until(lambda: flows.processor("tasks", "saas").spec.concurrency == 3, "scaled")
        view.go_to(Item(FAILING))
        await shown.press("m")
        await shown.until_shows("KeyError: 'mug'")
        assert shown.main_screen.view is view
        assert view.enlarged
        await shown.press("escape")
        view.go_to(Item(UNUSED))
        await shown.press("m")
        await shown.until_shows("no messages")

    home.play(play, size=(120, 40))


@pytest.mark.slow
@pytest.mark.parametrize("width", [80, 110])
def test_table_of_tasks_shows_all_figures_and_leads_to_the_failure(home: Home, width: int) -> None:
    sample_applications.saas(home.control)

    async def play(shown: Screen) -> None:
        await open_graph(shown, "saas")
        await shown.until_shows("3 all tasks")
        await shown.press("3")
        await shown.until_shows("P95")
        titles, first, *_ = (row.split() for row in shown.content())
        assert {"TASK", "RATE", "FAIL", "P50", "P95", "WAIT", "CPU", "MEM"} <= set(titles)
        assert {HEAVY.removeprefix("tasks."), "240"} <= set(first)
        if width > 80:
            assert {"AGE", "TIME"} <= set(titles)
            assert "45s" in first

        await shown.press("down", "m")
        await shown.until_shows("KeyError")

    home.play(play, size=(width, 24))


@pytest.mark.slow
def test_panels_state_no_other_count_than_the_card(home: Home) -> None:
    sample_applications.saas(home.control)
    letters = f"saas.{FAILING}.dead"
    stores.enqueue(home.control, [stores.outgoing(f"late{n}", letters) for n in range(2)])

    async def play(shown: Screen) -> None:
        view = await open_graph(shown, "saas")
        view.go_to(Item(FAILING))
        for text in ("7 dead letters", "dead letters 7", "retry all 7", "KeyError"):
            await shown.until_shows(text)
        assert not re.search(r"5 calls,|all 5|letters 5", shown.text)
        assert "⣿" not in shown.text

    home.play(play, size=(200, 50))
