"""`e`: the text of an object in an editor, its plan, a yes, and z."""

import pytest

from flowctl.tui.app import CockpitOptions
from flowctl.tui.widgets.code_panel import CodePanel
from tests.support.screen import Home, Screen


async def open_recipe(screen: Screen) -> None:
    await screen.press("e")
    await screen.until_shows("Code of")
    await screen.press("ctrl+r")
    await screen.until_shows("Recipe of processor")


def replace_text(screen: Screen, before: str, after: str) -> None:
    panel = screen.main_screen.panel
    assert isinstance(panel, CodePanel)
    assert before in panel.text
    panel.save(panel.text.replace(before, after))


@pytest.mark.slow
def test_an_edit_shows_its_plan_and_is_applied_by_y(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await open_recipe(screen)
        replace_text(screen, "concurrency: 2", "concurrency: 6")
        await screen.until_shows("Apply this plan?")
        assert "concurrency: 2 -> 6" in screen.text
        assert "$ flowctl edit processor/shop/" in screen.text
        await screen.press("enter")  # Enter alone is a no
        await screen.until_gone("Apply this plan?")
        await open_recipe(screen)
        await screen.until_shows("your last edit")
        await screen.press("ctrl+s")
        await screen.until_shows("Apply this plan?")
        await screen.press("y")
        await screen.until_shows("network shop edited: 0 added, 1 changed")
        slots = {p.name: p.spec.concurrency for p in home.control.store.flows.processors()}
        assert sorted(slots.values()) == [2, 2, 6]
        await screen.press("z")
        await screen.until_shows("undone: edit")

    home.play(play)


@pytest.mark.slow
def test_invalid_edit_is_reported_and_reopened(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await open_recipe(screen)
        replace_text(screen, "concurrency: 2", "concurency: 2")
        await screen.until_shows('unknown key "concurency" (did you mean "concurrency"?)')
        await screen.press("shift+end")
        await screen.type("concurrency: 3")
        await screen.press("ctrl+s")
        await screen.until_shows("concurrency: 2 -> 3")

    home.play(play)


@pytest.mark.slow
def test_editing_without_a_terminal_is_reported(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("e")
        await screen.until_shows("Code of")
        await screen.press("ctrl+o")
        await screen.until_shows("no terminal is available for an editor")

    home.play(play)


@pytest.mark.slow
def test_read_only_user_cannot_edit(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("e")
        await screen.until_shows("read-only")

    home.play(play, wishes=CockpitOptions(readonly=True))
