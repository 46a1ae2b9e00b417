"""Retention on both databases: how fast it deletes, and the size under steady traffic.

Both use the embedded broker, so that only the database differs. All periods are shortened alike:
the retention time, the interval of the scheduler, and that of the autovacuum of Postgres.
"""

import time
from contextlib import ExitStack
from pathlib import Path

from flowctl.base.system.polling import poll
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.retention import Age
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.records import retention
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.idle import RECIPE
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.support.cluster import until

STAGES = 8
"""The size is read after each stage, which lasts as long as calls are kept."""
BACKLOG = 20_000
"""Calls for each second of `Options.seconds` that run, and are then deleted."""
LOAD = 0.5
"""The steady traffic as a part of the rate of the backlog."""
INPUT = calls.json_payload(f'"{"x" * 100}"')


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Run and delete a backlog, then send steadily."""
    kept = 5 * options.seconds
    interval = str(max(1, round(options.seconds)))
    for name in ("SQLite", "Postgres"):
        with ExitStack() as stack:
            cluster = _start(stack, home / name, interval, on_postgres=name == "Postgres")
            control = stack.enter_context(cluster.control())
            count = round(BACKLOG * options.seconds)
            rate = _run_backlog(control, count)
            notes.keep(f"{name}/calls run a second", rate)
            notes.keep(f"{name}/calls deleted a second", _delete_all(control))
            for kind in ("calls", "events"):
                retention.keep(control, kind, kept)
            for stage in range(1, STAGES + 1):
                _send_steadily(control, LOAD * rate, kept)
                notes.keep(f"{name}/MB/{stage}", control.store.disk_space.used() / 1e6)
                notes.keep(f"{name}/calls on record/{stage}", _recorded(control))


def _start(stack: ExitStack, home: Path, interval: str, *, on_postgres: bool) -> Cluster:
    home.mkdir()
    urls = {}
    if on_postgres:
        postgres = PostgresServer(careful=True)
        stack.callback(postgres.close)
        postgres.options["autovacuum_naptime"] = interval
        postgres.start()
        urls["state"] = postgres.url
    cluster = Cluster(home, slots=4, **urls)
    stack.callback(cluster.stop)
    cluster.env["FLOWCTL_RETIRE_EVERY"] = interval
    (home / "recipe.yaml").write_text(RECIPE)
    cluster.start()
    cluster.flowctl("apply", str(home / "recipe.yaml"), "-y")
    cluster.flowctl("call", "p.f", "1")
    return cluster


def _run_backlog(control: Control, count: int) -> float:
    """Return the calls a second from the start of the first call to the end of the last."""
    socket = sockets.find(control, "p.f")
    calls.send(control, socket, [INPUT] * count)
    until(lambda: _recorded(control) > count, "the backlog has run", pause=0.2)
    records = control.store.traffic.calls
    (last,), _ = records.page(CallFilter(limit=1, most=0))
    (first,), _ = records.page(CallFilter(limit=1, offset=1, ascending=True, most=0))
    assert first.received_at is not None
    assert last.finished_at is not None
    return count / (last.finished_at - first.received_at).total_seconds()


def _delete_all(control: Control) -> float:
    """Return the calls a second that retention deletes."""
    began = time.perf_counter()
    (deleted,) = retention.collect(control, [Age(kind="calls", seconds=0)], with_cancellations=True)
    return deleted.count / (time.perf_counter() - began)


def _send_steadily(control: Control, rate: float, seconds: float) -> None:
    socket = sockets.find(control, "p.f")
    sent = 0
    for passed in poll(0.1, timeout=seconds):
        if due := round(passed * rate) - sent:
            calls.send(control, socket, [INPUT] * due)
            sent += due


def _recorded(control: Control) -> int:
    return control.store.traffic.calls.count(CallFilter(all_records=True))
