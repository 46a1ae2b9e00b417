"""The cockpit opens, goes from view to view, and changes what it is told to."""

from pathlib import Path

import pytest
from textual import events

from flowctl.output.render.basics.lines import line
from flowctl.services.cluster import processors
from flowctl.tui.app import CockpitOptions
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_cockpit_opens_at_the_overview_and_confirms_quitting(home: Home) -> None:
    async def play(screen: Screen) -> None:
        assert "flowctl  all networks ▸ overview" in screen.lines()[0]
        await screen.press("q")
        await screen.until_shows("Quit the cockpit?")
        await screen.press("enter")
        await screen.until_gone("Quit the cockpit?")
        assert screen.app.is_running
        await screen.press("q", "y")
        await screen.until(lambda: screen.app._exit, "the end")

    home.play(play)


@pytest.mark.slow
def test_escape_goes_back_and_never_offers_to_quit(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("~")
        await screen.pilot.click(offset=(screen.lines()[1].index("Queues"), 1))
        await screen.until(lambda: screen.main_screen.view.view_name == "queues", "the clicked tab")
        for word in ("networks", "overview", "overview"):
            await screen.press("escape")
            assert (screen.main_screen.view.view_name, screen.main_screen.panel) == (word, None)
        assert screen.message == "this is the first view; q quits"
        assert screen.lines()[-1].endswith("? help  q quit")

    home.play(play)


@pytest.mark.slow
def test_help_begins_with_the_views_and_scrolls(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("question_mark")
        panel = screen.main_screen.panel
        assert [row.text.split()[1] for row in panel.lines[1:16]] == ["Views", *'123456789%"~^0']
        await screen.press("pagedown")
        assert panel.top == panel.size.height - 3
        await screen.press("G")
        assert ":reload" in screen.text
        await screen.press("g")
        assert panel.top == 0

    home.play(play)


@pytest.mark.slow
def test_former_names_of_views_and_actions_work(home: Home) -> None:
    files = {
        "keymap.toml": '[keys]\n"view.flows" = "f2"\n"view.pulse" = "f3"\n"flows.versions" = "f4"',
        "views.toml": '[flows]\ncolumns = ["name"]',
        "plugins.toml": '[start]\nkey = "h"\nin = "flows"\ncommand = ":pulse"',
    }
    folder = Path(home.settings.paths.config).parent
    folder.mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)

    async def play(screen: Screen) -> None:
        for key, word in (
            ("f2", "networks"),
            ("h", "overview"),
            ("f2", "networks"),
            ("f4", "versions"),
            ("f3", "overview"),
        ):
            await screen.press(key)
            await screen.ready()
            assert screen.main_screen.view.view_name == word
            assert word != "networks" or screen.content()[0].split() == ["NAME"]

    home.play(play)


@pytest.mark.slow
def test_flows_can_be_entered_and_left(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("~")
        await screen.until_shows("1 network")
        assert "shop" in screen.content()[1]
        await screen.press("enter")
        await screen.until_shows("3 processors")
        assert "networks ▸ network shop processors" in screen.lines()[0]
        await screen.press("escape")
        await screen.until_shows("1 network")

    home.play(play)


@pytest.mark.slow
def test_concurrency_is_staged_applied_on_enter_and_undone(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("+", "+")
        assert "2→4" in screen.text
        assert processors.find(home.control, "shop/mail").spec.concurrency == 2
        await screen.press("enter")
        await screen.until_shows("shop/mail scaled to concurrency 4")
        await screen.press("z")
        await screen.until_shows("undone: scale")
        assert processors.find(home.control, "shop/mail").spec.concurrency == 2

    home.play(play)


@pytest.mark.slow
def test_confirmation_dialog_defaults_to_no(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("K")
        await screen.until_shows("$ flowctl stop shop/mail")
        await screen.press("enter")
        assert "flowctl stop" not in screen.text
        assert processors.find(home.control, "shop/mail").requested_status == "running"
        await screen.press("K", "y")
        await screen.until_shows("shop/mail is stopped")

    home.play(play)


@pytest.mark.slow
def test_answered_dialog_ignores_further_keys(home: Home) -> None:
    async def play(screen: Screen) -> None:
        done: list[str] = []
        await screen.press("^")
        await screen.until_shows("3 processors")
        screen.main_screen.confirm([line("burn it?")], lambda: done.append("burnt"))
        # At once, before the box has left the screen: the second is for the view.
        for key in "yyjy":
            screen.main_screen.on_key(events.Key(key, key))
        await screen.until(lambda: "burn it?" not in screen.text, "the box is gone")
        assert done == ["burnt"]
        assert screen.main_screen.panel is None
        await screen.press(":")
        screen.main_screen.on_paste(events.Paste("describe proc"))
        await screen.until_shows(":describe proc")

    home.play(play)


@pytest.mark.slow
def test_read_only_changes_nothing(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("P")
        await screen.until_shows("read-only mode: changes are disabled")

    home.play(play, wishes=CockpitOptions(readonly=True))
