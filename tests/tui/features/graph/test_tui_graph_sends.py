"""Sends between tasks in the graph of the cockpit."""

import pytest

from tests.support.screen import shop


@pytest.mark.slow
def test_send_is_drawn_and_its_line_names_the_sockets(home) -> None:
    home.apply(shop() | {"plugs": []})
    ids = {socket.name: socket.id for socket in home.control.store.flows.sockets()}
    home.control.store.learned_sends.record({(ids["mail.do"], ids["store.do"]): 1}, ())

    async def play(screen) -> None:
        await screen.press("2")
        await screen.until_shows("sends")
        await screen.press("g", "right")
        await screen.until_shows("mail.do → store.do")
        assert screen.main_screen.view.target().name == "mail"

    home.play(play)
