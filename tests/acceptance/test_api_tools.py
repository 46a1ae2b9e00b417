"""Existing tools understand /openapi.json: a generator of clients, and schemathesis, which tests servers by it."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.network_driver import stage
from tests.support.api import Api
from tests.support.cluster import TIMEOUT
from tests.support.cluster_fixtures import start_cluster
from tests.support.command import ROOT
from tests.support.environments import environment

CODE = """
PRICES = {"tea": 4, "cup": 9}

def total(order: dict) -> dict:
    return {**order, "amount": PRICES.get(order["item"], 1) * order["count"]}

def mean(values: list[float]) -> float:
    return sum(values) / len(values)

def echo(value):
    return value
"""
ORDER = {
    "type": "object",
    "required": ["item", "count"],
    "properties": {"item": {"type": "string"}, "count": {"type": "integer", "minimum": 1, "maximum": 99}},
}  # fmt: skip
CLIENT = """
import json, sys
import httpx
from flowctl_client import AuthenticatedClient
from flowctl_client.api.default import get_result, list_objects
from flowctl_client.api.shop import shop_price_mean, shop_price_total
from flowctl_client.models import ListObjectsKind, ShopPriceTotalBody

address, token = sys.argv[1:]
client = AuthenticatedClient(base_url=address, token=token, timeout=httpx.Timeout(180))
tea = ShopPriceTotalBody(item="tea", count=2)
failed = shop_price_mean.sync(client=client, body=[])
accepted = shop_price_mean.sync(client=client, body=[2.0, 4.0], prefer="respond-async")
while (answer := get_result.sync_detailed(accepted.call, client=client)).status_code == 202:
    pass
print(json.dumps({
    "total": shop_price_total.sync(client=client, body=tea).to_dict(),
    "mean": shop_price_mean.sync(client=client, body=[1.0, 2.0]),
    "failed": [failed.status, failed.kind],
    "later": json.loads(answer.content),
    "processors": [
        item.to_dict()["name"]
        for item in list_objects.sync(ListObjectsKind.PROCESSORS, client=client).items
    ],
}))
"""


@pytest.fixture(scope="module")
def api(request: pytest.FixtureRequest) -> Iterator[Api]:
    """A server with three sockets."""
    cluster = start_cluster(request)
    with stage(cluster, "shop") as net:
        price = net.code_processor(CODE, "mean", "echo", concurrency=2)
        price["sockets"]["total"] = {"task": "total", "schema": ORDER}
        net.apply({"price": price})
        made = Api(cluster)
        yield made
        made.stop()


@pytest.fixture(scope="module")
def token(api: Api) -> str:
    return api.cluster.flowctl("token", "add", "tools", "--role", "operator").strip()


@pytest.fixture(scope="module")
def tools() -> Path:
    """The folder of the programs; their packages do not fit to ours."""
    return environment("api-tools", *(ROOT / ".ci" / "api-tools.txt").read_text().split())


def run(tools: Path, folder: Path, *command: str) -> str:
    """Run a program of the tools; return its standard output."""
    done = subprocess.run(
        [tools / command[0], *command[1:]], cwd=folder, capture_output=True, text=True, check=False,
        env=os.environ | {"PATH": f"{tools}:{os.environ['PATH']}"}, timeout=3 * TIMEOUT,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_a_generated_client_calls_sockets(
    api: Api, token: str, tools: Path, tmp_path: Path
) -> None:
    file = tmp_path / "openapi.json"
    file.write_text(api("GET", "/openapi.json", token).text)
    run(
        tools, tmp_path, "openapi-python-client", "generate", "--path", str(file), "--meta", "none",
        "--output-path", "flowctl_client", "--fail-on-warning",
    )  # fmt: skip
    assert json.loads(run(tools, tmp_path, "python", "-c", CLIENT, api.address, token)) == {
        "total": {"item": "tea", "count": 2, "amount": 8},
        "mean": 1.5,
        "failed": [500, "ZeroDivisionError"],
        "later": 3.0,
        "processors": ["price"],
    }


def test_schemathesis_finds_no_fault(api: Api, token: str, tools: Path, tmp_path: Path) -> None:
    result = run(
        tools, tmp_path, "schemathesis", "run", f"{api.address}/openapi.json",
        "--header", f"Authorization: Bearer {token}", "--no-color",
        "--phases", "fuzzing", "--max-examples", "5", "--generation-deterministic",
        # Streams do not end, and annotations describe what a function expects, but are not enforced.
        "--exclude-path", "/v1/events/stream", "--exclude-path", "/v1/networks/shop/sockets/price.mean",
    )  # fmt: skip
    assert "Tested: 22" in result, result
