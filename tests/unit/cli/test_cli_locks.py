"""`lock` and `unlock`, and commands that show locks or are refused because of them."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.model.cluster.journal import Author
from flowctl.services.cluster import locks
from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    """A network `shop` whose processor `parse` is locked by Ana."""
    with home(tmp_path / "home") as made:
        made.apply(shop())
        ana = replace(made.control, author=Author(who="ana@host", interface="cli"))
        locks.lock(ana, "processor", "parse", "month end")
    return Command(tmp_path / "home")


@pytest.mark.slow
def test_locks_are_shown(flowctl: Command) -> None:
    sentence = "locked by ana@host since "
    for words in (["ls", "processors"], ["status"]):
        assert "by ana@host" in flowctl(*words).out, words
    assert "LOCK" not in flowctl.ok("ls", "networks").out
    assert ": month end" in flowctl.ok("show", "processor", "parse").out
    for words in (["why", "parse"], ["tree"], ["history"]):
        assert sentence in flowctl.ok(*words).out, words
    shown = {
        item["name"]: item["lock"]
        for item in json.loads(flowctl.ok("ls", "processors", "-o", "json").out)["items"]
    }
    assert shown.pop("parse")["locked_by"] == "ana@host"
    assert set(shown.values()) == {None}


@pytest.mark.slow
def test_rejected_change_shows_the_remedy(flowctl: Command) -> None:
    for words in (["scale", "parse=3"], ["unlock", "processor", "parse"]):
        refused = flowctl(*words)
        assert refused.code == 5, refused
        assert "processor parse is locked by ana@host since " in refused.err
        assert "flowctl unlock processor shop/parse --force" in refused.err
    removed = flowctl.ok("unlock", "processor", "shop/parse", "--force")
    assert "processor shop/parse unlocked, was locked by ana@host since " in removed.err
    assert "is not locked" in flowctl.ok("unlock", "processor/parse").err
    flowctl.ok("scale", "parse=3")


@pytest.mark.slow
def test_own_locks(flowctl: Command) -> None:
    assert flowctl.ok("lock", "network", "shop", "-o", "name").out == "network/shop\n"
    flowctl.ok("scale", "mail=3")
    flowctl.ok("undo")
    flowctl.ok("undo")
    assert "LOCK" not in flowctl.ok("ls", "networks").out


def test_invalid_lock_targets(flowctl: Command) -> None:
    assert "use one of app, network, processor" in flowctl("lock", "worker", "x").err
    assert "which processor?" in flowctl("lock", "processor").err
    assert flowctl("lock", "processor", "nope").code == 4
