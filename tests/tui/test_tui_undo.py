"""`z` is harmless elsewhere: only what was just done here is taken back unasked."""

import pytest

from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.screen import Home, Screen


def scale_elsewhere(home: Home) -> None:
    processors.scale(home.control.for_user("cli", "flowctl scale shop/mail=7"), "shop/mail", "7")


def concurrency(home: Home) -> int:
    return processors.find(home.control, "shop/mail").spec.concurrency


@pytest.mark.slow
def test_undoing_a_change_made_elsewhere_requires_confirmation(home: Home) -> None:
    async def play(screen: Screen) -> None:
        scale_elsewhere(home)
        screen.clock.pass_by(600)
        await screen.press("z")
        await screen.until_shows("Undo the change made 10m ago?")
        assert "flowctl scale shop/mail=7" in screen.text
        await screen.press("enter")
        assert concurrency(home) == 7
        await screen.press("z")
        await screen.until_shows("Undo the change")
        await screen.press("y")
        await screen.until_shows("undone: scale")
        assert concurrency(home) == 2
        await screen.press("Z")
        await screen.until_shows("redone: scale")
        assert concurrency(home) == 7

    home.play(play)


@pytest.mark.slow
def test_undo_past_an_irreversible_change_requires_confirmation(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("+", "enter")
        await screen.until_shows("shop/mail scaled to concurrency 3")
        acting: Control = home.control.for_user("ui", "flowctl queue purge shop.mail.do -y")
        queues.ensure(acting, ["shop.mail.do"])
        acting.broker.publish([stores.outgoing("a", "shop.mail.do", origin="")])
        queues.purge(acting, "shop.mail.do", for_good=True)
        await screen.press("z")
        await screen.until_shows("a later change cannot be undone: purge, 1 message")
        await screen.press("enter")
        assert concurrency(home) == 3

    home.play(play)
