"""Traces: a small collector on this machine receives each call of a run as a span."""

import dataclasses
import gzip
import json
import socket
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from flowctl.errors import Unavailable
from flowctl.features.monitoring.jobs import otlp
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.commits import Finished
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.records import stream
from flowctl.services.records.stream import EventFilter
from tests.support.stores import NOON, finished_commit

RUN, ROOT, CHILD = "a" * 32, "1" * 32, "2" * 32
TRACE, CALLER = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
HEADERS = "Authorization=Basic%20abc,x-tenant=flow"


class Collector(HTTPServer):
    """Stores the spans it receives, after the answers in `refusals`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.refusals: list[int] = []
        self.requests: list[tuple[str, dict[str, str], Any]] = []

    @property
    def variables(self) -> dict[str, str]:
        return {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{self.server_port}/",
            "OTEL_EXPORTER_OTLP_HEADERS": HEADERS,
            "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip",
        }

    def spans(self) -> dict[str, tuple[dict[str, str], dict[str, Any]]]:
        """Return the attributes of the resource and the span, by the name of the span."""
        return {
            span["name"]: (_values(group["resource"]), span | {"attributes": _values(span)})
            for _, _, body in self.requests
            for group in body["resourceSpans"]
            for scope in group["scopeSpans"]
            for span in scope["spans"]
        }


def _values(owner: dict[str, Any]) -> dict[str, str]:
    return {item["key"]: next(iter(item["value"].values())) for item in owner["attributes"]}


class _Handler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
        status = self.server.refusals.pop(0) if self.server.refusals else 200
        if status == 200:
            self.server.requests.append((self.path, dict(self.headers), json.loads(body)))
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *_args: object) -> None:  # noqa: A002 - as inherited
        """Log nothing."""


@pytest.fixture
def collector(monkeypatch: pytest.MonkeyPatch) -> Iterator[Collector]:
    with Collector() as server:
        for name, value in server.variables.items():
            monkeypatch.setenv(name, value)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def deliver(control: Control, collector: Collector, term: int) -> Callable[[], str]:
    """Deliver what happened since the last time; return why that failed."""
    settings = dataclasses.replace(control.settings, adaptors=otlp.adaptors(collector.variables))
    adaptors = Adaptors(dataclasses.replace(control, settings=settings), term)

    def act() -> str:
        (adaptor,) = adaptors._for_events
        adaptor.turn()
        assert adaptor._thread is not None
        adaptor._thread.join(60)
        return adaptor.error

    assert act() == ""
    return act


def traced_commit(id_: str, traceparent: str = "", **fields: Any) -> Finished:
    made = finished_commit(id_, run_id=RUN, **fields)
    made.traceparent = traceparent
    return made


@pytest.mark.slow
def test_a_run_is_a_trace_with_a_span_for_each_call(
    control: Control, collector: Collector, deliver: Callable[[], str]
) -> None:
    control.store.traffic.recorder.commit(
        [
            traced_commit(ROOT, duration=0.5),
            traced_commit(CHILD, parent=ROOT, socket="store.save", status=CallStatus.FAILED),
        ]
    )
    assert deliver() == ""
    ((path, headers, _),) = collector.requests
    assert path == "/v1/traces"
    assert (headers["Authorization"], headers["x-tenant"]) == ("Basic abc", "flow")
    found = collector.spans()
    resource, root = found["parse.rows"]
    _, child = found["store.save"]
    assert resource == {"service.namespace": "shop", "service.name": "parse"}
    assert root["traceId"] == child["traceId"] == RUN
    assert (root["parentSpanId"], child["parentSpanId"]) == ("", root["spanId"])
    assert int(root["endTimeUnixNano"]) == round(NOON.timestamp() * 1e6) * 1000
    assert int(root["endTimeUnixNano"]) - int(root["startTimeUnixNano"]) == 500_000_000
    assert root["attributes"]["flowctl.call"] == ROOT
    assert ("status" in root, child["status"]["code"]) == (False, 2)


@pytest.mark.slow
def test_a_run_continues_the_trace_of_its_sender(
    control: Control, collector: Collector, deliver: Callable[[], str]
) -> None:
    sampled, unsampled = (f"00-{TRACE}-{CALLER}-{flags}" for flags in ("01", "00"))
    control.store.traffic.recorder.commit(
        [
            traced_commit(ROOT, sampled),
            traced_commit(CHILD, sampled, parent=ROOT, socket="store.save"),
            traced_commit("3" * 32, unsampled, socket="parse.unsampled"),
            traced_commit("4" * 32, "00-nonsense", socket="parse.invalid"),
        ]
    )
    assert deliver() == ""
    found = {name: span for name, (_, span) in collector.spans().items()}
    assert found.keys() == {"parse.rows", "store.save", "parse.invalid"}
    assert found["parse.rows"]["traceId"] == found["store.save"]["traceId"] == TRACE
    assert found["parse.rows"]["parentSpanId"] == CALLER
    assert found["store.save"]["parentSpanId"] == found["parse.rows"]["spanId"]
    assert found["parse.invalid"]["traceId"] == RUN


@pytest.mark.slow
def test_an_outage_of_the_collector_delays_spans_and_a_rejection_is_logged(
    control: Control,
    collector: Collector,
    deliver: Callable[[], str],
    clock: Any,
    caplog: pytest.LogCaptureFixture,
) -> None:
    control.store.traffic.recorder.commit([traced_commit(ROOT)])
    collector.refusals = [503]
    assert "the collector answers 503" in deliver()
    clock.pass_(10)
    assert deliver() == ""
    assert collector.spans().keys() == {"parse.rows"}
    control.store.traffic.recorder.commit([traced_commit(CHILD, socket="store.save")])
    collector.refusals = [400]
    assert deliver() == ""
    assert "the collector rejected 1 spans with status 400" in caplog.text


def test_an_error_names_its_cause_without_the_address(
    control: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    control.store.traffic.recorder.commit([traced_commit(ROOT)])
    found, _ = stream.read(control, Mark(), EventFilter(channels=("task",)))
    documents = [document for _, document in found]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        place = f"127.0.0.1:{closed.getsockname()[1]}/secret"
        with pytest.raises(Unavailable, match="Connection refused") as refused:
            otlp.export(f"otlp+http://{place}", documents)
        assert "secret" not in refused.value.message
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", str(tmp_path / "missing.pem"))
        with pytest.raises(Unavailable, match=r"missing\.pem"):
            otlp.export(f"otlp+https://{place}", documents)


def test_the_standard_variables_select_the_endpoint() -> None:
    base = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318"}
    assert otlp.adaptors({}) == ()
    assert otlp.adaptors(base) == ("otlp+http://127.0.0.1:4318/v1/traces#task",)
    exact = {"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "https://127.0.0.1/otlp"}
    assert otlp.adaptors(base | exact) == ("otlp+https://127.0.0.1/otlp#task",)
    for off in ({"OTEL_SDK_DISABLED": "true"}, {"OTEL_TRACES_EXPORTER": "none"}):
        assert otlp.adaptors(base | off) == ()


@pytest.mark.parametrize(
    ("name", "value", "why"),
    [
        ("PROTOCOL", "grpc", "not gRPC"),
        ("TIMEOUT", "10s", '"10s" is not a number of milliseconds'),
        ("TIMEOUT", "0", '"0" is not a number of milliseconds'),
        ("ENDPOINT", "me:secret@127.0.0.1:4317", '"127.0.0.1:4317/v1/traces" is not a URL'),
    ],
)
def test_variables_for_other_programs_do_not_stop_the_scheduler(
    name: str, value: str, why: str, caplog: pytest.LogCaptureFixture
) -> None:
    base = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318"}
    assert otlp.adaptors(base | {f"OTEL_EXPORTER_OTLP_{name}": value}) == ()
    assert f"no traces are exported: OTEL_EXPORTER_OTLP_{name}: " in caplog.text
    assert why in caplog.text
    assert "secret" not in caplog.text
