"""Calls over the HTTP API beside the Python client, on the same cluster."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from flowctl import Flow
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.support.api import Api

CONNECTIONS = 8
PLACE = "/v1/networks/idle/sockets/p.f"

Call = Callable[[], object]


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Measure calls that wait for their result, one connection and several, on both pairs."""
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            cluster = start_cluster(stack, home / str(number), name)
            notes.take(name, partial(compare, cluster, options.seconds))


def compare(cluster: Cluster, seconds: float) -> dict[str, float]:
    """Return calls per second over HTTP and from Python, in turns."""
    token = cluster.flowctl("token", "add", "bench", "--role", "operator").strip()
    api, found = Api(cluster), {}
    try:
        with Flow("idle", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
            for count in (1, CONNECTIONS):
                clients = {
                    "HTTP": [_requests(api.address, token) for _ in range(count)],
                    "Python": [partial(flow["p.f"], 1)] * count,
                }
                for who, calls in clients.items():
                    found[f"{who}, {count}"] = rate(calls, seconds)
    finally:
        api.stop()
    return found


def _requests(address: str, token: str) -> Call:
    """Return a function that sends one request on a connection of its own."""
    connection = HTTPConnection(urlsplit(address).netloc, timeout=60)
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def call() -> None:
        connection.request("POST", PLACE, b"1", headers)
        with closing(connection.getresponse()) as answer:
            body = answer.read()
            assert (answer.status, body) == (200, b"1"), body

    return call


def rate(calls: list[Call], seconds: float) -> float:
    """Return how many calls end per second if each is repeated in a thread; the first is not counted."""
    counts = [0] * len(calls)
    begin = threading.Barrier(len(calls) + 1, timeout=60)
    ends = threading.Event()

    def repeat(number: int) -> None:
        calls[number]()
        begin.wait()
        while not ends.is_set():
            calls[number]()
            counts[number] += 1

    threads = [threading.Thread(target=repeat, args=(number,)) for number in range(len(calls))]
    for thread in threads:
        thread.start()
    begin.wait()
    began = time.perf_counter()
    ends.wait(seconds)
    ends.set()
    for thread in threads:
        thread.join()
    return sum(counts) / (time.perf_counter() - began)
