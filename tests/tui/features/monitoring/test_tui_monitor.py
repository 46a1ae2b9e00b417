"""The charts of a whole network, and pages of pinned charts."""

import pytest

from flowctl.services.networks import pages
from tests.support import sample_cluster
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_charts_are_pinned_to_pages_that_can_be_renamed_and_deleted(home: Home) -> None:
    sample_cluster.fill(home.control)

    def stored() -> dict[str, list[str]]:
        found = pages.of(home.control, "orders").items()
        return {name: [f"{pin.name} {pin.chart}".strip() for pin in pins] for name, pins in found}

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":monitor network/orders")
        await screen.until_shows("━ waiting 1,180")
        await screen.until_shows("↓ 5 more")
        await screen.press("right", "A", "enter")
        await screen.until_shows("[all charts] main")
        await screen.type("/enrich")
        await screen.press("enter")
        await screen.until_shows("━ out 16/s")
        await screen.press("enter")
        await screen.until_shows("p99")
        await screen.type("/duration")
        await screen.press("enter", "A", "enter", "escape")
        await screen.until(lambda: stored() == {"main": ["waiting", "enrich duration"]}, "both")
        await screen.press("r", ">")
        await screen.until_shows("enrich duration")
        await screen.press("M", "o", "k", "enter")
        await screen.until_shows("[ok]")
        await screen.press("D")
        await screen.until_gone("orders waiting")
        assert stored() == {"ok": ["enrich duration"]}
        await screen.press(*";page.delete", "enter", "y")
        await screen.until_shows("[all charts]")
        assert stored() == {}

    home.play(play, size=(80, 24))
