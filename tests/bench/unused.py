"""What processors cost that nobody calls, and how long the first call of one takes.

Each has `idle_after`. They are applied in portions, because each starts once to load its code.
"""

import json
import statistics
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import psutil

from agentd.machine.deployment_status import IDLE
from flowctl.services.calls import calls
from flowctl.services.calls.replies import Requester
from flowctl.services.control import Control
from flowctl.services.leader.fleet_cache import MAX_AGE, RESTS_AFTER
from flowctl.services.networks import sockets
from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.figures import Notes
from tests.bench.idle import family
from tests.bench.names import OURS
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

PORTION = 100
FIRST_CALLS = 15
WARM_UP = RESTS_AFTER + 10
SECONDS = MAX_AGE
"""A whole period of a fleet at rest, with its one complete reading."""
METHOD = (
    f"CPU use is measured for {SECONDS:.0f} seconds, from {WARM_UP:.0f} seconds after the last change.",
)


def measure(home: Path, name: str, notes: Notes, options: Options) -> None:
    """Measure on one pair of broker and database."""
    with ExitStack() as stack:
        cluster = _start(stack, home / "cluster", name, options.unused)
        with cluster.control() as control:
            for first in range(0, options.unused, PORTION):
                _add(cluster, control, first, min(PORTION, options.unused - first))
            notes.keep(f"{name}/processors", options.unused)
            notes.take(name, lambda: _cost(cluster))
            notes.take(name, lambda: _first_calls(control))


def _start(stack: ExitStack, home: Path, name: str, slots: int) -> Cluster:
    home.mkdir()
    urls: dict[str, str] = {}
    if name == OURS:
        rabbit, postgres = RabbitServer(), PostgresServer(careful=True)
        for server in (rabbit, postgres):
            stack.callback(server.close)
            server.start()
        urls = {"broker": rabbit.url, "state": postgres.url}
    cluster = Cluster(home, slots=slots, env=REAL_TIME, **urls)
    stack.callback(cluster.stop)
    return cluster.start()


def _add(cluster: Cluster, control: Control, first: int, count: int) -> None:
    """Apply a network of so many processors, and wait until none of them has a process."""
    network = f"unused{first}"
    source = {"code": "def f(x): return x"}
    processor = {"source": source, "sockets": {"f": "f"}, "idle_after": "1s"}
    recipe = {
        "version": 1, "network": network, "processors": {f"p{n}": processor for n in range(count)},
    }  # fmt: skip
    file = cluster.home / f"{network}.yaml"
    file.write_text(json.dumps(recipe))
    cluster.flowctl("apply", str(file), "-y")

    def are_idle() -> bool:
        found = control.store.fleet.deployments(network)
        return len(found) == count and all(one.reason == IDLE for one in found)

    until(are_idle, f"{network} is idle", timeout=600.0, pause=1.0)


def _cost(cluster: Cluster) -> dict[str, float]:
    """Return the memory and the cpu use of the agent with all its processes, and of the scheduler."""
    group, scheduler = (family(cluster.daemons[name].process.pid) for name in ("a1", "s1"))
    pause = threading.Event()
    pause.wait(WARM_UP)
    before = _cpu_seconds(group), _cpu_seconds(scheduler)
    pause.wait(SECONDS)
    return {
        "processes": len(group),
        "% of a cpu": 100 * (_cpu_seconds(group) - before[0]) / SECONDS,
        "MB": _megabytes(group),
        "schedulerd, % of a cpu": 100 * (_cpu_seconds(scheduler) - before[1]) / SECONDS,
        "schedulerd, MB": _megabytes(scheduler),
    }


def _megabytes(group: list[psutil.Process]) -> float:
    return sum(process.memory_full_info().pss for process in group) / 1e6


def _cpu_seconds(group: list[psutil.Process]) -> float:
    return sum(sum(process.cpu_times()[:2]) for process in group)


def _first_calls(control: Control) -> dict[str, float]:
    """Return how long the first call of an idle processor takes, and the next one."""
    requester = Requester(control)
    times: dict[str, list[float]] = {"first call, ms": [], "second call, ms": []}
    for number in range(FIRST_CALLS):
        network, processor = number // PORTION * PORTION, number % PORTION
        socket = sockets.find(control, f"unused{network}/p{processor}.f")
        for taken in times.values():
            began = time.perf_counter()
            requester.send(socket, [calls.json_payload("1")]).wait(control, 60)
            taken.append(1000 * (time.perf_counter() - began))
    return {what: statistics.median(taken) for what, taken in times.items()}
