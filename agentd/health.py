"""Health and metrics of this agent over HTTP.

`/` and `/health` answer in JSON, with status 503 if the main thread is stuck; `/metrics` answers in
the Prometheus text format.
"""

import json
from collections.abc import Iterator
from http import HTTPStatus
from http.server import ThreadingHTTPServer
from typing import Protocol

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import GaugeMetricFamily, Metric

from agentd.daemon import DaemonStatus
from agentd.host import processes
from flowctl.base.clock import Clock
from flowctl.base.daemons import health_server
from flowctl.base.daemons.health_server import Page

STALE = 10.0
"""Seconds without a tick after which the main thread counts as stuck."""
_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class StatusSource(Protocol):
    """An object with a `view` of its present status."""

    view: DaemonStatus


class MetricsCollector:
    """Collects the metrics whenever Prometheus reads them."""

    def __init__(self, shown: StatusSource, clock: Clock) -> None:
        self._shown = shown
        self._clock = clock

    def collect(self) -> Iterator[Metric]:
        """Yield all metrics."""
        view = self._shown.view
        workers = GaugeMetricFamily("flowctl_agent_workers", "Workers by status", labels=["status"])
        for status, count in view.workers.items():
            workers.add_metric([status], count)
        yield workers

        for name, text, value in (
            ("failing_deployments", "Deployments in error", view.failing),
            (
                "worker_restarts",
                "Unexpected exits of the workers of present deployments",
                view.restarts,
            ),
            ("state_reachable", "Whether the state database answers", int(not view.database_error)),
            ("tick_age_seconds", "Time since the last tick", self._clock.monotonic() - view.at),
            ("descriptors", "Open file descriptors", processes.count_descriptors()),
        ):
            yield GaugeMetricFamily(f"flowctl_agent_{name}", text, value)


def health_of(view: DaemonStatus, now: float) -> tuple[HTTPStatus, dict[str, object]]:
    """Return the health of this agent: green, yellow (with a reason) or red."""
    red = now - view.at > STALE
    if red:
        color = "red"
    elif view.database_error or view.failing:
        color = "yellow"
    else:
        color = "green"
    status = HTTPStatus.SERVICE_UNAVAILABLE if red else HTTPStatus.OK
    return status, {
        "status": color,
        "sentence": view.sentence,
        "workers": sum(view.workers.values()),
    }


def serve(shown: StatusSource, host: str, port: int, clock: Clock) -> ThreadingHTTPServer:
    """Serve health and metrics until the process ends; port 0 picks a free one.

    Raises:
        Misconfigured: the port cannot be opened.
    """
    registry = CollectorRegistry()
    registry.register(MetricsCollector(shown, clock))

    def health() -> Page:
        status, document = health_of(shown.view, clock.monotonic())
        return Page(status, "application/json", json.dumps(document).encode() + b"\n")

    def metrics() -> Page:
        return Page(HTTPStatus.OK, _TYPE, generate_latest(registry))

    return health_server.serve({"/": health, "/health": health, "/metrics": metrics}, host, port)
