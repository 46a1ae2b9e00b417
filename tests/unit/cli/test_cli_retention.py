"""`flowctl gc` and the order of `flowctl ls calls`, as typed."""

import json
from pathlib import Path

import pytest

from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture(scope="module")
def flowctl(tmp_path_factory: pytest.TempPathFactory) -> Command:
    folder: Path = tmp_path_factory.mktemp("kept") / "home"
    with home(folder) as made:
        made.apply(shop())
    return Command(folder)


@pytest.mark.slow
def test_retention_ages_are_set_shown_and_reset(flowctl: Command) -> None:
    assert "calls: kept for 14d" in flowctl.ok("gc", "--keep", "calls=14d").err
    items = json.loads(flowctl.ok("gc", "--dry-run", "-o", "json").out)["items"]
    assert [item["kind"] for item in items] == [
        "calls",
        "events",
        "samples",
        "trash",
        "journal",
        "values",
    ]
    assert items[0]["older_than"] == 14 * 86400
    assert "@" in items[0]["who"]
    flowctl.ok("gc", "--keep", "calls=")
    items = json.loads(flowctl.ok("gc", "calls", "--dry-run", "-o", "json").out)["items"]
    assert [(item["older_than"], item["who"]) for item in items] == [(7 * 86400, "")]


@pytest.mark.slow
def test_permanent_deletion_requires_confirmation(flowctl: Command) -> None:
    result = flowctl("gc", "--older-than", "0", "--no-input")
    assert result.code == 2
    assert flowctl("gc", FLOWCTL_READONLY="1").code == 6
    assert "Permanently delete" in result.err
    items = json.loads(flowctl.ok("gc", "--older-than", "0", "-y", "-o", "json").out)["items"]
    assert [item["kind"] for item in items] == ["calls", "events"]
    assert items[1]["count"] > 0
    items = json.loads(flowctl.ok("gc", "-n", "shop", "-o", "json").out)["items"]
    assert [item["kind"] for item in items] == ["calls", "events", "journal"]


@pytest.mark.slow
def test_invalid_kinds_and_ages_are_reported(flowctl: Command) -> None:
    assert 'did you mean "calls"' in flowctl("gc", "cals").err
    assert "belong to no network" in flowctl("gc", "samples", "-n", "shop").err
    assert "write calls=14d" in flowctl("gc", "--keep", "calls").err
    assert "must be above zero" in flowctl("gc", "--keep", "calls=0s").err
    assert 'invalid duration "soon"' in flowctl("gc", "--keep", "calls=soon").err


def test_calls_are_sorted_in_the_database_or_not_at_all(flowctl: Command) -> None:
    assert "would read all calls" in flowctl("ls", "calls", "--sort", "-duration").err
    flowctl.ok("ls", "calls", "--sort", "-duration", "--since", "1h")
    flowctl.ok("ls", "calls", "--sort", "received_at")
