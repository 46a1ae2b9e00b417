"""Commands that change objects: what they print for programs, and for kinds that they cannot change."""

from pathlib import Path

import pytest

from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture(scope="module")
def flowctl(tmp_path_factory: pytest.TempPathFactory) -> Command:
    folder: Path = tmp_path_factory.mktemp("operations") / "home"
    with home(folder) as made:
        made.apply(shop())
    return Command(folder)


def test_the_name_of_a_changed_queue_is_printed_on_request(flowctl: Command) -> None:
    purged = flowctl.ok("queue", "purge", "parse.do", "-y", "-o", "name")
    assert purged.out == "queue/shop.parse.do\n"


def test_a_verb_for_processors_finds_no_agent(flowctl: Command) -> None:
    for words in (["agent/h1"], ["agent", "h1"]):
        missing = flowctl("restart", *words)
        assert missing.code == 4, missing
        assert 'processor "' in missing.err.splitlines()[0]
    assert flowctl("stop", "agent/h1").code == 4
