"""What a user does in the editor of the cockpit, and with the question after it."""

from collections.abc import Callable

from flowctl.tui.main_screen import MainScreen
from flowctl.tui.widgets.code_panel import CodePanel
from flowctl.tui.widgets.panels import Panel
from tests.support.screen import Screen


def save_in_editor(shown: Screen, edit: Callable[[str], str]) -> None:
    """From now on, replace the text of each editor that opens, and save it."""
    screen = shown.main_screen

    def open_panel(panel: Panel) -> None:
        MainScreen.open_panel(screen, panel)
        if isinstance(panel, CodePanel):
            panel.save(edit(panel.text))

    screen.open_panel = open_panel


async def confirm_draft(shown: Screen) -> None:
    """Answer the question before a draft is applied."""
    await shown.until_shows("Apply this draft?")
    await shown.press("y")
