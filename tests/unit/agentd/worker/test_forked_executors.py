"""`fork_executors` and `replace_after`, with real processes."""

from __future__ import annotations

import ctypes
import json
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agentd.execution.identity import Identity
from agentd.execution.launch import is_marked, reap_orphans
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors import fork_servers
from agentd.worker.executors.executor import Executor
from agentd.worker.executors.executor_setup import make_executor
from agentd.worker.executors.pool import EARLY_RENEWALS, REPEATS_SHOWN
from flowctl.model.cluster.fleet import ForkReport
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.networks.limits import Replacement
from flowctl.system import procfs
from tests import executor_harness
from tests.agent_transcript import make_assignment
from tests.flows import item, route

MIB = 1 << 20
SUBREAPER = 36
CODE = """
import atexit, os, random, signal, socket, tempfile, threading, time
IMPORT = os.getpid()
generator = random.Random()
folder = tempfile.TemporaryDirectory()
kept = []
{}
def rows(order):
    print("in", os.getpid())
    if order == "await":
        return later()
    return {{"import": IMPORT, "pid": os.getpid(), "value": eval(order)}}
"""


class Stand(executor_harness.Stand):
    def __init__(self, folder: Path, executors: int, imported: str, **settings: Any) -> None:
        source = Source(kind=SourceKind.CODE, code=CODE.format(imported))
        found = make_assignment()
        spec = replace(found.processor.spec, source=source, **settings)
        self.calls_per_executor = spec.calls_per_executor
        self.assignment = replace(found, processor=replace(found.processor, spec=spec), sockets=())
        self.identity = Identity(
            worker="w1", deployment="parse.deploy1", network="shop", agent="a1",
            python=sys.executable, status=str(folder / "w1.status"), token=os.urandom(16).hex(),
        )  # fmt: skip
        super().__init__(folder, executors)

    def _make(self, number: int) -> Executor | None:
        return make_executor(self.assignment, self.identity, self.callbacks, self.clock, number)

    def turn_until(self, condition: Callable[[], object]) -> None:
        """Wait with the ticks of a worker, which start executors."""

        def has_happened() -> object:
            self.crew.maintain(0.0)
            self.crew.supervise()
            return condition()

        super().turn_until(has_happened)

    def run(self, *orders: str) -> list[CallEnd]:
        """Run calls at the same time."""
        self.turn_until(lambda: self.crew.pool.is_idle)
        self.ended.clear()
        for number, order in enumerate(orders):
            body = json.dumps(order).encode()
            assert self.crew.take(item(route(), call_id=f"c{number}", body=body))
        self.crew.flush()
        self.turn_until(lambda: len(self.ended) == len(orders))
        return [outcome for _, outcome in self.ended]

    def results(self, *orders: str) -> list[dict[str, Any]]:
        outcomes = self.run(*orders)
        assert [outcome.failure for outcome in outcomes] == [None] * len(orders)
        return [json.loads(outcome.result.body) for outcome in outcomes]

    @property
    def server(self) -> int:
        return self.crew.pool.forks.current.process.pid


Start = Callable[..., Stand]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    stands: list[Stand] = []

    def make(executors: int = 2, imported: str = "", **settings: Any) -> Stand:
        stands.append(Stand(tmp_path, executors, imported, **{"fork_executors": True, **settings}))
        return stands[-1]

    ctypes.CDLL(None).prctl(SUBREAPER, 1, 0, 0, 0)
    yield make
    for stand in stands:
        stand.crew.close()
        token = stand.identity.token
        assert [entry for entry in procfs.process_table() if is_marked(entry.pid, token)] == []
    ctypes.CDLL(None).prctl(SUBREAPER, 0, 0, 0, 0)
    reap_orphans(())


@pytest.mark.slow
@pytest.mark.parametrize("calls", [1, 2])
def test_executors_share_one_import_but_no_random_numbers(start: Start, calls: int) -> None:
    imported = (
        "import numpy.random as n; n.random(); new = n.default_rng(); sequence = n.SeedSequence()\n"
        "child = new.spawn(1)[0]; old = n.RandomState(1); old.seed(); old.normal(size=999)"
    )
    stand = start(imported=imported, calls_per_executor=calls)
    numbers = (
        "random.random(), generator.random(), n.random(), new.random(), new.spawn(1)[0].random(), "
        "n.default_rng(sequence).random(), child.spawn(1)[0].random(), old.normal()"
    )
    first, second = stand.results(numbers, numbers)
    assert first["import"] == second["import"] == stand.server
    assert len({first["pid"], second["pid"], stand.server}) == 3
    assert set(first["value"]).isdisjoint(second["value"])
    assert stand.ended[0][1].printed.strip() == f"in {first['pid']}"


@pytest.mark.slow
def test_seeds_of_the_import_are_kept(start: Start) -> None:
    imported = (
        "import random, numpy.random as n; own = random.Random(42); old = n.RandomState(42)\n"
        "new = n.default_rng(42); wide = n.default_rng(7 ** 45)"
    )
    numbers = "[g.random() for g in (own, old, new, wide, new.spawn(1)[0])]"
    unforked: dict[str, Any] = {}
    exec(imported, unforked)
    stand = start(1, imported)
    (result,) = stand.results(numbers)
    assert result["import"] == stand.server
    assert result["value"] == eval(numbers, unforked)


@pytest.mark.slow
def test_a_crash_has_its_status_and_kills_only_its_own_descendants(start: Start) -> None:
    stand = start(1)
    server = stand.server
    detach = "os.fork() or (os.setsid(), os.fork() and os._exit(0), time.sleep(60))"
    stand.results(detach)
    (outcome,) = stand.run("os._exit(7)")
    assert outcome.failure.message == "the executor exited with 7 during the call"
    (result,) = stand.results("0")
    assert result["import"] == server
    token = stand.identity.token
    alive = {entry.pid for entry in procfs.process_table() if is_marked(entry.pid, token)}
    assert alive == {server, result["pid"]}


@pytest.mark.parametrize(
    ("imported", "named"),
    [
        ("t = threading.Thread(target=time.sleep, args=[60], name='poll', daemon=True); t.start()", 'the thread "poll"'),
        ("s = socket.create_server(('127.0.0.1', 0)); c = socket.create_connection(s.getsockname())", "a connection to 127.0.0.1:"),
        ("f = open('table', 'w')", "/table"),
    ],
    ids=["thread", "connection", "file"],
)  # fmt: skip
def test_what_the_import_leaves_prevents_forks(start: Start, imported: str, named: str) -> None:
    stand = start(imported=imported)
    assert all(result["import"] == result["pid"] for result in stand.results("0", "0"))
    assert named in stand.crew.pool.forks.report(2).obstacles


@pytest.mark.slow
def test_the_exit_of_the_import_happens_once_and_last(start: Start, tmp_path: Path) -> None:
    notes = tmp_path / "notes"
    imported = (
        f"log = open('{notes}', 'a'); log.write('import '); atexit.register(log.write, 'end')"
    )
    stand = start(1, imported, replace_after=Replacement(calls=1))
    order = "log.write('call ') and os.path.isdir(folder.name) and folder.name"
    folders = [stand.results(order)[0]["value"] for _ in range(2)]
    stand.turn_until(lambda: stand.crew.pool.is_idle)
    stand.stop()
    assert notes.read_text() == "import call call end"
    assert folders[0] == folders[1]
    assert not Path(folders[0]).exists()


@pytest.mark.slow
def test_executors_outlive_their_server(start: Start) -> None:
    stand = start(1)
    (before,) = stand.results("0")
    os.kill(stand.server, signal.SIGKILL)
    stand.turn_until(lambda: not stand.crew.pool.forks.servers)
    assert stand.results("0") == [before]
    stand.run("os._exit(1)")
    assert stand.results("0")[0]["import"] == stand.server != before["import"]
    assert stand.broken == []


@pytest.mark.slow
def test_a_server_that_hangs_is_replaced(start: Start) -> None:
    stand = start(1)
    frozen = stand.server
    os.kill(frozen, signal.SIGSTOP)
    stand.run("os._exit(1)")
    stand.clock.seconds += fork_servers.FORK_LIMIT + 1
    stand.turn_until(lambda: stand.broken)
    assert stand.broken == [
        "cannot fork an executor: the fork server did not answer within 30 seconds"
    ]
    stand.clock.seconds += 10
    assert stand.results("0")[0]["import"] == stand.server != frozen


@pytest.mark.slow
def test_new_code_gets_a_new_server(start: Start) -> None:
    stand = start()
    old = stand.server
    stand.crew.pool.replace_all()
    assert {result["import"] for result in stand.results("0", "0")} == {stand.server} != {old}
    stand.turn_until(lambda: not procfs.exists(old))


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings", [{}, {"fork_executors": False}, {"calls_per_executor": 2}], ids=str
)
@pytest.mark.parametrize("limit", [Replacement(calls=2), Replacement(memory=75 * MIB)], ids=repr)
def test_an_executor_is_replaced_between_calls(
    start: Start, settings: dict[str, Any], limit: Replacement
) -> None:
    stand = start(1, replace_after=limit, **settings)
    pids = [stand.results("kept.append(b'x' * (40 << 20))")[0]["pid"] for _ in range(3)]
    assert pids[0] == pids[1] != pids[2]


@pytest.mark.slow
def test_a_limit_below_the_import_is_reported(start: Start) -> None:
    stand = start(1, "table = b'x' * (20 << 20)", replace_after=Replacement(memory=10 * MIB))
    pool = stand.crew.pool
    for _ in range(EARLY_RENEWALS):
        assert pool.first_call_bytes(stand.clock.monotonic()) == 0
        stand.results("0")
    now = stand.clock.monotonic()
    assert pool.first_call_bytes(now) > 20 * MIB
    assert pool.first_call_bytes(now + REPEATS_SHOWN + 1) == 0
    pool.replace_all()
    assert pool.first_call_bytes(now) == 0


@pytest.mark.slow
def test_what_a_server_has_left_is_reported_until_the_code_changes(start: Start) -> None:
    stand = start(1)
    forks = stand.crew.pool.forks
    forks.add(forks.current, {"fork_obstacles": ["a pipe"]})
    assert forks.report(1) == ForkReport(inherited="a pipe")
    stand.crew.pool.replace_all()
    stand.results("0")
    assert forks.report(1) is None


@pytest.mark.slow
def test_a_repeat_by_memory_is_counted_for_an_hour(start: Start) -> None:
    stand = start(1, memory=100 * MIB)
    stand.results("kept.append(b'x' * (60 << 20))")
    stand.crew.maintain(0.0)
    stand.clock.monotonic = time.monotonic
    (outcome,) = stand.run("kept.append(b'x' * (50 << 20)), time.sleep(30)")
    assert outcome.failure.type == "memory"
    pool = stand.crew.pool
    stand.turn_until(lambda: pool.count_memory_repeats(stand.clock.monotonic()) == 1)
    assert pool.count_memory_repeats(stand.clock.monotonic() + REPEATS_SHOWN + 1) == 0


@pytest.mark.slow
def test_forks_are_recommended_for_a_heavy_import(start: Start) -> None:
    forks = start(1, "table = b'x' * (60 << 20)", fork_executors=None).crew.pool.forks
    assert forks.report(2) is None
    assert 7 * 60 * MIB <= forks.report(8).saved_bytes < 7 * 80 * MIB


@pytest.mark.slow
def test_async_functions_run_beside_a_loop_that_is_marked_as_running(start: Start) -> None:
    imported = "import asyncio\nasync def later(): return await asyncio.sleep(0, 5)"
    stand = start(1, imported, fork_executors=False)
    stand.results("asyncio._set_running_loop(asyncio.new_event_loop())")
    assert stand.results("await") == [5]
    assert stand.results("asyncio._get_running_loop() is not None")[0]["value"]
