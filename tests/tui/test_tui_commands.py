"""What is typed after a colon, pure and on the screen."""

from dataclasses import replace

import pytest

from flowctl.errors import InvalidInput
from flowctl.services.cluster import processors
from flowctl.tui.commands.commands import (
    ChangeCommand,
    CockpitCommand,
    CommandNames,
    Look,
    Open,
    Shell,
    complete,
    parse,
)
from tests.support.screen import Home, Screen

WORDS = CommandNames(
    views={"queues": "queues", "processors": "processors", "flows": "flows", "networks": "flows"},
    looks=frozenset({"describe"}),
    verbs={
        "scale": frozenset({"processor"}),
        "pause": frozenset({"processor", "schedule"}),
        "purge": frozenset({"queue", "plug", "socket"}),
    },
    shell=frozenset({"why", "plan"}),
)


@pytest.mark.parametrize(
    ("typed", "meaning"),
    [
        ("queues", Open("queues")),
        ("q /orders", Open("queues", "orders")),
        ("queues /orders ready>3", Open("queues", "orders ready>3")),
        ("proc shop", Open("processors", network="shop")),
        ("proc shop /parse", Open("processors", "parse", "shop")),
        ("networks", Open("flows")),
        ("describe proc/shop/parse", Look("describe", "processor", "shop/parse")),
        ("describe proc parse", Look("describe", "processor", "parse")),
        ("describe", Look("describe", "", "")),
        ("scale parse=4", ChangeCommand("scale", (("", "parse"),), "4")),
        ("pause proc/parse store", ChangeCommand("pause", (("processor", "parse"), ("", "store")))),
        ("pause", ChangeCommand("pause")),
        ("purge q/shop.parse.do", ChangeCommand("purge", (("queue", "shop.parse.do"),))),
        ("quit", CockpitCommand("quit")),
        ("q", CockpitCommand("quit")),
        ("exit", CockpitCommand("quit")),
        ("q!", CockpitCommand("quit", "!")),
        ("theme light", CockpitCommand("theme", "light")),
        ("why 'shop/parse'", Shell(("why", "shop/parse"))),
    ],
)
def test_command_lines_are_parsed(typed: str, meaning: object) -> None:
    assert parse(typed, WORDS) == meaning


@pytest.mark.parametrize(
    ("typed", "data"),
    [
        ('{"id": 1, "qty": 2}', ['{"id": 1, "qty": 2}']),
        ('[1, "it\'s"]', ['[1, "it\'s"]']),
        ('"two words"', ['"two words"']),
        ('{"id": 1} --key "a b"', ['{"id": 1}', "--key", "a b"]),
        ("{id: 1}", ["{id: 1}"]),
        ("'{\"id\": 1}'", ['{"id": 1}']),
        (r'"{\"id\": 1}"', ['{"id": 1}']),
        ('"two words" --text', ["two words", "--text"]),
        ("7", ["7"]),
    ],
)
@pytest.mark.parametrize("verb", ["send", "call"])
def test_json_after_a_socket_needs_no_quotes(verb: str, typed: str, data: list[str]) -> None:
    words = replace(WORDS, shell=frozenset({"send", "call"}))
    assert parse(f"{verb} orders.read {typed}", words) == Shell((verb, "orders.read", *data))
    canvas = parse(f"{verb} 'a.x | b.y' {typed}", words)
    assert canvas == Shell((verb, "a.x | b.y", *data))


@pytest.mark.parametrize("typed", ["queus", "describe proc", "scale 'a", "zzz", "describe x/y"])
def test_invalid_command_is_reported(typed: str) -> None:
    with pytest.raises(InvalidInput):
        parse(typed, WORDS)


def test_lines_are_completed_with_words_and_names() -> None:
    names = {
        "processor": ["parse", "store"], "queue": ["shop.parse.do"], "network": ["shop"],
        "theme": ["dark", "light"], "context": ["prod"],
    }  # fmt: skip
    assert list(complete("qu", WORDS, names)) == ["queues", "quit"]
    assert list(complete("scale p", WORDS, names)) == ["scale parse"]
    assert list(complete("pause proc/s", WORDS, names)) == ["pause proc/store"]
    assert list(complete("describe q/", WORDS, names)) == ["describe q/shop.parse.do"]
    assert list(complete("theme ", WORDS, names)) == ["theme dark", "theme light"]
    assert list(complete("network ", WORDS, names)) == ["network all", "network shop"]
    assert list(complete("queues sh", WORDS, names)) == ["queues shop"]
    assert list(complete("queues shop /pa", WORDS, names)) == []
    assert list(complete("scale d", WORDS, names)) == []


@pytest.mark.slow
def test_a_command_opens_a_view_with_its_filter(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type(":queues /mail ready>=0")
        await screen.press("enter")
        await screen.until_shows("of 8 queues")
        assert screen.main_screen.view.view_name == "queues"
        assert "/mail ready>=0" in screen.heading
        assert all("mail" in line for line in screen.content()[1:4])

    home.play(play)


@pytest.mark.slow
def test_tab_completes_and_up_recalls(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type(":sca")
        assert "scale" in screen.text
        await screen.press("tab")
        await screen.type(" shop/parse=3")
        await screen.press("enter")
        await screen.until_shows("shop/parse scaled to concurrency 3")
        assert processors.find(home.control, "shop/parse").spec.concurrency == 3
        await screen.press("colon", "up")
        assert screen.main_screen.prompt.typed.text == "scale shop/parse=3"
        await screen.press("escape")
        assert screen.main_screen.prompt.question is None

    home.play(play)


@pytest.mark.slow
def test_any_cli_command_shows_its_output(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type(":version")
        await screen.press("enter")
        await screen.until_shows("flowctl 0.")
        assert "output" in screen.lines()[0]
        await screen.press("escape")
        await screen.until_shows("1 network")
        await screen.type(":quue")
        await screen.press("enter")
        await screen.until_shows('"quue" (did you mean "queue"?)')

    from flowctl.tui.app import CockpitOptions

    home.play(play, wishes=CockpitOptions(shell={"version": "", "queue": ""}))
