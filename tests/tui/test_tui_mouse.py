"""The mouse: never needed, and where it is used it does what stands under it."""

import pytest

from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.bars import key_at, span_at
from tests.support import sample_cluster
from tests.support.screen import Home, Screen


@pytest.fixture
def busy(home: Home) -> Home:
    sample_cluster.fill(home.control)
    return home


async def click(screen: Screen, text: str, line: int = -1) -> None:
    """Click on a text, wherever it stands, or in one line."""
    lines = screen.lines()
    rows = range(len(lines)) if line == -1 else [line % len(lines)]
    y, x = next((y, lines[y].index(text)) for y in rows if text in lines[y])
    await screen.pilot.click(offset=(x, y))
    await screen.pilot.pause()


async def at_processors(screen: Screen) -> None:
    await screen.press("^")
    await screen.until_shows("6 processors")


@pytest.mark.slow
def test_clicking_a_header_sorts_and_clicking_again_reverses(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        for title, first in (("CONC.▼", "enrich"), ("CONC.▲", "mail"), ("CONC.▼", "enrich")):
            await click(screen, "CONC.")
            await screen.until_shows(title)
            assert screen.content()[1].split()[0] == first
        await click(screen, "NAME")
        await screen.until_shows("NAME▲")

    busy.play(play, size=(120, 30))


@pytest.mark.slow
def test_clicking_a_bar_item_runs_its_action(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await click(screen, "describe", line=-1 % 30)
        await screen.until(lambda: screen.main_screen.view.view_name == "describe", "the sheet")
        await click(screen, "processors", line=0)
        await screen.until(lambda: screen.main_screen.view.view_name == "processors", "the way out")
        await screen.until_shows("6 processors")
        await click(screen, "+ -", line=29)
        await screen.until_shows("4→5")
        await click(screen, "discards", line=29)
        await screen.until_gone("4→5")
        await click(screen, "all networks", line=0)
        await screen.until_shows("Choose a cluster or a network")

    busy.play(play, size=(120, 30))


@pytest.mark.slow
def test_dialogs_capture_clicks(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        before = screen.main_screen.view.target()
        await screen.press("0")
        await screen.until_shows("type to search")
        await screen.pilot.click(offset=(1, 8))
        await screen.until_gone("type to search")
        assert screen.main_screen.view.target() == before
        await screen.press("0")
        await screen.until_shows("type to search")
        await click(screen, "7  hosts")
        await screen.until(lambda: screen.main_screen.view.view_name == "hosts", "the hosts")
        await screen.until_shows("3 hosts")

    busy.play(play, size=(120, 40))


@pytest.mark.slow
def test_prompt_is_answered_only_by_clicking_its_labels(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        for words, is_confirmed in (
            ("restart 1 processor", True),
            ("no", False),
            ("y: yes", False),
        ):
            if not screen.main_screen.panel:
                await screen.press("R")
                await screen.until_shows("Are you sure?")
            await click(screen, words)
            assert bool(screen.main_screen.panel) is is_confirmed
        await screen.until_shows("restart requested")
        assert (
            len(
                [
                    notice
                    for notice in screen.main_screen.notices
                    if "restart requested" in notice.text
                ]
            )
            == 1
        )

    busy.play(play, size=(120, 30))


def test_hint_is_clickable_on_its_key_and_its_label() -> None:
    spans = [Span(" "), Span("+ -", Tone.KEY), Span(" scale  ", Tone.DIM), Span("rest")]
    assert [key_at(spans, x) for x in (0, 1, 3, 6, 13, 40)] == ["", "+", "-", "+", "", ""]
    assert span_at(spans, 40) == (-1, 0)
