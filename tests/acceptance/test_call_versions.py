"""Calls record the version that ran them; commands select by version and by tag."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

RECIPE = """
version: 1
network: shop
processors:
  price:
    source: {{path: {folder}, module: price}}
    sockets: {{total: total}}
    concurrency: 2
  mail:
    source:
      code: |
        def send(total):
            print("mailed", total)
            with open("{folder}/ledger", "a") as ledger:
                ledger.write(f"{{total}}\\n")
    sockets: {{send: send}}
plugs: [price.total -> mail.send]
"""
PRICE = """
import os, time
def total(amount):
    while amount == 9 and not os.path.exists("{folder}/go"):
        time.sleep(0.02)
    if amount == 3 and {factor} < 0:
        raise ValueError("odd")
    return amount * {factor}
"""


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Cluster:
    return start_cluster(
        request, home=tmp_path / "home", slots=4, env={"FLOWCTL_TIME_SCALE": "0.2"}
    )


def items(cluster: Cluster, *words: str) -> list[dict[str, Any]]:
    return json.loads(cluster.flowctl(*words, "-o", "json"))["items"]


def test_a_faulty_version_is_found_and_replayed_once(cluster: Cluster, tmp_path: Path) -> None:
    def release(factor: int, *options: str) -> None:
        (tmp_path / "price.py").write_text(PRICE.format(folder=tmp_path, factor=factor))
        cluster.flowctl("apply", "-", "-y", *options, stdin=RECIPE.format(folder=tmp_path))

    def mailed(*totals: int) -> None:
        ledger = tmp_path / "ledger"
        until(lambda: ledger.exists() and len(ledger.read_text().split()) >= len(totals), "mails")
        assert sorted(map(int, ledger.read_text().split())) == sorted(totals)

    def prices(version: int, *options: str) -> list[dict[str, Any]]:
        return items(cluster, "ls", "calls", "--ran-by", f"shop/price@{version}", *options)

    release(-1, "--wait")
    for amount in (2, 3, 9):
        cluster.flowctl("send", "price.total", str(amount), "--tag", f"order=n{amount}")
    until(lambda: prices(1, "--status", "running") and prices(1, "--status", "failed"), "calls")
    release(100)  # only the file differs
    until(lambda: cluster.flowctl("call", "price.total", "1") == "100\n", "the new version")
    (tmp_path / "go").touch()
    until(lambda: not prices(1, "--unfinished"), "the end of the call in the old executor")
    assert [found["version"] for found in prices(1, "--tag", "n9")] == [1]
    assert len(prices(2)) == 1
    assert items(cluster, "versions", "shop/price")[0]["name"] == "shop/price@2"
    assert [found["type"] for found in items(cluster, "errors", "--tag", "order=n3")] == [
        "ValueError"
    ]
    early = [-1] * (len(prices(1)) - 3)
    mailed(-2, -9, 100, *early)
    until(lambda: "mailed -2" in cluster.flowctl("logs", "--tag", "n2"), "the log")
    assert "mailed -9" not in cluster.flowctl("logs", "--tag", "n2")
    assert "  @1" in cluster.flowctl("trace", "--tag", "order=n2")

    replay = ("replay", "--ran-by", "shop/price@1")
    until(
        lambda: f"shop/mail.send  {2 + len(early)} calls" in cluster.flowctl(*replay, "--dry-run"),
        "records",
    )
    assert "confirmation required" in cluster.invoke(*replay).stderr
    assert len(cluster.flowctl(*replay, "-y").split()) == 3 + len(early)
    assert cluster.flowctl(*replay, "-y") == ""
    mailed(-2, -9, 100, 200, 300, 900, *early, *[100] * len(early))
    assert len(items(cluster, "trace", "--tag", "n2")) == 2

    cluster.flowctl("send", "price.total", "5", "--tag", "order=late", "--delay", "1h")
    assert "cancelled" in cluster.invoke("cancel", "--tag", "late").stderr

    def series() -> list[str]:
        charts = items(cluster, "top", "processor/price")
        return [
            one["name"]
            for chart in charts
            if chart["name"] == "versions"
            for one in chart["series"]
        ]

    until(lambda: series() == ["@2", "@1"], "the chart of versions")
    assert [chart["name"] for chart in items(cluster, "top", "--ran-by", "price@1")] == [
        "calls",
        "duration",
        "bytes",
    ]
