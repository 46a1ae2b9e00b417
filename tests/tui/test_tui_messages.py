"""Queues looked into, message by message: read, deleted and brought back, moved, sent back."""

import json

import pytest

from flowctl.services.queues import queues
from tests.support import stores
from tests.support.screen import Home, Screen

QUEUE, DEAD = "shop.parse.do", "shop.mail.do.dead"


@pytest.fixture
def waits(home: Home) -> Home:
    """Three messages of three kinds, and two dead letters."""
    flows = home.control.store.flows
    queues.declare(home.control, queues.specs_of(flows.sockets(), flows.plugs()))
    bodies = (
        (json.dumps({"order": 17, "lines": [1, 2]}).encode(), "application/json"),
        (b"plain words", "text/plain"),
        (bytes(range(20)), "application/octet-stream"),
    )
    letters = [
        stores.outgoing(f"{n:032x}", QUEUE, body=body, content_type=kind, sent_at=home.clock.now())
        for n, (body, kind) in enumerate(bodies)
    ]
    letters += [
        stores.outgoing(f"{n:032x}", DEAD, reason="ValueError: no address", origin="shop.mail.do")
        for n in (8, 9)
    ]
    stores.enqueue(home.control, letters)
    return home


def waiting_ids(home: Home, queue: str = QUEUE) -> list[str]:
    return [message.id[-1] for message in queues.peek(home.control, queue)]


@pytest.mark.slow
def test_messages_are_read_without_being_consumed(waits: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("6")
        await screen.until_shows("shop.parse.do")
        await screen.press("/", *"^shop.parse.do", "enter", "m")
        await screen.until_shows("3 messages  r refreshes")
        assert "plain words" in screen.text
        await screen.press("enter")
        await screen.until_shows('"order": 17,')
        await screen.press("escape", "j", "j", "d")
        await screen.until_shows("00 01 02 03")
        assert "Body, 20 B of application/octet-stream" in screen.text

    waits.play(play, size=(140, 30))
    assert waiting_ids(waits) == ["0", "1", "2"]


@pytest.mark.slow
def test_message_is_deleted_restored_and_moved(waits: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("peek q/shop.parse.do")
        await screen.until_shows("3 messages  r refreshes")
        await screen.press("j", "D")
        await screen.until_shows("flowctl queue rm shop.parse.do")
        await screen.press("y")
        await screen.until_shows("2 messages  r refreshes")
        assert waiting_ids(waits) == ["0", "2"]
        await screen.press("z")
        await screen.until_shows("undone: remove")
        await screen.press("g", "M")
        await screen.type("shop/store.do")
        await screen.press("enter")
        await screen.until_shows("flowctl queue move shop.parse.do shop/store.do")
        await screen.press("y")
        await screen.until_shows("moved to shop.store.do")

    waits.play(play, size=(140, 30))
    assert sorted(waiting_ids(waits) + waiting_ids(waits, "shop.store.do")) == ["0", "1", "2"]
    assert len(waiting_ids(waits, "shop.store.do")) == 1


@pytest.mark.slow
def test_dead_letters_are_marked_and_sent_back(waits: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(f"peek q/{DEAD}")
        await screen.until_shows("2 messages  r refreshes")
        await screen.until_shows("ValueError: no address")
        await screen.press("asterisk", "Q")
        await screen.until_shows("2 message")
        await screen.press("y")
        await screen.until_shows("no messages")

    waits.play(play, size=(140, 30))
    assert waiting_ids(waits, "shop.mail.do") == ["8", "9"]


@pytest.mark.slow
def test_missing_message_and_unknown_run_are_reported(waits: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("peek q/shop.parse.do")
        await screen.until_shows("3 messages  r refreshes")
        waits.control.broker.purge(QUEUE)  # leaves no record of the run
        await screen.press("enter")
        await screen.until_shows('message "00000000')
        await screen.press("escape", "r")
        await screen.until_shows("no messages")
        screen.main_screen.command_line.run(f"peek q/{DEAD}")
        await screen.until_shows("2 messages  r refreshes")
        await screen.press("t")
        await screen.until_shows("run run trace")
        await screen.until_shows('call "run"')

    waits.play(play, size=(140, 30))
