"""What versions and tags cost: calls with and without a tag, beside the last release that recorded neither.

The variants take turns in many short rounds, so that load affects them alike.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tests.bench.figures import Notes
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.environments import BUILD, environment
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer

RELEASE = "ed093bfa"
"""The commit of 0.4.0."""
ROUNDS, CALLS, SINGLE_CALLS = 9, 6000, 100
RECIPE = """
network: {network}
processors:
  p:
    source: {{code: "def f(order): return order['id']"}}
    sockets: {{plain: f, tagged: {{task: f{tags}}}}}
"""
SENDER = """
import itertools, json, statistics, sys, time
from flowctl import Flow
numbers = itertools.count(10**6)
with Flow(sys.argv[1]) as flow:
    for line in sys.stdin:
        name, count, single = json.loads(line)
        socket, took = flow.p[name], []
        orders = [{"id": next(numbers), "amount": 19.99} for _ in range(count)]
        began = time.perf_counter()
        socket.send_many(orders)
        socket({"id": 0}, timeout=120)
        rate = count / (time.perf_counter() - began)
        for number in itertools.islice(numbers, single):
            began = time.perf_counter()
            sender = flow.p.plain.options(tags={"order": number}) if name == "tagged" else socket
            sender({"id": number})
            took.append(time.perf_counter() - began)
        print(json.dumps([rate, 1000 * statistics.median(took)]), flush=True)
"""
"""Runs with the Python of either release: calls a second including their sending, and a round trip."""
Round = Callable[[str], list[float]]


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on both pairs of broker and database."""
    source = f"flowctl-cluster[postgres] @ git+file://{BUILD.parent}@{RELEASE}"
    earlier = environment(f"releases/{RELEASE}", source) / "python"
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            urls = _servers(stack) if name == OURS else dict
            now = stack.enter_context(_serve(Path(sys.executable), home / f"now{number}", urls()))
            before = stack.enter_context(_serve(earlier, home / f"before{number}", urls()))
            notes.take(name, partial(_compare, now, before))


def _servers(stack: ExitStack) -> Callable[[], dict[str, str]]:
    rabbit, postgres = RabbitServer(), PostgresServer(careful=True)
    for server in (rabbit, postgres):
        stack.callback(server.close)
        server.start()
    return lambda: {"FLOWCTL_BROKER": rabbit.url, "FLOWCTL_STATE": postgres.database()}


@contextmanager
def _serve(python: Path, home: Path, urls: dict[str, str]) -> Iterator[Round]:
    """Start the daemons and a sender of one release; yield the function that measures a socket."""
    home.mkdir()
    others = {name: value for name, value in os.environ.items() if not name.startswith("FLOWCTL_")}
    place = {"cwd": home, "env": others | urls | {"FLOWCTL_HOME": str(home)}, "text": True}
    run = partial(subprocess.run, check=True, capture_output=True, **place)
    tags = ", tags: {order: id}" if python == Path(sys.executable) else ""
    try:
        run([python, "-m", "flowctl", "db", "init"])
        run([python, "-m", "flowctl", "up", "-d"])
        recipe = RECIPE.format(network=home.name, tags=tags)
        run([python, "-m", "flowctl", "apply", "-", "-y", "--wait"], input=recipe)
        command = [python, "-c", SENDER, home.name]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **place
        ) as sender:

            def measure_socket(name: str) -> list[float]:
                print(json.dumps([name, CALLS, SINGLE_CALLS]), file=sender.stdin, flush=True)
                return json.loads(sender.stdout.readline())

            yield measure_socket
    finally:
        run([python, "-m", "flowctl", "down"])


def _compare(now: Round, before: Round) -> dict[str, float]:
    variants = [
        ("0.4.0", partial(before, "plain")),
        ("without tags", partial(now, "plain")),
        ("with tags", partial(now, "tagged")),
    ]
    rates, trips = defaultdict(list), defaultdict(list)
    for number in range(-1, ROUNDS):  # the first one warms up
        for name, act in variants[number % 3 :] + variants[: number % 3]:
            rate, trip = act()
            rates[name] += [rate] * (number >= 0)
            trips[name] += [trip] * (number >= 0)
    found = {f"calls a second, {name}": statistics.median(rates[name]) for name, _ in variants}
    found |= {f"round trip, {name}, ms": statistics.median(trips[name]) for name, _ in variants}
    return found | {
        "tags, added time per call, %": _added(rates["without tags"], rates["with tags"]),
        "versions and tags, added time per call, %": _added(rates["0.4.0"], rates["with tags"]),
        "versions and tags, added to a round trip, %": _added(trips["with tags"], trips["0.4.0"]),
    }


def _added(larger: list[float], smaller: list[float]) -> float:
    """Return the median of the ratios within each round, in percent above one."""
    return 100 * (statistics.median(a / b for a, b in zip(larger, smaller, strict=True)) - 1)
