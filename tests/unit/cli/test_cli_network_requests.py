"""Requests for whole networks, and names that only look like one."""

from pathlib import Path

import pytest

from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    with home(tmp_path / "home") as made:
        for name in ("net", "price"):
            recipe = shop(("off", "price", "store"))
            recipe["processors"]["off"]["enabled"] = False
            made.apply(recipe | {"network": name})
    return Command(tmp_path / "home")


def requested_statuses(flowctl: Command, network: str) -> dict[str, str]:
    listed = flowctl.ok("ls", "processors", "-n", network, "-o", "json").json["items"]
    return {item["name"]: item["desired"] for item in listed}


@pytest.mark.slow
def test_pause_and_resume_leave_stopped_processors_as_they_are(flowctl: Command) -> None:
    flowctl.ok("stop", "price/store")
    paused = flowctl.ok("pause", "network", "price")
    assert "pause requested for 1 processor; unchanged: off (disabled), store (stopped)" in (
        paused.out + paused.err
    )
    assert requested_statuses(flowctl, "price") == {
        "off": "stopped",
        "price": "paused",
        "store": "stopped",
    }
    flowctl.ok("resume", "network", "price")
    assert requested_statuses(flowctl, "price") == {
        "off": "stopped",
        "price": "running",
        "store": "stopped",
    }
    flowctl.ok("start", "network", "price")
    assert requested_statuses(flowctl, "price") == {
        "off": "stopped",
        "price": "running",
        "store": "running",
    }


def test_a_request_that_fits_no_processor_is_refused_with_the_reason(flowctl: Command) -> None:
    flowctl.ok("stop", "network", "price")
    refused = flowctl("pause", "network", "price")
    assert refused.code != 0
    assert "cannot pause network price: off (disabled), price (stopped), store (stopped)" in (
        refused.err
    )
    assert "flowctl start network price" in refused.err


@pytest.mark.slow
def test_a_kind_before_a_slash_is_the_network_of_a_processor(flowctl: Command) -> None:
    flowctl.ok("stop", "net/price")
    assert requested_statuses(flowctl, "net") == {
        "off": "stopped",
        "price": "stopped",
        "store": "running",
    }
    assert requested_statuses(flowctl, "price")["store"] == "running"
    assert flowctl("stop", "network/net", "proc/price").code != 0
    assert requested_statuses(flowctl, "price")["store"] == "running"
    assert flowctl("stop", "agent/h1", "proc/price").code == 2
