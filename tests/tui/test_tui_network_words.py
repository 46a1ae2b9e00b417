"""Lines of the cockpit that request networks mean the same as after `flowctl`."""

import pytest

from flowctl.tui.commands.commands import ChangeCommand, CommandNames, Shell, parse

BOTH = frozenset({"processor", "network"})
WORDS = CommandNames(
    views={},
    looks=frozenset(),
    verbs={"stop": BOTH, "start": frozenset({"network"})},
    shell=frozenset({"stop", "start"}),
)


@pytest.mark.parametrize(
    ("line", "meaning"),
    [
        ("stop price", ChangeCommand("stop", (("", "price"),))),
        ("stop network a b", ChangeCommand("stop", (("network", "a"), ("network", "b")))),
        ("start network a", ChangeCommand("start", (("network", "a"),))),
        ("stop net/price", Shell(("stop", "net/price"))),
        ("stop price net/price", Shell(("stop", "price", "net/price"))),
        ("start price", Shell(("start", "price"))),
    ],
)
def test_only_the_word_network_requests_whole_networks(line: str, meaning: object) -> None:
    assert parse(line, WORDS, {}) == meaning
