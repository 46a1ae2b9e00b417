"""Columns, keys and acts of one's own: from files, checked with their lines, read again without a restart."""

import re
from pathlib import Path

import pytest

from flowctl.errors import Misconfigured
from flowctl.features.alerts.rules.alert_rules import DEFAULTS, rules_of
from flowctl.features.alerts.services.alert_channels import open_channel
from flowctl.tui.app import CockpitOptions
from flowctl.tui.commands import user_config
from flowctl.tui.core.actions import Group
from flowctl.tui.registry import registry
from flowctl.tui.views.all_views import VIEW_TABS
from tests.support.screen import Home, Screen


def complaint(folder: Path) -> str:
    with pytest.raises(Misconfigured) as caught:
        user_config.load(registry(), folder, "", VIEW_TABS)
    return f"{caught.value.message} | {caught.value.remedy}"


@pytest.mark.slow
def test_columns_are_those_of_the_file_and_are_read_again(home: Home) -> None:
    file = home.folder / "views.toml"
    file.write_text(
        '[processors]\ncolumns = ["cpus", {key = "name", title = "WHO", width = 4}, "network"]\n'
        'sort = "-name"\n'
    )

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        assert screen.content()[0].split() == ["CONC.", "WHO▼", "NETWORK"]
        assert screen.content()[1].split() == ["2", "st…e", "shop"]
        file.write_text('[processors]\ncolumns = ["name", "cpux"]\n')
        await screen.type(":reload")
        await screen.press("enter")
        await screen.until_shows('views.toml:2: processors have no column "cpux"')
        assert "STATUS" in screen.content()[0]
        file.write_text("[processors\n")
        await screen.type(":reload")
        await screen.press("enter")
        await screen.until_shows("views.toml:1: ")
        file.write_text("")
        await screen.type(":reload")
        await screen.press("enter")
        await screen.until_shows("keys, columns and plugins reloaded from")
        await screen.until_gone("no column")

    home.play(play, size=(160, 20))


@pytest.mark.parametrize(
    ("file", "text", "expected"),
    [
        ("views.toml", "a = 1", 'views.toml:1: unknown listing "a"'),
        ("views.toml", "\n[procesors]\n", 'views.toml:2: unknown listing "procesors" (did you'),
        ("views.toml", "[ls.qeues]\n", 'unknown listing "qeues" (did you mean "queues"?)'),
        ("views.toml", "[queues]\ncolums = []", 'views.toml:2: unknown key "colums"'),
        ("views.toml", '[queues]\nsort = "name"\ncolumns = "name"', "views.toml:3: columns must be a list"),
        ("views.toml", "[queues]\ncolumns = [\n{width = 4}]", "invalid column"),
        ("keymap.toml", '[keys]\n"look.lgs" = "x"', 'keymap.toml:2: unknown action "look.lgs"'),
        ("keymap.toml", '[keys]\n"worker.kill" = "x"', "x is harmless in vim, less or tmux"),
        ("keymap.toml", '[keys]\n"stage.less" = ["-",\n "ctrl+d"]', "keymap.toml:3: stage.less changes"),
        ("keymap.toml", '[keys]\n"look.logs" = "pgup"', 'unknown key "pgup" (did you mean'),
        ("keymap.toml", 'preset = "emacs"', "keymap.toml:1: unknown keymap preset"),
        ("plugins.toml", '[a]\nkey="T"', "plugins.toml:1: a needs exactly one of command, run and shell"),
        ("plugins.toml", '[a]\nrun="ssh"', "plugins.toml:2: a: run is a list of words"),
        ("plugins.toml", '[a]\nkeys="T"', "plugins.toml:2: a: invalid setting keys = 'T'"),
        ("plugins.toml", '[a]\ncommand="queues"', "plugins.toml:2: a: command must begin with a colon"),
        ("plugins.toml", '[a]\nrun=["x"]\non="hots"', 'plugins.toml:3: a: unknown kind "hots"'),
        ("plugins.toml", '[a]\nrun=["x"]\nin="queus"', 'plugins.toml:3: a: unknown view "queus"'),
        ("plugins.toml", '[a]\nkey="d"\nrun=["x"]\non="agent"', "plugins.toml:2: a: d is already bound to look.describe"),
        ("plugins.toml", '[a]\nkey=":"\nrun=["x"]', "plugins.toml:2: a: : is already bound to prompt.command"),
        ("plugins.toml", '[a]\nkey="ctrl+z"\nrun=["x"]', "does not work in every terminal"),
        ("plugins.toml", '[a]\nkey="B"\nrun=["x"]', "are for changes only"),
        ("plugins.toml", '[a]\nkey="T"\nrun=["x"]\ndangerous=true', "are for changes only"),
        ("plugins.toml", '[a]\nkey="T"\nrun=["x"]\n[b]\nkey="T"\nrun=["y"]', "T is already bound"),
    ],
)  # fmt: skip
def test_invalid_configuration_is_reported_with_its_line(
    tmp_path: Path, file: str, text: str, expected: str
) -> None:
    (tmp_path / file).write_text(text)
    assert expected in complaint(tmp_path)


@pytest.mark.slow
def test_keys_are_bound_by_ids_that_the_cockpit_lists(home: Home) -> None:
    file = Path(home.settings.paths.config).parent / "keymap.toml"
    file.write_text('[keys]\n"processor.restart" = ["R", "f5"]\n"look.logs" = "T"\n')

    async def play(screen: Screen) -> None:
        await screen.type(":keymap")
        await screen.press("enter")
        await screen.until_shows("All actions with their IDs and keys")
        await screen.type("/look.log")
        await screen.until(
            lambda: any("look.logs" in row and " T " in row for row in screen.lines()), "its key"
        )

    home.play(play, size=(140, 30))


@pytest.mark.parametrize(
    ("plugin", "view", "kind"),
    [
        ('key="B"\non="processor"\ndangerous=true', "processors", "processor"),
        ('key="K"\non="network"\ndangerous=true', "networks", "network"),
        ('key="A"\nin="graph"\non="processor"\ndangerous=true', "graph", "processor"),
        ('key="v"\nin="processors"', "processors", "processor"),
    ],
)
def test_a_plugin_keeps_a_key_that_a_newer_action_has(tmp_path, plugin, view, kind):
    (tmp_path / "plugins.toml").write_text(f'[mine]\nrun=["x"]\n{plugin}')
    found = user_config.load(registry(), tmp_path, "", VIEW_TABS)
    scopes = next(tab.scopes for tab in VIEW_TABS if tab.name == view)
    actions = found.registry.active(scopes, kind)
    (key,) = found.registry["plugin.mine"].keys
    assert found.keymap.among(actions).find(key, actions, None).id == "plugin.mine"


PLUGINS = """
[dead]
key = "T"
words = "dead letters"
command = ":queues /role=dead"

[say]
key = "I"
words = "tell of it"
on = "processor"
run = ["echo", "it is", "{network}/{name} with {cpus}", "$(id)"]

[behind]
key = "B"
words = "touch a file"
on = ["processor"]
shell = "echo {name} $FLOWCTL_READONLY >> FILE; echo touched {name}"
dangerous = true
background = true
"""


@pytest.mark.slow
def test_plugins_run_commands_and_programs_on_the_selected_object(home: Home) -> None:
    file = home.folder / "touched"
    (home.folder / "plugins.toml").write_text(PLUGINS.replace("FILE", str(file)))

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("I")
        await screen.until_shows("it is shop/mail with 2 $(id)")
        await screen.press("escape")
        await screen.until_shows("3 processors")
        await screen.press("B")
        await screen.until_shows("$ echo mail $FLOWCTL_READONLY")
        await screen.press("enter")
        assert not file.exists()
        await screen.press("space", "space", "B")
        await screen.until_shows("touch a file, 2 times")
        await screen.press("y")
        await screen.until_shows("behind: done: touched")
        await screen.until(lambda: len(file.read_text().splitlines()) == 2, "two lines")
        await screen.press("U", "T")
        await screen.until_shows("/role=dead")

    home.play(play)


@pytest.mark.slow
def test_plugins_are_explained_and_found(home: Home) -> None:
    (home.folder / "plugins.toml").write_text(PLUGINS)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("?")
        await screen.until_shows("Plugins")
        await screen.until_shows("tell of it")
        await screen.press("escape", ";")
        await screen.type("tell of")
        await screen.until_shows("plugin.say")

    home.play(play, size=(100, 60))


@pytest.mark.slow
def test_dangerous_plugin_is_rejected_in_read_only_mode(home: Home) -> None:
    file = home.folder / "touched"
    (home.folder / "plugins.toml").write_text(PLUGINS.replace("FILE", str(file)))

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("B")
        await screen.until_shows("read-only mode: changes are disabled")
        assert not file.exists()

    home.play(play, wishes=CockpitOptions(readonly=True))


def test_documented_configuration_examples_load(home: Home, tmp_path: Path) -> None:
    docs = Path(__file__).parents[2] / "docs"
    names = ("reference/cockpit.md", "guides/alerts.md", "reference/monitoring.md")
    page = "".join((docs / name).read_text() for name in names)
    columns, keymap, keys, rules = re.findall(
        r"^```toml\n(.*?)^```$", page, re.MULTILINE | re.DOTALL
    )
    (tmp_path / "views.toml").write_text(columns)
    (tmp_path / "keymap.toml").write_text(keymap)
    (tmp_path / "plugins.toml").write_text(keys)
    found = user_config.load(registry(), tmp_path, "", VIEW_TABS)
    plugins = {action.id for action in found.registry if action.group is Group.PLUGINS}
    assert plugins == {"plugin.ssh", "plugin.dead", "plugin.page"}
    assert found.layouts.of("ls.queues").columns
    urls = re.findall(r"^\| `\w+` \| `((?:slack|smtp|socket)\S+)` \|$", page, re.MULTILINE)
    opened = [open_channel(home.control, re.split("[:+]", url)[0], url) for url in urls]
    assert [channel.options.severity for channel in opened] == ["warning", "warning", "critical"]
    named = {rule.name for rule in rules_of(rules)}
    assert "orders-wait" in named
    assert all(f"`{rule.name}`" in page for rule in DEFAULTS)
