"""State at scale: 1,000 processors with 2,000 plugs, many agents, millions of calls.

Everything is timed as a person or the scheduler meets it: through services, on both databases. How
cost grows is shown by three sizes of each.
"""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec

from flowctl.base.config.settings import load
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.reports import AgentBeat
from flowctl.model.ids import RunId
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.states import AgentStatus
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.planning.placement import plan
from flowctl.recipe.changes.diff import diff
from flowctl.services.calls import calls
from flowctl.services.control import Control, open_control
from flowctl.services.runs import found_runs
from schedulerd.fleet.planner import Planner
from schedulerd.policy import Policy
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.support.fleets import SOURCE

SIZES = {"processors": (100, 300, 1_000), "agents": (10, 100, 1_000)}
CALLS = (10_000, 100_000, 1_000_000)
AGENTS = 100
SLICE = 250_000
"""How many calls are written in one transaction, which takes a few seconds."""
_TAGS = """
INSERT INTO run_tag (run_id, name, value, input_value, network, socket, at)
SELECT run_id, 'order', '', substr(run_id, 5), network, socket, at FROM call
WHERE seq BETWEEN {first} AND {last} ON CONFLICT DO NOTHING
"""


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Fill and ask, on SQLite and on Postgres."""
    histories = {*(size for size in CALLS if size < options.calls), options.calls}
    sizes = {**SIZES, "calls": tuple(sorted(histories))}
    for name, url in _databases():
        for what, grown in sizes.items():
            for size in grown:
                label, there = f"{name}/{what}/{size}", home / f"{name}-{what}-{size}"
                notes.take(
                    label,
                    lambda there=there, url=url, what=what, size=size: _measure_size(
                        there, url(), what, size
                    ),
                )
                shutil.rmtree(there, ignore_errors=True)


def _measure_size(home: Path, url: str, what: str, size: int) -> dict[str, float]:
    with _open(home, url) as control:
        if what == "processors":
            fill(control, size, AGENTS)
            return measure_desired_state(control)
        if what == "agents":
            fill(control, 100, size)
            return fleet(control)
        fill(control, 10, 1)
        history(control, size)
        return traffic(control)


# What is filled


def network(size: int) -> NetworkSpec:
    """Return a network of so many processors and twice as many plugs."""
    processors = tuple(
        ProcessorSpec(
            name=f"p{number:05}", source=SOURCE, sockets=(SocketSpec(name="f", task="f"),)
        )
        for number in range(size)
    )
    plugs = [
        PlugSpec(
            source=f"p{number:05}.f", target=f"p{(number + step) % size:05}.f", allow_cycle=True
        )
        for number in range(size)
        for step in (1, 7)
    ]
    return NetworkSpec(name="large", processors=processors, plugs=tuple(plugs))


def fill(control: Control, processors: int, agents: int) -> None:
    """Make agents with enough cpus, and the network."""
    for number in range(agents):
        control.store.fleet.beat(_beat(f"h{number:04}", max(1, 2 * processors // agents)))
    control.store.flows.apply(diff(None, network(processors)), expect=None)


def _beat(name: str, slots: int) -> AgentBeat:
    return AgentBeat(
        name=name, hostname=name, boot_id="b", pid=1, version="0", slots=slots, labels={}, port=0,
        sentence="", resources=Resources(cores=slots), status=AgentStatus.RUNNING,
    )  # fmt: skip


def history(control: Control, count: int) -> None:
    """Write so many finished calls, 10,000 a minute, up to now, and a tag of each run, by the database itself.

    In slices: SQLite looks up each page in all that one transaction has written, and nobody could
    stop a statement that takes minutes.
    """
    postgres = control.settings.state.startswith("postgres")
    began = int(control.clock.now().timestamp() * 1_000_000) - count * 6000
    with _connect(control.settings.state) as connection:
        for first in range(1, count + 1, SLICE):
            last = min(first + SLICE - 1, count)
            connection.cursor().execute(_calls(postgres, first, last, began))
            connection.cursor().execute(_TAGS.format(first=first, last=last))
        if postgres:
            connection.cursor().execute("VACUUM ANALYZE call, run_tag")


def _calls(postgres: bool, first: int, last: int, began: int) -> str:
    """Return SQL that inserts the calls of these numbers."""
    number = "n::text" if postgres else "CAST(n AS TEXT)"
    tenth = "(n % 10)::text" if postgres else "CAST(n % 10 AS TEXT)"
    series = (
        f"generate_series({first}, {last}) AS t(n)"
        if postgres
        else f"(WITH RECURSIVE t(n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM t WHERE n < {last}) "
        "SELECT n FROM t)"
    )
    at = f"{began} + n * CAST(6000 AS BIGINT)"
    values = {
        "id": f"'call-' || {number}", "run_id": f"'run-' || {number if not postgres else '(n / 4)::text'}",
        "parent": "''", "network": "CASE WHEN n % 100000 = 1 THEN 'small' ELSE 'large' END", "processor": f"'p0000' || {tenth}",
        "socket": f"'p0000' || {tenth} || '.f'", "plug": "''", "argument": "''",
        "status": "CASE WHEN n % 1000 = 0 THEN 'failed' ELSE 'finished' END", "attempt": "1",
        "worker": "'w'", "agent": "'h0000'", "at": at, "received_at": at, "started_at": at,
        "finished_at": f"{at} + 500", "duration": "0.0005", "outputs": "0", "error": "''",
        "output": "''", "size": "1",
    }  # fmt: skip
    return (
        f"INSERT INTO call ({', '.join(values)}) SELECT {', '.join(values.values())} FROM {series}"
    )


@contextmanager
def _connect(url: str) -> Iterator[Any]:
    """Connect beside the store, with every statement a transaction."""
    if url.startswith("postgres"):
        import psycopg2

        connection: Any = psycopg2.connect(url)
        connection.autocommit = True
    else:
        import sqlite3

        connection = sqlite3.connect(
            url.removeprefix("sqlite:///").partition("?")[0], isolation_level=None
        )
    with closing(connection):
        yield connection


# What is asked


def measure_desired_state(control: Control) -> dict[str, float]:
    """Time listings, the change of one processor, and passes of the scheduler."""
    planner = Planner(control, Policy(), _lead(control), observe=False)
    found = {"first pass, everything placed": time_action(planner.look)}
    found["a pass with nothing to do"] = best(planner.look)
    for kind in ("processor", "plug", "socket", "deployment"):
        found[f"ls {kind}s"] = best(lambda kind=kind: kinds.page(control, kind))
    found["apply of one change"] = best(lambda: change(control))
    found["a pass after it"] = time_action(planner.look)
    return found


def fleet(control: Control) -> dict[str, float]:
    """Time what grows with hosts."""
    planner = Planner(control, Policy(), _lead(control), observe=False)
    return {
        "first pass, everything placed": time_action(planner.look),
        "a pass with nothing to do": best(planner.look),
        "ls agents": best(lambda: kinds.page(control, "agent")),
        "one beat": best(lambda: control.store.fleet.beat(_beat("h0000", 8))),
        "plan alone": best(lambda: plan(control.store.fleet.snapshot())),
    }


def traffic(control: Control) -> dict[str, float]:
    """Time listings and traces of calls, and a round of retention that finds much to do."""
    (newest,), _ = control.store.traffic.calls.page(CallFilter(limit=1))
    # To write ten million takes minutes: by the clock, nothing would have happened lately.
    now, run = newest.received_at or control.clock.now(), RunId(newest.run_id)
    order = str(int(run.removeprefix("run-")) // 2)
    found = {
        "ls calls": best(lambda: kinds.page(control, "call", Selection(network="large"))),
        "ls calls of a network that has few": best(
            lambda: kinds.page(control, "call", Selection(network="small"))
        ),
        "ls calls of a processor": best(
            lambda: kinds.page(control, "call", Selection(calls=CallFilter(processor="p00003")))
        ),
        "ls calls --failed": best(
            lambda: kinds.page(control, "call", Selection(calls=CallFilter(status=("failed",))))
        ),
        "ls runs": best(lambda: kinds.page(control, "run")),
        "ls runs --status failed": best(
            lambda: kinds.page(control, "run", Selection(run_statuses=("failed",)))
        ),
        "trace": best(lambda: calls.run(control, run)),
        "find": best(lambda: _find(control, order)),
        "ls calls --tag": best(lambda: _list_tagged(control, order)),
        "show of a call": best(lambda: kinds.sheet(control, "call", newest.id)),
        "pace of a network": best(
            lambda: control.store.traffic.rates.pace("large", now - timedelta(seconds=30))
        ),
    }
    found["retention, one transaction"] = time_action(
        lambda: control.store.traffic.calls.expire(now, 500)
    )
    return found


def _find(control: Control, order: str) -> None:
    assert [run.id for run in found_runs.find(control, (order,)).rows] == [f"run-{order}"]


def _list_tagged(control: Control, order: str) -> None:
    which = Selection(network="large", calls=CallFilter(tags=(f"order={order}",)))
    assert {item["run_id"] for item in kinds.page(control, "call", which).items} == {f"run-{order}"}


def change(control: Control) -> None:
    """Change the environment of one processor, as `apply` does."""
    before = control.store.flows.spec("large")
    first, *rest = before.processors
    later = msgspec.structs.replace(first, env={"X": f"{time.monotonic_ns()}"})
    after = msgspec.structs.replace(before, processors=(later, *rest))
    control.store.flows.apply(diff(before, after), expect=None)


def time_action(act: Callable[[], Any]) -> float:
    """Return the seconds of one go."""
    began = time.perf_counter()
    act()
    return time.perf_counter() - began


def best(act: Callable[[], Any]) -> float:
    """Return the seconds of the middle one of three goes."""
    return sorted(time_action(act) for _ in range(3))[1]


def _lead(control: Control) -> int:
    lease = control.store.scheduling.acquire("bench", 3600)
    assert lease is not None
    return lease.term


@contextmanager
def _open(home: Path, url: str) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(home), **({"FLOWCTL_STATE": url} if url else {})})
    settings.paths.make()
    with open_control(settings) as control:
        control.store.migrate()
        yield control


def _databases() -> Iterator[tuple[str, Callable[[], str]]]:
    yield "SQLite", lambda: ""
    server = PostgresServer(careful=True)
    try:
        server.start()
        yield "Postgres", server.database
    finally:
        server.close()
