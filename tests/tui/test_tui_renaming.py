"""Renaming a network in the cockpit."""

import pytest

from flowctl.model.cluster.access import Role
from flowctl.services.access import accounts, tokens
from flowctl.services.networks import networks, renaming
from tests.support.screen import Home, Screen, shop


@pytest.mark.slow
def test_the_rights_that_end_are_reported(home: Home) -> None:
    home.apply(shop() | {"network": "mall"})
    tokens.add(home.control, "kiosk", Role.VIEWER, ["mall", "shop"])
    networks.delete(home.control, "mall", force=True)

    async def play(screen: Screen) -> None:
        await screen.press("~")
        await screen.until_shows("1 network")
        await screen.press("M")
        await screen.type("mall")
        await screen.press("enter")
        await screen.until_shows("Are you sure?")
        await screen.press("y")
        await screen.until_shows("network shop renamed")
        assert "deleted network mall will not apply to this one: token kiosk" in screen.message

    home.play(play, size=(200, 30))


@pytest.mark.slow
def test_undo_and_redo_report_what_is_left_to_do(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    renaming.rename_network(home.control.for_user("ui", "flowctl rename"), "shop", "mall")
    # Only accounts on Postgres leave something to do; test_operation_rights.py has that case.
    monkeypatch.setattr(accounts, "follow_network", lambda _, name: f"update the users of {name}")

    async def play(screen: Screen) -> None:
        await screen.press("z")
        await screen.until_shows("update the users of shop")
        await screen.press("Z")
        await screen.until_shows("update the users of mall")

    home.play(play, size=(200, 30))
