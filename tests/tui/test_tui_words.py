"""Every word that a line after `:` may begin with: what `flowctl` understands means the same here."""

from collections.abc import Iterator
from typing import Any

import pytest

from flowctl.cli.command_list import COMMANDS
from flowctl.cli.frame.lazy import load
from flowctl.errors import InvalidInput
from flowctl.tui.app import CockpitOptions
from flowctl.tui.commands import commands
from flowctl.tui.commands.commands import (
    ChangeCommand,
    CockpitCommand,
    CommandNames,
    Look,
    Open,
    Shell,
    parse,
)
from tests.support.screen import Screen

NAMES = {"network": ["shop"], "processor": ["price"], "socket": ["price.total"]}
IN_COCKPIT = {
    "find": Open("runs", "tag=a.x"),
    "approve": ChangeCommand("approve", (("", "a.x"),)),
    "reject": ChangeCommand("reject", (("", "a.x"),)),
    "cancel": ChangeCommand("cancel", (("", "a.x"),)),
    "describe": Look("describe", "socket", "a.x"),
    "kill": ChangeCommand("kill", (("", "a.x"),)),
    "pause": ChangeCommand("pause", (("socket", "a.x"),)),
    "replay": ChangeCommand("replay", (("", "a.x"),)),
    "restart": ChangeCommand("restart", (("", "a.x"),)),
    "resume": ChangeCommand("resume", (("socket", "a.x"),)),
    "scale": ChangeCommand("scale", (("", "a.x"),)),
    "stop": ChangeCommand("stop", (("", "a.x"),)),
    "delete": ChangeCommand("delete", (("", "a.x"),)),
    "periods": Look("periods", "schedule", "a.x"),
    "trace": Look("trace", "run", "a.x"),
    "events": Open("events"),
    "graph": Open("graph"),
    "history": Open("history"),
    "help": commands.CockpitCommand("help", ""),
    "logs": Open("logs"),
    "top": Open("hosts"),
    "versions": Open("versions"),
    "tree": Open("tree"),
}
"""Lines that the cockpit carries out itself, with what they mean there."""


@pytest.fixture(scope="module")
def words(tmp_path_factory: pytest.TempPathFactory) -> CommandNames:
    """Return the words of the real cockpit with the real commands."""
    from tests.support import screen as screens

    found: list[CommandNames] = []

    async def play(screen: Screen) -> None:
        found.append(screen.main_screen.command_line.command_names)

    with screens.home(tmp_path_factory.mktemp("words")) as home:
        home.play(play, wishes=CockpitOptions(shell=dict.fromkeys(COMMANDS, "")), ready=False)
    return found[0]


def leaves(command: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Go through the commands at the ends of the tree."""
    below = getattr(command, "commands", {})
    if not below:
        yield path, command
    for name, item in below.items():
        yield from leaves(item, (*path, name))


LEAVES = [leaf for name, place in COMMANDS.items() for leaf in leaves(load(place, name), (name,))]


@pytest.mark.parametrize(("path", "command"), LEAVES, ids=[" ".join(path) for path, _ in LEAVES])
@pytest.mark.slow
def test_flowctl_command_works_the_same_after_a_colon(
    words: CommandNames, path: tuple[str, ...], command: Any
) -> None:
    requests = [param for param in command.params if param.param_type_name == "argument"]
    given = ["socket/a.x" if path == ("describe",) else "a.x" for item in requests if item.required]
    takes_tag_instead = path[0] in ("trace", "replay", "cancel", "approve", "reject")
    line = (*path, *given, *(["a.x"] if takes_tag_instead else []))
    if path[0] in commands.NEED_TERMINAL:
        with pytest.raises(InvalidInput, match="cannot run in the cockpit"):
            parse(f"{path[0]} recipe.yaml", words, NAMES)
        return
    assert parse(" ".join(line), words, NAMES) == IN_COCKPIT.get(path[0], Shell(line))
    assert parse(" ".join([*line, "--help"]), words, NAMES) == Shell((*line, "--help"))


def test_view_opens_by_each_of_its_aliases(words: CommandNames) -> None:
    for word, view in words.views.items():
        assert parse(word, words, NAMES) == Open(view), word
        assert parse(f"{word} /a.x 1", words, NAMES) == Open(view, "a.x 1"), word
        if word != "top" and view not in ("logs", "errors"):
            assert parse(f"{word} shop /dead", words, NAMES) == Open(view, "dead", "shop"), word
            with pytest.raises(InvalidInput, match="invalid name"):
                parse(f"{word} a.x 1", words, NAMES)


def test_subcommands_of_words_that_are_views_are_known(words: CommandNames) -> None:
    known = {path[0]: set[str]() for path, _ in LEAVES if len(path) > 1}
    for path, _ in LEAVES:
        if len(path) > 1:
            known[path[0]].add(path[1])
    is_view = {name for name in known if isinstance(parse(name, words), Open)}
    assert {name: known[name] for name in is_view} == commands.SUBCOMMANDS


@pytest.mark.parametrize(
    ("typed", "meaning"),
    [
        ("call a.x 1", Shell(("call", "a.x", "1"))),
        ("call shop/a.x 1", Shell(("call", "shop/a.x", "1"))),
        ("call price", Shell(("call", "price"))),
        ("call", Open("calls")),
        ("queue peek shop.price.total", Shell(("queue", "peek", "shop.price.total"))),
        ("queue shop", Open("queues", "", "shop")),
        ("queues shop/dead", Open("queues", "dead", "shop")),
        ("alerts set /tmp/rules.toml", Shell(("alerts", "set", "/tmp/rules.toml"))),
        ("history 42", Shell(("history", "42"))),
        ("history shop", Open("history", "", "shop")),
        ("graph shop", Open("graph", "", "shop")),
        ("graph shop -o svg", Shell(("graph", "shop", "-o", "svg"))),
        ("tree proc/price", Look("tree", "processor", "price")),
        ("events proc price", Look("events", "processor", "price")),
        ("events call", Shell(("events", "call"))),
        ("logs", Open("logs")),
        ("logs shop", Open("logs", "", "shop")),
        ("logs price", Look("logs", "processor", "price")),
        ("logs price.total", Look("logs", "socket", "price.total")),
        ("logs schedulerd price", Shell(("logs", "schedulerd", "price"))),
        ("errors shop", Open("errors", "", "shop")),
        ("errors price", Shell(("errors", "price"))),
        ("stop price --wait", Shell(("stop", "price", "--wait"))),
        ("scale price=4 till=4", ChangeCommand("scale", (("", "price"), ("", "till")), "4")),
        ("scale price=4 till=2", Shell(("scale", "price=4", "till=2"))),
        ("delete proc/price", ChangeCommand("delete", (("processor", "price"),))),
        ("delete proc/price plug/x", Shell(("delete", "proc/price", "plug/x"))),
        ("delete agent/h1", Shell(("delete", "agent/h1"))),
        ("stop agent h1", ChangeCommand("stop", (("agent", "h1"),))),
        ("write /tmp/x.txt", CockpitCommand("write", "/tmp/x.txt")),
    ],
)
def test_words_with_two_meanings(words: CommandNames, typed: str, meaning: object) -> None:
    assert parse(typed, words, NAMES) == meaning


def test_one_value_for_each_name_needs_a_command_of_flowctl(words: CommandNames) -> None:
    with pytest.raises(InvalidInput, match="move takes one value for all names"):
        parse("move shop.a.x=shop.b.x shop.c.x=shop.d.x", words)
