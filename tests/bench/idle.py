"""What flowctl costs when nothing happens, and how long one more executor takes with `--wait`."""

import statistics
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import psutil

from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.figures import Notes
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

SECONDS = 30.0
WARM_UP = 5.0
"""Seconds after the last command in which a worker still has something to tell."""
RECIPE = """
version: 1
network: idle
processors:
  p:
    source: {code: "def f(x): return x"}
    sockets: {f: f}
"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Watch a cluster of one worker with one executor for a while, on both pairs."""
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            cluster = start_cluster(stack, home / str(number), name, REAL_TIME)
            notes.take(name, lambda cluster=cluster: measure_daemons(cluster))
            notes.take(f"{name}/scale 1 to 4 --wait", lambda cluster=cluster: time_scaling(cluster))


def start_cluster(
    stack: ExitStack, home: Path, name: str, env: dict[str, str] | None = None
) -> Cluster:
    """Start flowctl on a pair of broker and database, with one worker that has run a call."""
    home.mkdir()
    urls: dict[str, str] = {}
    if name == OURS:
        rabbit, postgres = RabbitServer(), PostgresServer(careful=True)
        for server in (rabbit, postgres):
            stack.callback(server.close)
            server.start()
        urls = {"broker": rabbit.url, "state": postgres.url}
    cluster = Cluster(home, slots=4, env=env, **urls)
    stack.callback(cluster.stop)
    (home / "recipe.yaml").write_text(RECIPE)
    cluster.start()
    cluster.flowctl("apply", str(home / "recipe.yaml"), "-y")
    cluster.flowctl("call", "p.f", "1")
    return cluster


def measure_daemons(cluster: Cluster) -> dict[str, float]:
    """Return cpu (percent of one) and memory (MB, shared pages divided) of each daemon."""
    with cluster.control() as control:
        worker = until(lambda: cluster.workers(control), "a worker")[0]
    groups = {
        "agentd": [psutil.Process(cluster.daemons["a1"].process.pid)],
        "schedulerd": [psutil.Process(cluster.daemons["s1"].process.pid)],
        "worker": family(worker.pid),
    }
    pause = threading.Event()
    pause.wait(WARM_UP)
    before = {who: _cpu_seconds(group) for who, group in groups.items()}
    pause.wait(SECONDS)
    found = {}
    for who, group in groups.items():
        found[f"{who}, % of a cpu"] = 100 * (_cpu_seconds(group) - before[who]) / SECONDS
        found[f"{who}, MB"] = sum(item.memory_full_info().pss for item in group) / 1e6
    return found


def family(pid: int) -> list[psutil.Process]:
    """Return a process with its descendants."""
    leader = psutil.Process(pid)
    return [leader, *leader.children(recursive=True)]


def _cpu_seconds(group: list[psutil.Process]) -> float:
    return sum(sum(process.cpu_times()[:2]) for process in group)


def time_scaling(cluster: Cluster) -> float:
    """Return the seconds of `flowctl scale p=4 --wait`, the middle of three."""
    took = []
    for _ in range(3):
        began = time.perf_counter()
        cluster.flowctl("scale", "p=4", "--wait")
        took.append(time.perf_counter() - began)
        cluster.flowctl("scale", "p=1", "--wait")
    return statistics.median(took)
