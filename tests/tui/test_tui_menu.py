"""The menu: everything one can go to, themes that are tried on, and whether anything may be changed."""

import pytest

from flowctl.tui.app import CockpitOptions
from flowctl.tui.widgets.themes import THEMES
from tests.support.screen import Home, Screen


async def at_menu(screen: Screen, *words: str) -> None:
    await screen.press("0")
    await screen.until_shows("read-only")
    for word in words:
        await screen.type(word)


@pytest.mark.slow
def test_menu_leads_to_every_view_and_to_dead_letters(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_menu(screen)
        for tab in screen.main_screen.cockpit.views.values():
            assert tab.needs_object or tab.name in screen.text.split(), tab.name
        await screen.type("schedules")
        await screen.press("enter")
        await screen.until(lambda: screen.main_screen.view.view_name == "schedules", "the view")
        await at_menu(screen, "dead letters")
        await screen.press("enter")
        await screen.until(lambda: screen.main_screen.view.view_name == "queues", "the queues")
        await screen.until_shows("/role=dead ready>0")

    home.play(play, size=(120, 50))


@pytest.mark.slow
def test_themes_are_previewed_during_selection(home: Home) -> None:
    async def play(screen: Screen) -> None:
        names, cockpit = list(THEMES), screen.main_screen.cockpit
        await at_menu(screen, "theme")
        await screen.press("enter")
        await screen.until_shows("Choose a theme")
        for name in names[1:]:
            await screen.press("down")
            assert cockpit.color_theme.name == name
        await screen.press("escape")
        assert cockpit.color_theme.name == names[0]
        await at_menu(screen, "theme")
        await screen.press("enter")
        await screen.type("mono")
        assert cockpit.color_theme.name == "mono"
        await screen.press("enter")
        assert cockpit.color_theme.name == "mono"
        assert "Choose a theme" not in screen.text

    home.play(play, size=(120, 50))


@pytest.mark.slow
def test_read_only_mode_is_shown_and_can_be_enabled(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_menu(screen, "read-only")
        await screen.until_shows("off; Enter turns it on")
        await screen.press("enter")
        await screen.until(lambda: "read-only" in screen.lines()[0], "the top line tells it")
        await at_menu(screen)
        await screen.until_shows("on until you quit")

    home.play(play, size=(120, 50))


@pytest.mark.slow
def test_commands_begin_in_the_menu(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_menu(screen, "plan")
        await screen.press("enter")
        await screen.until(lambda: screen.main_screen.prompt.question, "the line")
        assert screen.lines()[-1].startswith(":plan")
        await screen.press("escape")
        await at_menu(screen, "quit")
        await screen.press("enter")
        await screen.until_shows("Quit the cockpit?")
        await screen.press("n")

    home.play(play, size=(120, 50), wishes=CockpitOptions(readonly=True))


@pytest.mark.slow
def test_tabs_fit_the_smallest_screen_and_are_numbered_in_order(home: Home) -> None:
    keys = {"2": "graph", "3": "tasks", "4": "runs", "5": "errors", "6": "queues", "7": "hosts",
            "8": "logs", "9": "calls", "1": "overview", "#": "tasks", "$": "runs", "!": "errors",
            "~": "networks", "^": "processors", '"': "events", "%": "monitor"}  # fmt: skip

    async def play(screen: Screen) -> None:
        assert screen.lines()[1].split("  ") == [
            " 1 Overview", "2 Graph", "3 Tasks", "4 Runs", "5 Errors", "6 Queues", "7 Hosts",
            "8 Logs", "0 …",
        ]  # fmt: skip
        for key, word in keys.items():
            await screen.type(key)
            await screen.until(lambda word=word: screen.main_screen.view.view_name == word, word)

    home.play(play, size=(80, 24))
