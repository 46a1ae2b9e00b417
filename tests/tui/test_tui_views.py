"""Views have tabs, and the names that commands and settings of users contain keep working.

`released_names.json` has the names of version 0.8.0, in which every tab was a view.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import flowctl
from flowctl.tui.commands import commands, user_config
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.registry import registry
from flowctl.tui.views.all_views import VIEW_TABS
from tests.support import sample_cluster
from tests.support.screen import Home, Screen

RELEASED = json.loads(Path(__file__).with_name("released_names.json").read_text())


def test_settings_with_every_released_name_load(tmp_path: Path) -> None:
    keys = "".join(f'"{name}" = "f9"\n' for name in RELEASED["actions"])
    (tmp_path / "keymap.toml").write_text(f"[keys]\n{keys}")
    (tmp_path / "views.toml").write_text("".join(f"[{name}]\n" for name in RELEASED["lists"]))
    plugins = (f'[{view}]\nkey = "O"\nin = "{view}"\nrun = ["x"]\n' for view in RELEASED["views"])
    (tmp_path / "plugins.toml").write_text("".join(plugins))

    config = user_config.load(registry(), tmp_path, "", VIEW_TABS)

    assert all("f9" in config.keymap.of(config.registry[name]) for name in RELEASED["actions"])


def test_two_former_ids_of_one_action_keep_both_keys(tmp_path: Path) -> None:
    (tmp_path / "keymap.toml").write_text('[keys]\n"tree.in" = "i"\n"users.in" = "I"')

    config = user_config.load(registry(), tmp_path, "", VIEW_TABS)

    assert config.keymap.of(config.registry["tree.in"]) == ("i", "I")


@pytest.mark.slow
def test_released_words_open_their_tabs(home: Home) -> None:
    async def play(screen: Screen) -> None:
        names = screen.main_screen.command_line.command_names
        for word, view in RELEASED["words"].items():
            assert commands.parse(word, names) == commands.Open(view), word

        for word in set(RELEASED["about_objects"]) - {"find"}:
            look = commands.parse(f"{word} proc/parse", names)
            assert isinstance(look, commands.Look), word
            assert ViewLocation(look.view).view in screen.main_screen.cockpit.views, word

        assert commands.parse("find a=1 2", names) == commands.Open("runs", "tag=a=1 tag=2")
        for verb in RELEASED["verbs"]:
            assert verb in names.verbs

    home.play(play)


@pytest.mark.slow
def test_a_plugin_is_offered_only_where_its_former_view_was(home: Home) -> None:
    sample_cluster.fill(home.control)
    places = {
        "stats": "stats proc/orders/enrich",
        "monitor": "monitor",
        "workers": "workers",
        "hosts": "hosts",
        "tree": "tree",
        "users": "users q/orders.store.save",
        "find": "find 4711",
        "call": f"describe call/{sample_cluster.id_of('call', 7)}",
        "yaml": "yaml proc/orders/enrich",
    }
    plugins = "".join(f'[{view}]\nin = "{view}"\nrun = ["x"]\n' for view in places)
    Path(home.settings.paths.config).with_name("plugins.toml").write_text(plugins)

    async def play(screen: Screen) -> None:
        for view, command in places.items():
            screen.main_screen.run_command(command)
            await screen.until(lambda: screen.main_screen.view.answered, command)

            offered = [action.id for action in screen.main_screen.active() if "plugin" in action.id]
            assert offered == [f"plugin.{view}"]

        letter = Target("message", "orders.mail.send.dead 1")
        screen.main_screen.navigation.go(ViewLocation("describe", letter))
        assert {"message", "call"} & screen.main_screen.scopes == {"message"}

    home.play(play)


@pytest.mark.slow
def test_arrows_and_clicks_switch_tabs_and_esc_leaves_the_view(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("3", "right")
        await screen.until_shows("tasks · [3 processors] · sockets · plugs · schedules")

        position = screen.heading.index("plugs"), screen.main_screen.view.region.y
        await screen.pilot.click(offset=position)
        await screen.until_shows("[2 plugs]")
        await screen.press("left", "left")
        await screen.until_shows("[3 processors]")

        await screen.press("d")
        await screen.until_shows("describe] · yaml")
        await screen.press("y")
        await screen.until_shows("describe · [")
        await screen.press("escape")
        await screen.until_shows("[3 processors]")

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_the_charts_of_an_object_are_a_page_of_the_monitor(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        screen.main_screen.run_command("stats proc/orders/enrich")
        await screen.until_shows("orders pages")
        await screen.until_shows("[processor enrich] all charts")

        await screen.press(">")
        await screen.until_shows("orders waiting")
        assert "processor.delete" not in [action.id for action in screen.main_screen.active()]

        await screen.press("<")
        await screen.until_shows("p99")

    home.play(play, size=(120, 40))


@pytest.mark.slow
def test_a_view_of_a_feature_can_be_imported_first() -> None:
    root = Path(flowctl.__file__).parent
    users = [
        ".".join(file.relative_to(root.parent).with_suffix("").parts)
        for file in root.glob("features/*/views/*.py")
        if "flowctl.tui.views" in file.read_text()
    ]

    assert users
    for module in users:
        subprocess.run([sys.executable, "-c", f"import {module}"], check=True)
