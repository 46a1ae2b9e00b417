"""`flowctl try` shows what each call did, also with the input of a recorded call, and changes nothing."""

import re
from pathlib import Path

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.services.queues import queues
from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster
from tests.support.command import Command

SHOP = """\
version: 1
network: shop
processors:
  price:
    source:
      code: |
        PRICES = {"tea": 4}
        def total(order):
            print("pricing", order["item"])
            return {**order, "amount": PRICES[order["item"]]}
    sockets: {total: total}
  till:
    source: {code: "def receipt(order): return order['amount']"}
    sockets: {receipt: receipt}
plugs:
  - price.total -> till.receipt
"""
TREE = """\
price.total  finished  TIME
│  input   {"item": "tea"}
│  output  pricing tea
│  result  {"item":"tea","amount":4}
└─ till.receipt  finished  TIME  via price.total-till.receipt
      input   {"item":"tea","amount":4}
      result  4
"""


@pytest.fixture
def recipe(tmp_path: Path) -> Path:
    file = tmp_path / "shop.yaml"
    file.write_text(SHOP)
    return file


def test_the_calls_are_printed_as_a_tree(tmp_path: Path, recipe: Path) -> None:
    flowctl = Command(tmp_path / "home")
    done = flowctl.ok("try", str(recipe), "--input", 'price.total={"item": "tea"}')
    assert re.sub(r"[\d.]+(µs|ms|s)\b", "TIME", done.out) == TREE
    assert "2 calls; nothing was applied or sent to a cluster" in done.err
    assert not list((tmp_path / "home").rglob("*.db"))


def test_a_failed_call_is_tried_again_with_a_repaired_recipe(
    request: pytest.FixtureRequest, tmp_path: Path, recipe: Path
) -> None:
    cluster = start_cluster(request, home=tmp_path / "cluster")
    cluster.flowctl("apply", str(recipe), "--wait", "-y")
    assert cluster.invoke("call", "price.total", '{"item": "pot"}').returncode == 1
    with cluster.control() as control:
        (failed,), _ = control.store.traffic.calls.page(CallFilter())
    recipe.write_text(SHOP.replace('"tea": 4', '"tea": 4, "pot": 30'))
    result = cluster.flowctl("try", str(recipe), "--from", failed.id)
    assert '│  result  {"item":"pot","amount":30}\n' in result
    assert "30" in cluster.flowctl("run", str(recipe), "--local", "--from", failed.id)
    with cluster.control() as control:
        assert control.store.traffic.calls.page(CallFilter()) == ([failed], 1)
        until(
            lambda: queues.count_waiting(control, ["shop.price.total.dead"]),
            "its dead letter stays",
        )


def test_a_time_limit_ends_the_run_and_shows_its_calls(tmp_path: Path, recipe: Path) -> None:
    recipe.write_text(SHOP.replace('print("pricing", order["item"])', "while True: pass"))
    flowctl = Command(tmp_path / "home")
    line = ["--timeout", "2s", "-i", 'price.total={"item": "tea"}']
    done = flowctl("try", str(recipe), *line)
    assert done.code == 124, done
    assert "line 3, in total" in done.out
    assert "timeout: it ran longer than" in done.out


def test_the_calls_are_a_json_document(tmp_path: Path, recipe: Path) -> None:
    flowctl = Command(tmp_path / "home")
    line = ["-i", 'price.total={"item": "tea"}', "-o", "json"]
    document = flowctl.ok("try", str(recipe), *line).json
    assert document["stopped"] == ""
    assert [(call["socket"], call["input"], call["output"]) for call in document["calls"]] == [
        ("price.total", {"item": "tea"}, "pricing tea\n"),
        ("till.receipt", {"item": "tea", "amount": 4}, ""),
    ]


def test_a_failure_is_shown_and_sets_the_exit_code(tmp_path: Path, recipe: Path) -> None:
    flowctl = Command(tmp_path / "home")
    done = flowctl("try", str(recipe), "-i", 'price.total={"item": "pot"}')
    assert done.code == 1
    assert "KeyError: 'pot'" in done.out
    assert "1 call, 1 failed" in done.err
