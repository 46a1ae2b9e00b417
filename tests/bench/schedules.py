"""100,000 run-time schedules: the idle scheduler, 10,000 due times at once, and the readers."""

import threading
import time
from collections import Counter
from contextlib import ExitStack
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from zoneinfo import ZoneInfo

import psutil

from flowctl.model.ids import new_id
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.services.calls import keyed_schedules
from flowctl.services.control import Control
from flowctl.state.db.bulk_sql import insert_rows
from flowctl.state.db.drivers import Mode
from flowctl.state.db.fields import micros
from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.figures import Notes
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

ALL, DUE = 100_000, 10_000
IDLE_SECONDS = 60.0
"""Long enough for each periodic job of the scheduler."""
METHOD = (
    "One task has 100,000 cron schedules in four time zones; every second one has `overlap: skip`.",
    "Two schedulers and one agent run. The idle load is the CPU time of the leader in 60 seconds.",
    "A burst ends when the broker has confirmed all 10,000 calls; a worker runs them meanwhile.",
    "In the second burst, the leader gets SIGKILL after its first calls.",
)
ZONES = ("UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata")
QUEUE = "saas.p.report"
RECIPE = """
network: saas
processors:
  p:
    source:
      code: |
        def report(tenant):
            with open({ledger!r}, "a") as ledger:
                ledger.write(tenant + "\\n")
    sockets: {{report: report}}
"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on both pairs of broker and database."""
    for number, name in enumerate((EMBEDDED, OURS)):
        measure_pair(home / str(number), notes, name)


def measure_pair(home: Path, notes: Notes, name: str) -> None:
    """Measure on one pair."""
    with ExitStack() as stack:
        cluster = _start(stack, home, name)
        control = stack.enter_context(cluster.control())
        _add(control, "later", ALL - 2 * DUE, _next_minute(control, 12 * 3600))
        _add(control, "second", DUE, _next_minute(control, 12 * 3600))
        due = _next_minute(control, 8)
        _add(control, "first", DUE, due)
        notes.take(name, partial(_burst, cluster, control, "first", due, kills=False))
        notes.take(name, partial(_idle, cluster, control))
        notes.take(name, partial(_operations, cluster, control))
        control.store.schedules.delete(ScheduleFilter(tags=("group=second",)))
        due = _next_minute(control, 8)
        _add(control, "second", DUE, due)
        notes.take(name, partial(_burst, cluster, control, "second", due, kills=True))


def _start(stack: ExitStack, home: Path, name: str) -> Cluster:
    home.mkdir()
    urls: dict[str, str] = {}
    if name == OURS:
        rabbit, postgres = RabbitServer(), PostgresServer(careful=True)
        for server in (rabbit, postgres):
            stack.callback(server.close)
            server.start()
        urls = {"broker": rabbit.url, "state": postgres.url}
    cluster = Cluster(home, schedulers=2, env=REAL_TIME, **urls)
    stack.callback(cluster.stop)
    (home / "ledger").touch()
    (home / "recipe.yaml").write_text(RECIPE.format(ledger=str(home / "ledger")))
    cluster.start()
    cluster.flowctl("apply", str(home / "recipe.yaml"), "-y", "--wait")
    return cluster


def _next_minute(control: Control, seconds_ahead: float) -> datetime:
    later = control.clock.now() + timedelta(seconds=seconds_ahead + 60)
    return later.replace(second=0, microsecond=0)


def _add(control: Control, group: str, count: int, due: datetime) -> None:
    """Insert daily schedules, much faster than `save` does."""
    now = micros(control.clock.now())
    database = control.store._database

    def row(number: int) -> dict[str, object]:
        zone = ZONES[number // 2 % len(ZONES)]
        local = due.astimezone(ZoneInfo(zone))
        tenant = f"{group}-{number}"
        return {
            "id": new_id(),
            "socket": QUEUE,
            "key": tenant,
            "cron": f"{local.minute} {local.hour} * * *",
            "every": 0.0,
            "once_at": "",
            "timezone": zone,
            "catchup": "once",
            "overlap": "skip" if number % 2 else "allow",
            "paused": False,
            "payload": f'{{"tenant":"{tenant}"}}',
            "tags": f"\ntenant={tenant}\ngroup={group}\n",
            "timed_at": now,
            "handled_until": now + number,
            "check_at": micros(due),
            "is_held": False,
        }

    for first in range(0, count, 1000):
        rows = [tuple(row(number).values()) for number in range(first, first + 1000)]
        database.run(partial(insert_rows, database, "schedule", list(row(0)), rows), Mode.WRITE)


def _leader(cluster: Cluster) -> str:
    holder = cluster.until_leader()
    return next(name for name in ("s1", "s2") if holder.startswith(name))


def _cpu_seconds(cluster: Cluster, *names: str) -> float:
    processes = [psutil.Process(cluster.daemons[name].process.pid) for name in names]
    return sum(sum(process.cpu_times()[:2]) for process in processes)


def _idle(cluster: Cluster, _control: Control) -> dict[str, float]:
    leader = _leader(cluster)
    threading.Event().wait(10)  # the scheduler still counts the calls of the burst
    before = _cpu_seconds(cluster, leader)
    threading.Event().wait(IDLE_SECONDS)
    used = _cpu_seconds(cluster, leader) - before
    memory = psutil.Process(cluster.daemons[leader].process.pid).memory_info().rss
    return {"idle leader, % of a cpu": 100 * used / IDLE_SECONDS, "leader, MB": memory / 1e6}


def _burst(
    cluster: Cluster, control: Control, group: str, due: datetime, *, kills: bool
) -> dict[str, float]:
    database = control.store._database

    def count(rows: str) -> int:
        query = f"SELECT COUNT(*) FROM {rows}"
        return int(database.run(lambda: database.execute(query).fetchone()[0], Mode.SNAPSHOT))

    def ran() -> Counter[str]:
        lines = (cluster.home / "ledger").read_text().split()
        return Counter(line for line in lines if line.startswith(group))

    leader = _leader(cluster)
    earlier = count("fire")
    threading.Event().wait((due - control.clock.now()).total_seconds() - 1)
    before = _cpu_seconds(cluster, leader)
    if kills:
        until(lambda: count("fire") > earlier, "the first calls", timeout=60, pause=0.02)
        cluster.daemons[leader].kill()
        assert count("fire") < earlier + DUE, "the leader was killed too late"
    is_sent = lambda: count("fire") == earlier + DUE and not count("outbox")  # noqa: E731
    until(is_sent, "all calls", timeout=300, pause=0.25)
    title = "burst with a killed leader" if kills else "burst"
    found = {f"{title}, s": (control.clock.now() - due).total_seconds()}
    if not kills:
        found[f"{title}, cpu of the leader, s"] = _cpu_seconds(cluster, leader) - before
    until(lambda: len(ran()) == DUE and not count("queued_call"), "all runs", timeout=300, pause=1)
    return found | {f"{title}, calls that ran twice": ran().total() - DUE}


def _operations(cluster: Cluster, control: Control) -> dict[str, float]:
    socket = control.store.flows.socket("p.report", "saas")
    new = keyed_schedules.NewSchedule("one", Schedule(cron="@yearly", payload='{"tenant":"x"}'))
    of_tenant = ScheduleFilter(network="saas", tags=("tenant=later-7",))
    operations = {
        "save": partial(keyed_schedules.save, control, socket, new),
        "list by tag": partial(keyed_schedules.find, control, of_tenant),
        "ls schedules": partial(cluster.invoke, "ls", "schedules"),
        "status": partial(cluster.invoke, "status"),
        "plan": partial(cluster.invoke, "plan", str(cluster.home / "recipe.yaml")),
    }
    found = {}
    for name, operation in operations.items():
        times = []
        for _ in range(3):
            began = time.perf_counter()
            operation()
            times.append(time.perf_counter() - began)
        found[f"{name}, ms"] = 1000 * sorted(times)[1]
    return found
