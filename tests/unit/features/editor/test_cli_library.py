"""`flowctl library`, as typed."""

import json
from pathlib import Path

import pytest

from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    """A network `shop` of three processors."""
    with home(tmp_path / "home") as made:
        made.apply(shop())
    return Command(tmp_path / "home")


@pytest.mark.slow
def test_an_entry_is_saved_inserted_and_updated(flowctl: Command) -> None:
    flowctl.ok("library", "add", "chain", "parse", "store", "--description", "two steps")
    assert "two steps" in flowctl.ok("library", "search", "steps").out
    assert "chain/parse@1" not in flowctl.ok("show", "processor", "parse").out
    added = flowctl.ok("library", "insert", "chain", "--into", "shop", "--as", "my")
    assert "5 added" in added.err
    assert "inserted: my-parse, my-store" in added.err
    flowctl.ok("update", "processor", "parse", "--timeout", "9s")
    flowctl.ok("library", "add", "chain", "parse", "store")
    items = json.loads(flowctl.ok("library", "ls", "-o", "json").out)["items"]
    (entry,) = (item for item in items if item["name"] == "chain")
    assert (entry["number"], entry["outdated"]) == (2, ["shop/my-parse", "shop/my-store"])
    assert "shop/my-parse" in flowctl.ok("library", "ls").out
    assert "flowctl library update shop/my-parse" in flowctl.ok("show", "processor", "my-parse").out
    assert "timeout" in flowctl.ok("library", "update", "my-parse", "--dry-run").out
    flowctl.ok("library", "update", "my-parse", "-y")
    assert "chain/parse@2" in flowctl.ok("export", "shop").out
    flowctl.ok("update", "processor", "my-store", "--timeout", "77s")
    update = ("library", "update", "my-store", "--dry-run")
    assert "timeout" not in flowctl.ok(*update).out
    assert "timeout" in flowctl.ok(*update, "--overwrite").out
    flowctl.ok("library", "delete", "chain", "-y")
    assert flowctl("library", "show", "chain").code == 4


@pytest.mark.slow
def test_included_entries_are_explained(flowctl: Command) -> None:
    shown = flowctl.ok("library", "show", "http-request").out
    assert "http-request.request" in shown
    assert "Send an HTTP request" in shown
    assert "url, [method]" in shown
    assert 'did you mean "webhook"' in flowctl("library", "show", "webhok").err
