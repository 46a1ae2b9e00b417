"""The user of an App reads app and task in the help, in menus, in dialogs and in messages."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.model.networks.words import OF_APPS, OF_RECIPES
from flowctl.services.networks import environment_removal, recipe_reading, recipes
from flowctl.tui.commands import menu
from flowctl.tui.commands.helping import help_lines, option_lines
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.registry import registry
from tests.support import sample_applications, stores
from tests.support import screen as screens
from tests.support.screen import Home, Screen

RECIPE_WORD = re.compile(r"\b(?:network|socket|plug)s?\b")


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with screens.home(tmp_path / "home") as made:
        sample_applications.orders(made.control)
        yield made


async def open_view(screen: Screen, view: str) -> None:
    await screen.until_shows("all apps")
    screen.main_screen.run_command(view)
    await screen.ready()


def test_only_recipes_have_their_words_in_descriptions() -> None:
    for action in registry():
        assert not RECIPE_WORD.search(action.description(OF_APPS))
        assert action.description(OF_RECIPES) == action.summary


def test_description_of_a_plugin_is_unchanged() -> None:
    plugin = Action("plugin.ping", (), "test the network", Group.PLUGINS)
    assert plugin.description(OF_APPS) == "test the network"


@pytest.mark.slow
def test_help_palette_and_menu(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_view(screen, "graph")
        main = screen.main_screen
        for row in help_lines(list(registry()), screen.app.keymap, main.view):
            assert not RECIPE_WORD.search(row.text)
        assert "choose the cluster and the app" in option_lines(main, "choose the")[0][0].text
        assert "apps          All apps: " in menu.options(main, "apps")[0][0].text
        await screen.press("@")
        await screen.until_shows("Choose a cluster or an app")
        assert not RECIPE_WORD.search(screen.text)

    home.play(play)


@pytest.mark.slow
@pytest.mark.parametrize(
    "view", ["overview", "logs orders", "describe app/orders", "calls", "schedules"]
)
def test_titles_of_views(home: Home, view: str) -> None:
    async def play(screen: Screen) -> None:
        await open_view(screen, view)
        assert not RECIPE_WORD.search(screen.text.lower()), screen.text

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_page_of_a_call(home: Home) -> None:
    finished = stores.finished_commit("c" * 32, network="orders", socket="tasks.price")
    home.control.store.traffic.recorder.commit([finished])

    async def play(screen: Screen) -> None:
        await open_view(screen, f"call call/{finished.call.id}")
        assert "app       orders" in screen.text

    home.play(play)


@pytest.mark.slow
def test_confirmation_and_report(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_view(screen, "apps")
        assert "▸ apps" in screen.text
        assert "1 app" in screen.heading
        assert "TASKS" in screen.text
        await screen.press("X")
        assert "X does nothing on an app" in screen.message
        await screen.press("D")
        await screen.until_shows("delete 1 app")
        assert "delete the app and everything in it" in screen.text
        await screen.press(*"orders", "enter")
        await screen.until_shows("app orders deleted")

    home.play(play)


@pytest.mark.slow
def test_copy_whose_deletion_is_not_complete_is_listed(home: Home) -> None:
    staging = home.control.in_environment("staging")
    copy = recipes.as_copy(staging, recipe_reading.from_values(screens.shop(), "test"))
    recipes.apply(staging, recipes.plan(staging, copy))
    user = home.control.for_user("cli", "flowctl delete environment staging")
    next(environment_removal.remove(user, ["shop--staging"], purge=True))

    async def play(screen: Screen) -> None:
        await open_view(screen, "apps")
        assert re.search("shop--staging +deleting .*delete environment staging", screen.text)

    home.play(play, size=(160, 24))
