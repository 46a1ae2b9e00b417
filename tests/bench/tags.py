"""What versions and tags cost: calls with and without a tag, beside the last release that recorded neither.

The variants take turns in many short rounds, so that load affects them alike.
"""

import json
import math
import statistics
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import cycle, islice, permutations
from pathlib import Path

from tests.bench.figures import Notes
from tests.bench.installations import Installation, earlier_python
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer

RELEASE = "ed093bfa"
"""The commit of 0.4.0."""
EARLIER, PLAIN, TAGGED = "0.4.0", "without tags", "with tags"
ROUNDS, CALLS, SINGLE_CALLS = 12, 3000, 30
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
    earlier = earlier_python(RELEASE)
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            urls = _servers(stack) if name == OURS else dict
            now = stack.enter_context(_serve(Path(sys.executable), home / f"now{number}", urls()))
            variants = {PLAIN: partial(now, "plain"), TAGGED: partial(now, "tagged")}
            if earlier:
                before = stack.enter_context(_serve(earlier, home / f"before{number}", urls()))
                variants[EARLIER] = partial(before, "plain")
            notes.take(name, partial(_compare, variants))


def _servers(stack: ExitStack) -> Callable[[], dict[str, str]]:
    rabbit, postgres = RabbitServer(), PostgresServer(careful=True)
    for server in (rabbit, postgres):
        stack.callback(server.close)
        server.start()
    return lambda: {"FLOWCTL_BROKER": rabbit.url, "FLOWCTL_STATE": postgres.database()}


@contextmanager
def _serve(python: Path, home: Path, urls: dict[str, str]) -> Iterator[Round]:
    """Start the daemons and a sender of one release; yield the function that measures a socket."""
    installation = Installation(python, home, urls)
    tags = ", tags: {order: id}" if python == Path(sys.executable) else ""
    with installation.running():
        recipe = RECIPE.format(network=home.name, tags=tags)
        installation.flowctl("apply", "-", "-y", "--wait", stdin=recipe)
        with subprocess.Popen(
            [python, "-c", SENDER, home.name], cwd=home, env=installation.env,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        ) as sender:  # fmt: skip

            def measure_socket(name: str) -> list[float]:
                print(json.dumps([name, CALLS, SINGLE_CALLS]), file=sender.stdin, flush=True)
                return json.loads(sender.stdout.readline())

            yield measure_socket


def _compare(variants: dict[str, Callable[[], list[float]]]) -> dict[str, float]:
    times, trips = defaultdict(list), defaultdict(list)
    for act in variants.values():  # to warm up
        act()
    # Every order equally often: a variant pays for what its predecessor has left to the servers.
    for order in islice(cycle(permutations(variants)), ROUNDS):
        for name in order:
            rate, trip = variants[name]()
            times[name].append(1 / rate)
            trips[name].append(trip)
    found = {f"calls a second, {name}": 1 / statistics.median(times[name]) for name in variants}
    found |= {f"round trip, {name}, ms": statistics.median(trips[name]) for name in variants}
    for what, base in ("tags", PLAIN), ("versions and tags", EARLIER):
        if base in variants:
            found |= _added(f"{what}, added time per call", times[TAGGED], times[base])
            found |= _added(f"{what}, added to a round trip", trips[TAGGED], trips[base])
    return found


def _added(name: str, times: list[float], base: list[float]) -> dict[str, float]:
    """Return the median of the differences within each round in percent, and its standard error."""
    added = [100 * (a / b - 1) for a, b in zip(times, base, strict=True)]
    error = math.sqrt(math.pi / 2 / len(added)) * statistics.stdev(added)
    return {f"{name}, %": statistics.median(added), f"{name}, standard error, %": error}
