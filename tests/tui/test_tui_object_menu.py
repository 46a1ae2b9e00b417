"""The list of the actions of an object, opened and used with the mouse."""

import pytest

from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph


async def click(shown: Screen, text: str, button: int = 1) -> None:
    row = next(number for number, line in enumerate(shown.lines()) if text in line)
    await shown.pilot.click(offset=(shown.lines()[row].index(text), row), button=button)
    await shown.pilot.pause()


@pytest.mark.slow
def test_all_actions_of_an_object_have_a_place_to_click(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        await click(shown, "store")
        await click(shown, "flowctl")
        await click(shown, "all actions for processor store")
        await shown.until_shows("Actions for processor store")
        offered = {
            words[1]
            for line in shown.main_screen.panel.lines
            if len(words := line.text.split()) > 2
        }
        assert {"E", "M", "B", "Space", "W"} <= offered
        await click(shown, "mark the processor")
        await shown.until_shows("* marked")
        await click(shown, "mail", button=3)
        await shown.until_shows("Actions for processor mail")
        await click(shown, "move a processor")
        await shown.until_shows("rename mail to: ")

    home.play(play, size=(120, 40))
