"""What 100,000 waiting runs cost, and whether they survive a restart, retention and a restore."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import psutil

from flowctl import Flow
from flowctl.client.values import payload
from flowctl.services.calls import calls
from flowctl.services.calls.publishing import publish
from flowctl.services.waits.waits import list_waits
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.idle import family
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

RUNS = 100_000
WARM_UP, SECONDS = 3.0, 10.0
RECIPE = """network: waits
processors:
  order:
    source:
      code: |
        def take(order): return order
        def ship(order, payment): return [order["id"], payment["id"]]
    sockets:
      take: take
      remind: take
      ship: {task: ship, join: {by: id, timeout: 3d}}
plugs:
  - {from: order.take, to: order.remind, delay: 1d}
"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure both pairs at the same time: the figures are CPU times and counts."""
    with ThreadPoolExecutor() as pool:
        pairs = {
            name: pool.submit(_of_pair, home / str(number), name)
            for number, name in enumerate((EMBEDDED, OURS))
        }
        for name, figures in pairs.items():
            notes.take(name, figures.result)


def _of_pair(home: Path, name: str) -> dict[str, float]:
    home.mkdir()
    with ExitStack() as stack:
        postgres, rabbit = (PostgresServer(), RabbitServer()) if name == OURS else (None, None)
        servers = [server for server in (postgres, rabbit) if server]
        for server in servers:
            stack.callback(server.close)
            server.start()
        urls = {"state": postgres.url, "broker": rabbit.url} if postgres and rabbit else {}
        cluster = Cluster(home, **urls)
        stack.callback(cluster.stop)
        cluster.start().flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
        figures = {"without waiting runs, % of a cpu": _cpu(cluster, postgres)}
        _fill(cluster)
        cluster.flowctl("gc", "calls", "events", "--older-than", "1s", "-y")
        cluster.flowctl("backup", str(home / "backup"))
        cluster.stop()
        if postgres:
            postgres.stop()
            postgres.start()
        figures["lost by retention and a restart"] = RUNS - _waiting(cluster)
        cluster.flowctl("recover", str(home / "backup"), "--replace", "-y")
        cluster.start().flowctl("wait", "network/waits")
        figures["lost by a restore"] = RUNS - _waiting(cluster)
        figures["with waiting runs, % of a cpu"] = _cpu(cluster, postgres)
        with cluster.control() as control:
            figures["busy executors"] = sum(worker.busy for worker in cluster.workers(control))
        assert cluster.json("call", "order.ship", '--arg=payment={"id": 1}')
        return figures


def _fill(cluster: Cluster) -> None:
    """Let half of the runs wait on a plug with a delay, and half in a join."""
    with Flow("waits", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        flow.order.take.send_many({"id": number} for number in range(RUNS // 2))
    with cluster.control() as control:
        socket = control.store.flows.socket("order.ship", "waits")
        for number in range(0, RUNS // 2, 5000):
            orders = [payload({"id": n}, "order") for n in range(number, number + 5000)]
            made = [calls.messages(control, socket, [order])[0] for order in orders]
            publish(control, socket, made)
    until(lambda: _waiting(cluster) == RUNS, "all runs wait", timeout=900, pause=1.0)


def _waiting(cluster: Cluster) -> int:
    with cluster.control() as control:
        return sum(wait.count for wait in list_waits(control, groups=0))


def _cpu(cluster: Cluster, postgres: PostgresServer | None) -> float:
    """Return the load of the daemons, the worker with its executor, and Postgres, in percent of one core."""
    pause = threading.Event()
    pause.wait(WARM_UP)
    processes = set(cluster.processes())
    if postgres:
        processes.update(family(int((postgres.folder / "server.pid").read_text())))
    before = _seconds(processes)
    pause.wait(SECONDS)
    return 100 * sum(now - before[pid] for pid, now in _seconds(processes).items()) / SECONDS


def _seconds(processes: set[psutil.Process]) -> dict[int, float]:
    found = {}
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            found[process.pid] = sum(process.cpu_times()[:2])
    return found
