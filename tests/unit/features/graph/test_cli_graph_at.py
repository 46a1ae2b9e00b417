"""`flowctl graph --at`: the network as it was."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from flowctl.services import operations
from flowctl.services.networks import networks
from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    """A network that existed for two hours, until it was changed and deleted."""
    begin = datetime.now(UTC) - timedelta(hours=3)
    with home(tmp_path / "home") as made:
        made.clock.at = begin
        made.control = made.control.for_user("cli", "flowctl apply shop.yaml")
        made.apply(shop(("parse", "store")))
        made.clock.pass_by(3600)
        operations.find("delete", "processor").run(made.control, "shop/store", "")
        made.clock.pass_by(3600)
        networks.delete(made.control, "shop")
    return Command(tmp_path / "home")


def test_a_deleted_network_is_drawn_as_it_was(flowctl: Command) -> None:
    first = flowctl.ok("graph", "shop", "--at", "2h30m")
    assert "store" in first.out
    assert "version 1" in first.err
    assert "not recorded: queue lengths and concurrency" in first.err
    second = flowctl.ok("graph", "shop", "--at", "90 m ago")
    assert "parse" in second.out
    assert "store" not in second.out


@pytest.mark.slow
def test_the_document_names_the_time_and_what_is_unknown(flowctl: Command) -> None:
    found = flowctl.ok("graph", "shop", "--at", "150m", "-o", "json").json
    assert [vertex["name"] for vertex in found["vertices"]] == ["parse", "store"]
    assert (found["version"], found["number"]) == (1, 1)
    age = datetime.now(UTC) - datetime.fromisoformat(found["at"])
    assert timedelta(minutes=150) <= age < timedelta(minutes=160)
    assert found["unknown"] == ["queue lengths and concurrency (no scheduler recorded metrics)"]
    assert found["vertices"][0]["live"]["running"] is None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code", "expected"),
    [
        (("--at", "4h"), 4, "did not exist at"),
        (("--at", "noon"), 2, 'invalid time "noon"'),
        (("--at", "2999-01-01"), 2, "is in the future"),
        (("--at", "1h", "--live"), 2, "exclude each other"),
    ],
)
def test_other_times_are_refused(
    flowctl: Command, words: tuple[str, ...], code: int, expected: str
) -> None:
    refused = flowctl("graph", "shop", *words)
    assert (refused.code, expected in refused.err) == (code, True), refused.err
