"""Monitoring of a running cluster: `/metrics` of `flowctl serve`, and traces of its calls."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from flowctl.features.monitoring.jobs import otlp
from flowctl.model.ids import derived_id
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

CODE = (
    STEPS
    + """
def echo(value):
    return value

def fail(value):
    raise LookupError(value)
"""
)
TRACE, CALLER = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


class Collector(HTTPServer):
    """Stores the spans it receives."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.spans: list[dict[str, Any]] = []


class _Handler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        groups = [scope for group in body["resourceSpans"] for scope in group["scopeSpans"]]
        self.server.spans += [span for group in groups for span in group["spans"]]
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *_args: object) -> None:  # noqa: A002 - as inherited
        """Log nothing."""


@pytest.fixture(scope="module")
def collector() -> Iterator[Collector]:
    with Collector() as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, collector: Collector) -> Cluster:
    address = f"http://127.0.0.1:{collector.server_port}"
    env = {"OTEL_EXPORTER_OTLP_ENDPOINT": address, "FLOWCTL_TIME_SCALE": "0.1"}
    return start_cluster(request, env=env)


@pytest.fixture(scope="module")
def shop(cluster: Cluster) -> Iterator[Stage]:
    with stage(cluster, "shop") as net:
        net.apply({"price": net.code_processor(CODE, "echo", "fail")})
        yield net


@pytest.fixture(scope="module")
def api(cluster: Cluster, shop: Stage) -> Iterator[Api]:
    made = Api(cluster)
    yield made
    made.stop()


def test_calls_of_the_cluster_appear_in_metrics_and_traces(
    cluster: Cluster, api: Api, collector: Collector
) -> None:
    token = cluster.flowctl("token", "add", "web", "--role", "operator").strip()
    (url,) = otlp.adaptors(cluster.env)
    with cluster.control() as control:
        until(control.store.call_totals.mark, "the leader counts calls")
        exported = derived_id("adaptor", url)
        until(lambda: control.store.events.cursor(exported), "the leader exports calls")

    def read_counts() -> dict[str, float]:
        answer = api("GET", "/metrics", token)
        assert answer.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
        return {
            sample.labels["outcome"]: sample.value
            for family in text_string_to_metric_families(answer.text)
            for sample in family.samples
            if sample.name == "flowctl_calls_total"
        }

    assert api("GET", "/metrics").status_code == 401
    assert read_counts() == {"finished": 0, "failed": 0, "cancelled": 0}
    place = "/v1/networks/shop/sockets/price."
    headers = {"traceparent": f"00-{TRACE}-{CALLER}-01", "tracestate": "ot=th:8,shop=1"}
    assert api("POST", f"{place}echo", token, json=7, headers=headers).json() == 7
    assert api("POST", f"{place}fail", token, json=7).status_code == 500
    until(lambda: read_counts() == {"finished": 1, "failed": 1, "cancelled": 0}, "both are counted")
    spans = until(
        lambda: len(collector.spans) == 2 and {span["name"]: span for span in collector.spans},
        "both calls are exported",
    )
    assert spans["price.echo"]["traceId"] == TRACE
    assert spans["price.echo"]["parentSpanId"] == CALLER
    assert spans["price.echo"]["traceState"] == "ot=th:8,shop=1"
    assert "traceState" not in spans["price.fail"]
    assert spans["price.fail"]["status"]["message"] == "LookupError: 7"
