"""Streams: how soon the first value is at the next socket, and the memory for a large file, row by row."""

import os
import statistics
import time
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import psutil

from flowctl import Flow
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.support.cluster import TIMEOUT, Cluster, until

CALLS, ROW_BYTES = 100, 1000
RECIPE = """network: streams
processors:
  first:
    source:
      code: |
        import time
        def streamed():
            yield time.time()
            time.sleep(0.05)
        def returned():
            return time.time()
    sockets: {streamed: {stream: true}, returned: returned}
  next:
    concurrency: 1
    source:
      code: |
        import time
        def delay(sent): return time.time() - sent
        def row(row): return len(row)
    sockets: {delay: delay, row: row}
plugs:
  - first.streamed -> next.delay
  - first.returned -> next.delay
"""


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Measure on both pairs; the embedded one reads a tenth of the file."""
    for number, (name, rows) in enumerate([(EMBEDDED, options.rows // 10), (OURS, options.rows)]):
        with ExitStack() as stack:
            cluster = start_cluster(stack, home / str(number), name)
            cluster.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
            settings = cluster.settings
            flow = stack.enter_context(
                Flow("streams", state=settings.state, broker=settings.broker)
            )
            notes.take(name, partial(_first_values, flow))
            notes.take(name, partial(_read_file, cluster, flow, rows))


def _first_values(flow: Flow) -> dict[str, float]:
    """Return the medians from a `yield`, and from a `return`, to the start of the next function."""
    delays: dict[str, list[float]] = {"streamed": [], "returned": []}
    for socket in [*delays] * CALLS:
        handle = flow.first[socket].send()
        time.sleep(0.08)  # looking would take the CPU of what is measured
        handle.result(TIMEOUT)
        (child,) = until(lambda: [call for call in handle.trace() if call.parent], "the next call")  # noqa: B023
        delays[socket].append(1000 * flow.handle(child.id).result(TIMEOUT))
    return {f"{socket} value, ms": statistics.median(some) for socket, some in delays.items()}


def _read_file(cluster: Cluster, flow: Flow, rows: int) -> dict[str, float]:
    """Return the rate and the peak memory of workers and executors, for the CSV reader of the library."""
    file = cluster.home / "rows.csv"
    with file.open("w") as output:
        output.write("id,text\n")
        output.writelines(f"{n:09},{os.urandom(ROW_BYTES // 2 - 5).hex()}\n" for n in range(rows))
    cluster.flowctl("library", "insert", "csv-files", "--into", "streams", "--wait")
    cluster.flowctl("-n", "streams", "add", "plug", "csv-files.read", "next.row")
    cluster.flowctl("restart", "streams/csv-files", "--wait")  # so that it knows the plug
    done = CallFilter(network="streams", socket="next.row", status=(CallStatus.FINISHED,), limit=1)
    with cluster.control() as control:
        workers = [w for w in cluster.workers(control) if w.processor in ("csv-files", "next")]
        parents = [psutil.Process(worker.pid) for worker in workers]
        began, sizes, handle = time.monotonic(), [], flow["csv-files.read"].send(str(file))
        while not handle.done:
            with suppress(psutil.NoSuchProcess):  # the restart ends an executor
                every = [*parents, *(child for parent in parents for child in parent.children())]
                sizes.append(sum(process.memory_full_info().pss for process in every) / 1e6)
            time.sleep(0.5)
        handle.result()
        seconds = time.monotonic() - began
        until(
            lambda: control.store.traffic.calls.page(done)[1] == rows,
            "a call for each row",
            pause=2,
        )
    file.unlink()
    return {
        "rows": rows,
        "rows a second": rows / seconds,
        "memory in the first half, MB": max(sizes[: len(sizes) // 2 + 1]),
        "memory, MB": max(sizes),
    }
