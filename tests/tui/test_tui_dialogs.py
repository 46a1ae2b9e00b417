"""Confirmations: the equivalent command can be copied if there is one."""

import pytest

from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_only_a_dialog_with_a_command_offers_to_copy_it(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("q")
        await screen.until_shows("Quit the cockpit?")
        assert "copy the command" not in screen.text
        await screen.press("enter", "^")
        await screen.until_shows("3 processors")
        await screen.press("-", "-", "enter")
        await screen.until_shows("Y: copy the command")
        await screen.press("Y")
        await screen.until_shows("copied: flowctl scale shop/")

    home.play(play)
