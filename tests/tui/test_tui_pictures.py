"""What every view looks like, cell by cell, in sizes and themes; the files are for looking at, too: any browser
shows them, and `tests/svg.py` says how they are read.

`FLOWCTL_PICTURES=write pytest tests/tui/test_tui_pictures.py` writes them anew: look at the difference.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest
from rich.segment import Segment

from flowctl.model.cluster.alerts import Alert
from flowctl.tui.app import CockpitOptions
from flowctl.tui.core.view_history import History, ViewPlace
from flowctl.tui.views import VIEWS
from tests import sample_cluster, screen, screens, svg
from tests.screen import Home, Screen

FOLDER = Path(__file__).parent / "pictures"
SIZES = ((60, 20), (80, 24), (200, 50))
THEMES = ("dark", "light")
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
VARYING = re.compile(r'"?[0-9a-f]{32}"?')


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    """A busy afternoon."""
    with screen.home(tmp_path_factory.mktemp("pictures") / "home") as made:
        sample_cluster.fill(made.control)
        yield made


def picture(shown: Screen) -> str:
    """Return the screen as an SVG."""
    rows = [mask_ids(list(strip)) for strip in shown.app.screen._compositor.render_strips()]
    return svg.write(rows, shown.app.ansi_theme)


def mask_ids(row: list[Segment]) -> list[Segment]:
    """Return a row with the same in place of every id, which may have been quoted; as wide as before."""
    reported = [Segment(VARYING.sub("x" * 32, text), style) for text, style, _ in row]
    lost = sum(part.cell_length for part in row) - sum(part.cell_length for part in reported)
    return [*reported, Segment(" " * lost, row[-1].style)]


async def compare(name: str, shown: Screen) -> None:
    file = FOLDER / f"{name}.svg"
    if os.environ.get("FLOWCTL_PICTURES") == "write":
        FOLDER.mkdir(exist_ok=True)
        file.write_text(picture(shown))
    expected = file.read_text()
    with suppress(AssertionError):  # the comparison below shows the difference
        await shown.until(lambda: picture(shown) == expected, name)
    assert picture(shown) == expected, f"{file} differs; read this file's docstring"


async def compare_all(name: str, shown: Screen) -> None:
    """Compare what is shown in every theme, first in the one that is worn."""
    for theme in sorted(THEMES, key=lambda theme: theme != shown.app.color_theme.name):
        if theme != shown.app.color_theme.name:
            shown.app.set_theme(theme)
            await shown.pilot.pause()
        await compare(f"{name}-{theme}", shown)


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


def opening_keys(word: str) -> str:
    return ABOUT.get(word, f":{word}")


PICTURED = [
    view.word
    for view in VIEWS
    if (not view.needs or view.word in ABOUT) and view.word not in ("alerts", "versions")
]


@pytest.mark.parametrize(("width", "height"), SIZES)
def test_every_view_matches_its_snapshot(filled: Home, width: int, height: int) -> None:
    async def play(shown: Screen) -> None:
        for word in PICTURED:
            shown.main_screen.history = History(
                ViewPlace("flows")
            )  # the way here is no matter of the view
            shown.main_screen.command_line.run(opening_keys(word))
            await shown.until(lambda word=word: shown.main_screen.view.word == word, word)  # type: ignore[misc]
            await shown.ready()
            if word == "clusters":
                await shown.until_shows("default  error")
            await compare_all(f"{word}-{width}x{height}", shown)

    filled.play(play, size=(width, height))


@pytest.mark.parametrize(("width", "height"), SIZES)
def test_alerts_match_their_snapshot(tmp_path: Path, width: int, height: int) -> None:
    """On an afternoon of their own: what is raised stands in the feed of events, too."""

    async def play(shown: Screen) -> None:
        await shown.until_shows("! 2 alerts")
        shown.main_screen.command_line.run(":alerts")
        await shown.until(lambda: shown.main_screen.view.word == "alerts", "alerts")
        await shown.ready()
        await compare_all(f"alerts-{width}x{height}", shown)

    with screen.home(tmp_path / "home") as made:
        sample_cluster.fill(made.control)
        made.control.store.alerts.change(raise_alerts(made), [])
        made.play(play, size=(width, height))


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
        await shown.press("5")
        await shown.until_shows("6 processors")
        await shown.press(*[names.get(key, key) for key in keys[name]])
        if name == "beside":
            await shown.until_shows("deployed concurrency")
        await compare_all(f"{name}-80x24", shown)

    filled.play(play, size=(80, 24))


def test_draft_and_form_match_their_snapshots(tmp_path: Path) -> None:
    """The first flow of README.md, before it is applied."""
    code = ["def total(order): ...\n", "def receipt(order): ...\n"]

    async def play(shown: Screen) -> None:
        shown.main_screen.processor_editor.open = lambda _text: code.pop(0)
        await shown.press("3")
        await shown.until_shows("There are no networks yet")
        for name in ("shop/price", "till"):
            await shown.press("A")
            await shown.type(name)
            await shown.press("enter", "enter")
            await shown.until_shows(f"{name.rpartition('/')[2]}  + added")
        await shown.press("g", "C", "enter")
        await shown.until_shows("draft: 2 processors, 1 plug added")
        await compare_all("draft-80x24", shown)
        await shown.press("S", "j", "j")
        await compare_all("form-80x24", shown)

    with screen.home(tmp_path / "home") as made:
        made.play(play, size=(80, 24))


@pytest.mark.parametrize(
    "wishes", [CockpitOptions(ascii=True), CockpitOptions(theme="mono")], ids=["ascii", "mono"]
)
def test_without_unicode_and_without_colour(filled: Home, wishes: CockpitOptions) -> None:
    async def play(shown: Screen) -> None:
        await shown.press("4")
        await shown.until_shows("queues")
        await shown.press("greater_than_sign", "question_mark")
        assert shown.text.isascii() or not wishes.ascii
        for strip in shown.app.screen._compositor.render_strips():
            colours = [part.style.color for part in strip if part.style and part.style.color]
            assert wishes.theme != "mono" or all(colour.is_default for colour in colours)

    filled.play(play, size=(80, 24), wishes=wishes)


def test_a_picture_can_be_saved_as_svg(filled: Home) -> None:
    async def play(shown: Screen) -> None:
        saved = shown.app.export_screenshot(title="flowctl")
        assert saved.startswith("<svg")
        assert "orders/mail" in saved

    filled.play(play)


def test_the_page_of_screens_shows_the_pictures() -> None:
    """Last in this file, so that writing the pictures writes the page from them."""
    if os.environ.get("FLOWCTL_PICTURES") == "write":
        screens.write()
    assert screens.PAGE.read_text() == screens.page(), "run `make screens`"
