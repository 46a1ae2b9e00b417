"""What every view looks like, cell by cell, in sizes and themes; the files are for looking at, too: any browser
shows them, and `tests/support/svg.py` says how they are read.

`make screens` writes them again: look at the difference.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.model.cluster.alerts import Alert
from flowctl.tui.app import CockpitOptions
from flowctl.tui.core.view_history import RENAMED, History, ViewLocation
from flowctl.tui.views.all_views import VIEW_TABS
from tests.screens import complete_picture, picture
from tests.support import sample_cluster, screen
from tests.support.editors import save_in_editor
from tests.support.screen import Home, Screen

FOLDER = Path(__file__).parent / "pictures"
SIZES = ((80, 24), (120, 40), (200, 50))
MAIN = ("overview", "graph", "processors", "calls", "call", "trace", "logs", "stats")
"""The views that have a picture in every size; the others have one in the smallest."""
LOOKS = {"light": CockpitOptions(theme="light"), "ascii": CockpitOptions(ascii=True)}
ABOUT = {
    "describe": ":describe proc/orders/enrich",
    "yaml": ":yaml proc/orders/enrich",
    "stats": ":stats agent/h1",
    "call": f":call call/{sample_cluster.id_of('call', 7)}",
    "trace": f":trace run/{sample_cluster.id_of('run', 2)}",
    "peek": ":peek q/orders.mail.send.dead",
    "users": ":users q/orders.store.save",
}
"""How views that need an object are opened; those that are not here have pictures of their own."""


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    """A busy afternoon."""
    with screen.home(tmp_path_factory.mktemp("pictures") / "home") as made:
        sample_cluster.fill(made.control)
        yield made


async def compare(name: str, shown: Screen) -> None:
    file = FOLDER / f"{name}.svg"
    if os.environ.get("FLOWCTL_PICTURES") == "write":
        FOLDER.mkdir(exist_ok=True)
        file.write_text(await complete_picture(shown))
    expected = file.read_text()
    with suppress(AssertionError):  # the comparison below shows the difference
        await shown.until(lambda: picture(shown) == expected, name)
    assert picture(shown) == expected, f"{file} differs; read this file's docstring"


def raise_alerts(home: Home) -> list[Alert]:
    """Return what the rules of the house say of that afternoon."""
    found = [
        (
            "no-worker",
            "processor",
            "orders",
            "store",
            "orders/store is pending, concurrency 0 of 2: no agent has 2 free slots",
            0.0,
            95,
        ),
        (
            "dead-letters",
            "queue",
            "orders",
            "orders.mail.send.dead",
            "3 dead letters in orders.mail.send.dead",
            3.0,
            40,
        ),
    ]
    return [
        Alert(
            rule=rule, kind=kind, network=network, object=name, severity="critical",
            at=home.clock.now() - timedelta(seconds=age), value=value,
            sentence=what,
        )
        for rule, kind, network, name, what, value, age in found
    ]  # fmt: skip


async def open_view(shown: Screen, word: str) -> None:
    """Open a view from the start view: the way there is shown in the header."""
    shown.main_screen.history = History(
        ViewLocation("networks" if word == "overview" else "overview")
    )
    shown.main_screen.command_line.run(ABOUT.get(word, f":{word}"))
    await shown.until(lambda: shown.main_screen.view.view_name == RENAMED.get(word, word), word)
    await shown.ready()
    if word == "errors":
        await shown.until_shows("against successful calls")
    if word == "clusters":
        await shown.until_shows("default  error")


PICTURED = [
    tab.name
    for tab in VIEW_TABS
    if (not tab.needs_object or tab.name in ABOUT) and tab.name not in ("alerts", "versions")
] + ["call"]


@pytest.mark.slow
@pytest.mark.parametrize(("width", "height"), SIZES)
def test_every_view_matches_its_snapshot(filled: Home, width: int, height: int) -> None:
    async def play(shown: Screen) -> None:
        for word in PICTURED if (width, height) == SIZES[0] else MAIN:
            await open_view(shown, word)
            await compare(f"{word}-{width}x{height}", shown)

    filled.play(play, size=(width, height))


@pytest.mark.slow
@pytest.mark.parametrize("look", LOOKS)
def test_light_theme_and_ascii_match_their_snapshots(filled: Home, look: str) -> None:
    async def play(shown: Screen) -> None:
        for word in MAIN[:3]:
            await open_view(shown, word)
            await compare(f"{word}-120x40-{look}", shown)

    filled.play(play, size=(120, 40), wishes=LOOKS[look])


@pytest.mark.slow
def test_alerts_match_their_snapshot(tmp_path: Path) -> None:
    """On an afternoon of their own: what is raised stands in the feed of events, too."""

    async def play(shown: Screen) -> None:
        await open_view(shown, "alerts")
        await compare("alerts-80x24", shown)

    with screen.home(tmp_path / "home") as made:
        sample_cluster.fill(made.control)
        made.control.store.alerts.change(raise_alerts(made), [])
        made.play(play, size=(80, 24))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["help", "palette", "dialog", "staged", "marked", "beside"])
def test_dialogs_and_chips_match_their_snapshots(filled: Home, name: str) -> None:
    keys = {
        "help": "?",
        "palette": ";",
        "dialog": "*K",
        "staged": "+++",
        "marked": " j V/ru",
        "beside": "|",
    }
    names = {"?": "question_mark", ";": "semicolon", "*": "asterisk", "+": "plus", " ": "space",
             "/": "slash"}  # fmt: skip

    async def play(shown: Screen) -> None:
        await shown.press("^")
        await shown.until_shows("6 processors")
        await shown.press(*[names.get(key, key) for key in keys[name]])
        if name == "beside":
            await shown.until_shows("deployed concurrency")
        await compare(f"{name}-80x24", shown)

    filled.play(play, size=(80, 24))


@pytest.mark.slow
def test_draft_and_form_match_their_snapshots(tmp_path: Path) -> None:
    """The first flow of README.md, before it is applied."""
    code = ["def total(order): ...\n", "def receipt(order): ...\n"]

    async def play(shown: Screen) -> None:
        save_in_editor(shown, lambda _text: code.pop(0))
        await shown.press("2")
        await shown.until_shows("There are no networks yet")
        for name in ("shop/price", "till"):
            await shown.press("A")
            await shown.type(name)
            await shown.press("enter", "enter")
            await shown.until_shows(f"{name.rpartition('/')[2]}  + added")
        await shown.press("g", "C", "enter")
        await shown.until_shows("draft: 2 processors, 1 plug added")
        await compare("draft-80x24", shown)
        await shown.press("S", "j", "j")
        await compare("form-80x24", shown)

    with screen.home(tmp_path / "home") as made:
        made.play(play, size=(80, 24))


@pytest.mark.slow
@pytest.mark.parametrize(
    "wishes", [CockpitOptions(ascii=True), CockpitOptions(theme="mono")], ids=["ascii", "mono"]
)
def test_without_unicode_and_without_colour(filled: Home, wishes: CockpitOptions) -> None:
    async def play(shown: Screen) -> None:
        await shown.press("6")
        await shown.until_shows("queues")
        await shown.press("greater_than_sign", "question_mark")
        assert shown.text.isascii() or not wishes.ascii
        for strip in shown.app.screen._compositor.render_strips():
            colours = [part.style.color for part in strip if part.style and part.style.color]
            assert wishes.theme != "mono" or all(colour.is_default for colour in colours)

    filled.play(play, size=(80, 24), wishes=wishes)


@pytest.mark.slow
def test_a_picture_can_be_saved_as_svg(filled: Home) -> None:
    async def play(shown: Screen) -> None:
        saved = shown.app.export_screenshot(title="flowctl")
        assert saved.startswith("<svg")
        assert "orders/mail" in saved

    filled.play(play)
