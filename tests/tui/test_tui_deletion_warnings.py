"""The confirmation of a deletion shows what `undo` does not restore."""

import pytest

from flowctl.services.access import secret_values
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_the_secrets_of_a_network_are_named_before_it_is_deleted(home: Home) -> None:
    secret_values.set_value(home.control, "shop/token", "a long secret")

    async def play(screen: Screen) -> None:
        await screen.press("~")
        await screen.until_shows("1 network")
        await screen.press("D")
        await screen.until_shows("does not restore the secrets of shop: token")

    home.play(play, size=(80, 24))
