"""Limits by a field: the delay behind a burst, and the rate with many partitions and many held calls."""

import os
import statistics
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from flowctl import Flow
from flowctl.services.control import Control
from flowctl.state.db.drivers import Mode
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import DBOS, EMBEDDED, OURS
from tests.bench.options import Options
from tests.bench.race import peers
from tests.bench.race.marks import Marks, rate
from tests.bench.race.peers import HERE, TIMEOUT
from tests.servers.postgres import PostgresServer
from tests.support.cluster import Cluster, until

PARTITIONS, CALLS, BURST, MILLION = 10_000, 20_000, 100_000, 1_000_000
FEW, MANY = "calls a second, 1,000 held", "calls a second, 1,000,000 held"
BEHIND, BESIDE = "start behind a burst, s", "start beside 100,000 held, ms"
QUEUE = "limits.p.sync"
RECIPE = """network: limits
processors:
  p:
    concurrency: 2
    source:
      code: |
        import os, time
        def sync(value):
            while "while" in value and os.path.exists(value["while"]): time.sleep(0.1)
            return time.time()
    sockets:
      sync: {limit: {by: account, concurrency: 1}}
"""
_COPIED = "attempt, socket, queue, reason, partition, since, canvas, priority, limit_name, limit_partition, fair_partition"


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure one worker with two executors, one of which is in a call of the partition whose calls are held."""
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            cluster = start_cluster(stack, home / str(number), name)
            notes.take(name, lambda cluster=cluster: _in_flowctl(cluster))
    notes.take(f"{DBOS}/{FEW}", lambda: _in_dbos(home))


def _in_flowctl(cluster: Cluster) -> dict[str, float]:
    cluster.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    (blocker := cluster.home / "blocker").touch()
    settings = cluster.settings
    with (
        Flow("limits", state=settings.state, broker=settings.broker) as flow,
        cluster.control() as control,
    ):
        try:
            flow.p.sync.send_many([{"account": "busy", "while": str(blocker)}] * 1001)
            found = {FEW: _rate(flow)}
            flow.p.sync.send_many([{"account": "busy"}] * (BURST - 1000))
            found[BEHIND] = _time_to_start(flow)
            found[BESIDE] = 1000 * statistics.median(_time_to_start(flow) for _ in range(21))
            _multiply(control)
            return found | {MANY: _rate(flow)}
        finally:
            cluster.flowctl("pause", "processor", "limits/p")
            blocker.unlink()


def _time_to_start(flow: Flow) -> float:
    sent = time.time()
    started: float = flow.p.sync({"account": "other"}, timeout=TIMEOUT)
    return started - sent


def _rate(flow: Flow) -> float:
    """Return the rate from the first send until the last call of every partition has run."""
    began = time.time()
    handles = flow.p.sync.send_many({"account": n % PARTITIONS} for n in range(CALLS))
    ended: float = max(handle.result(TIMEOUT) for handle in handles[: -PARTITIONS - 1 : -100])
    return CALLS / (ended - began)


def _multiply(control: Control) -> None:
    """Copy the held calls in the database until they are a million; to send them would take minutes."""
    database = control.store.traffic.held.database
    last = database.run(
        lambda: database.execute("SELECT MAX(seq) FROM held_call").fetchone()[0], Mode.READ
    )
    for copy in range(MILLION // BURST - 1):
        for part in range(4):
            statement = (
                f"INSERT INTO held_call (call_id, run_id, message, {_COPIED})"
                f" SELECT '{copy}' || call_id, '{copy}' || call_id, message, {_COPIED} FROM held_call"
                f" WHERE reason = 'limit' AND seq <= {last} AND seq & 3 = {part}"
            )
            database.run(lambda statement=statement: database.execute(statement), Mode.WRITE)  # type: ignore[misc]
    assert control.store.traffic.held.depths([QUEUE])[QUEUE][0] == MILLION


def _in_dbos(home: Path, counted: int = 1500) -> float:
    """Return the rate of the first calls in two processes."""
    marks, postgres = Marks(home / "dbos"), PostgresServer(careful=True)
    with ExitStack() as stack:
        stack.callback(postgres.close)
        postgres.start()
        env = {"RACE_RESULTS": postgres.url, "RACE_QUEUE": "race", "RACE_MARKS": str(marks.path)}
        program = [str(peers.python("dbos")), "on_dbos_partitions.py"]
        options = {"cwd": HERE, "env": os.environ | env}
        subprocess.run(
            [*program, "fill", str(CALLS), str(PARTITIONS)], check=True, timeout=TIMEOUT, **options
        )
        for name in ("w0", "w1"):
            worker = stack.enter_context(subprocess.Popen([*program, "serve", name], **options))
            stack.callback(worker.kill)
        until(marks.moments, "the first call")
        end = time.monotonic() + 10
        until(lambda: len(marks.moments()) >= counted or time.monotonic() > end, "enough calls")
        return rate(marks.moments())
