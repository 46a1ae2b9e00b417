"""`fork_executors` and `replace_after`, with real processes."""

import os
import signal
import time
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.launch import is_marked
from agentd.worker.executors import fork_servers
from agentd.worker.executors.pool import EARLY_RENEWALS, REPEATS_SHOWN
from flowctl.base.system import procfs
from flowctl.model.cluster.fleet import ForkReport
from flowctl.model.networks.limits import Replacement
from tests.support import forked_pool
from tests.support.forked_pool import OPENMP, Start, need_openmp

MIB = 1 << 20
start = forked_pool.start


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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("imported", "named"),
    [
        ("t = threading.Thread(target=time.sleep, args=[60], name='poll', daemon=True); t.start()", 'the thread "poll"'),
        ("s = socket.create_server(('127.0.0.1', 0)); c = socket.create_connection(s.getsockname())", "a connection to 127.0.0.1:"),
        ("f = open('table', 'w')", "/table"),
        ("import fcntl; f = open('log', 'a'); fcntl.flock(f, fcntl.LOCK_SH)", "a lock on /"),
    ],
    ids=["thread", "connection", "file", "lock"],
)  # fmt: skip
def test_what_the_import_leaves_prevents_forks(start: Start, imported: str, named: str) -> None:
    stand = start(imported=imported)
    assert all(result["import"] == result["pid"] for result in stand.results("0", "0"))
    assert named in stand.crew.pool.forks.report(2).obstacles


@pytest.mark.slow
def test_threads_of_a_c_library_prevent_forks(start: Start) -> None:
    need_openmp()
    stand = start(1, OPENMP + "in_parallel()")
    (result,) = stand.results("in_parallel()")
    assert result["import"] == result["pid"]
    assert stand.crew.pool.forks.report(1) == ForkReport(obstacles="threads of libgomp")


@pytest.mark.slow
@pytest.mark.parametrize(
    "used",
    ["", "import numpy; numpy.ones((500, 500)) @ numpy.ones((500, 500))"],
    ids=["unused", "numpy"],
)
def test_a_c_library_that_survives_forks_is_forked(start: Start, used: str) -> None:
    need_openmp()
    stand = start(1, OPENMP + used)
    assert stand.results("in_parallel()")[0]["import"] == stand.server


@pytest.mark.slow
@pytest.mark.parametrize("used", ["", "in_parallel()"], ids=["numpy", "openmp"])
def test_hidden_stacks_prevent_forks_only_with_other_threads_than_numpy_has(
    start: Start, used: str
) -> None:
    need_openmp()
    imported = (
        "import sys, numpy; square = numpy.ones((500, 500)); square @ square\n"
        "def hide(event, arguments):\n"
        "    if event == 'open' and str(arguments[0]).endswith('/syscall'): raise PermissionError\n"
        "sys.addaudithook(hide)\n"
    )
    (result,) = start(1, OPENMP + imported + used).results("(square @ square).max()")
    assert (result["value"], result["import"] == result["pid"]) == (500, bool(used))


@pytest.mark.slow
def test_forks_are_not_recommended_with_threads_of_a_c_library(start: Start) -> None:
    need_openmp()
    imported = OPENMP + "in_parallel(); table = b'x' * (60 << 20)"
    assert start(1, imported, fork_executors=None).crew.pool.forks.report(8) is None


@pytest.mark.slow
def test_executors_do_not_share_the_lock_of_a_log_file(start: Start) -> None:
    imported = (
        "import fcntl; log = open('log', 'a')\n"
        "def lock():\n"
        "    try: return fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB) or 'held'\n"
        "    except BlockingIOError: return 'refused'"
    )
    stand = start(2, imported)
    results = stand.results("lock()", "lock()")
    assert {result["import"] for result in results} == {stand.server}
    assert sorted(result["value"] for result in results) == ["held", "refused"]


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
