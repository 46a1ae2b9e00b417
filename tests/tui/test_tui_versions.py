"""The versions of a network: opened from it, compared and restored, in a terminal of 80x24."""

from dataclasses import replace

import pytest

from flowctl.model.cluster.journal import Author
from flowctl.services.cluster import processors
from tests.support.screen import Home, Screen
from tests.tui.test_tui_pictures import SIZES, compare


def change(made: Home) -> None:
    """Make three versions."""
    for comment, amount in (("for christmas", "4"), ("", "6"), ("christmas is over", "2")):
        made.clock.pass_by(3600)
        author = Author(who="ana@desk", interface="cli", comment=comment)
        processors.scale(replace(made.control, author=author), "shop/mail", amount)
    made.clock.pass_by(60)


def concurrency(made: Home) -> int:
    return processors.find(made.control, "shop/mail").spec.concurrency


@pytest.mark.slow
def test_a_version_is_compared_and_restored(home: Home) -> None:
    change(home)

    async def play(screen: Screen) -> None:
        await screen.press("~")
        await screen.until_shows("1 network")
        await screen.press("v")
        await screen.until_shows("3 versions")
        assert "for christmas" in screen.text
        assert "mail concurrency 4 > 6" in screen.text
        await screen.press("j", "enter")
        await screen.until_shows("Changed since then")
        assert "+concurrency: 6" in screen.text
        await screen.press("escape")
        await screen.until_shows("3 versions")
        await screen.press(*":restore", "enter")
        await screen.until_shows("flowctl restore shop@2 -y")
        await screen.until_shows("concurrency: 2 -> 6")
        assert concurrency(home) == 2
        await screen.press("y")
        await screen.until_shows("shop@2 restored: 0 added, 1 changed, 0 removed")
        assert concurrency(home) == 6
        await screen.until_shows("4 versions")
        await screen.press("Y")
        await screen.until_shows("copied: flowctl versions shop")

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_the_versions_of_a_processor(home: Home) -> None:
    change(home)
    processors.scale(home.control.for_user("cli", "flowctl scale shop/store=9"), "shop/store", "9")

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.type("/mail")
        await screen.press("enter", "v")
        await screen.until_shows("3 versions")
        await screen.press("G", *":restore", "enter", "y")
        await screen.until_shows("shop/mail@1 restored")
        assert concurrency(home) == 4
        assert processors.find(home.control, "shop/store").spec.concurrency == 9

    home.play(play, size=(80, 24))


@pytest.mark.slow
@pytest.mark.parametrize(("width", "height"), SIZES[:1])
def test_versions_match_their_snapshot(home: Home, width: int, height: int) -> None:
    change(home)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":versions")
        await screen.until_shows("3 versions")
        await compare(f"versions-{width}x{height}", screen)

    home.play(play, size=(width, height))
