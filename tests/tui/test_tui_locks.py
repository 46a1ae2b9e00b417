"""The cockpit shows locks, and refuses to change what another person locked."""

from dataclasses import replace

import pytest

from flowctl.model.cluster.journal import Author
from flowctl.services.cluster import locks, processors
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_locks_are_shown_and_respected(home: Home) -> None:
    ana = replace(home.control, author=Author(who="ana@host", interface="cli"))
    locks.lock(ana, "processor", "shop/mail", "month end")

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("by ana@host")
        await screen.press("2")
        await screen.until_shows("◆ locked")
        await screen.press("/", "mail", "enter")
        await screen.until_shows("locked by ana@host since")
        await screen.press("+", "enter")
        await screen.until_shows("processor mail is locked by ana@host")
        assert processors.find(home.control, "shop/mail").spec.concurrency == 2
        await screen.press("6")
        await screen.until_shows("month end")

    home.play(play)
