"""A cluster without networks: the overview leads to the graph, where the first one is built."""

from pathlib import Path

import pytest

from flowctl.features.monitoring.views.overview import OverviewView
from tests.support.screen import Screen, home


@pytest.mark.slow
def test_the_overview_leads_to_the_graph(tmp_path: Path) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("1")
        await screen.until_shows("build a network in the graph")
        view = screen.main_screen.view
        assert isinstance(view, OverviewView)
        for step in ("flowctl demo", "flowctl up -d", "2, then A"):
            await screen.until_shows(step)
        for _ in range(20):
            if view.outline.item and view.outline.item.view == "graph":
                break
            await screen.press("j")
        await screen.press("enter")
        await screen.until_shows("There are no networks yet")
        await screen.until_shows("A add a processor")

    with home(tmp_path / "empty") as made:
        made.play(play)
