"""In a shared executor, an interrupted call does not harm the calls that use its programs."""

import json
from pathlib import Path

import pytest

from tests.support.flows import item, route
from tests.support.forked_pool import Stand, Start, start

__all__ = ["start"]
pytestmark = pytest.mark.slow

CODE = """
import functools, multiprocessing, subprocess, sys
forking = multiprocessing.get_context("fork")
@functools.cache
def pool(): return forking.Pool(1)
@functools.cache
def table(): return forking.Manager().dict(a=1)
@functools.cache
def helper(): return subprocess.Popen(["cat"], stdin=-1, stdout=-1, bufsize=0)
def mark(name): open(os.path.join(os.environ["MARKS"], name), "a").write("x")
def wait_for(name):
    while not os.path.exists(os.path.join(os.environ["MARKS"], name)): time.sleep(0.01)
def hold():
    mark("first")
    wait_for("never")
def use_pool(): return pool().apply_async(second_job).get(20)
def use_table():
    mark("second")
    wait_for("go")
    return table()["a"]
def use_helper():
    helper()
    mark("second")
    if os.path.getsize(os.path.join(os.environ["MARKS"], "second")) == 1:
        helper().wait()  # fails as early as it can
    return helper().stdin.write(b"x")
def job():
    mark("first")
    wait_for("go")
def await_job():
    result = pool().apply_async(job)
    try:
        while not result.ready(): result.wait(0.01)
    finally:
        mark("left")
def count_entries():
    for _ in range(200): subprocess.run(["true"])
    (module,) = (m for name, m in sys.modules.items() if name.endswith(".running_call"))
    return len(module.own_call().programs)
def second_job():
    mark("second")
    wait_for("go")
"""


@pytest.fixture
def stand(start: Start, tmp_path: Path) -> Stand:
    stand = start(1, CODE, fork_executors=False, calls_per_executor=4, env={"MARKS": str(tmp_path)})
    stand.turn_until(lambda: stand.crew.pool.is_idle)
    return stand


def begin(stand: Stand, name: str, order: str, *, starts_once: bool = False) -> None:
    call = item(route(), call_id=name, body=json.dumps(order).encode())
    call.starts_once = starts_once
    stand.give([call])
    stand.turn_until((stand.folder / name).exists)


def cancel_first(stand: Stand) -> dict[str, str | None]:
    """Cancel the first of two calls; return the types of their failures."""
    stand.crew.cancel(lambda message: message.id == "first")
    stand.turn_until(lambda: stand.ended)

    (stand.folder / "go").touch()
    stand.turn_until(lambda: len(stand.ended) == 2)
    return {call.message.id: end.failure and end.failure.type for call, end in stand.ended}


@pytest.mark.parametrize("shared", ["pool", "table"])
def test_pool_or_manager_outlives_the_call_that_has_started_it(stand: Stand, shared: str) -> None:
    begin(stand, "first", f"{shared}(), hold()")
    begin(stand, "second", f"use_{shared}()", starts_once=True)

    assert cancel_first(stand) == {"first": "cancelled", "second": None}


@pytest.mark.parametrize(
    ("starts_once", "failure", "starts"), [(False, None, 2), (True, "BrokenPipeError", 1)]
)
def test_call_that_loses_a_program_runs_again_unless_it_starts_once(
    stand: Stand, starts_once: bool, failure: str | None, starts: int
) -> None:
    begin(stand, "first", "helper(), hold()")
    begin(stand, "second", "use_helper()", starts_once=starts_once)

    assert cancel_first(stand) == {"first": "cancelled", "second": failure}
    assert len((stand.folder / "second").read_text()) == starts


def test_call_that_runs_again_waits_for_its_job_in_a_pool(stand: Stand) -> None:
    begin(stand, "first", "await_job()")
    (executor,) = stand.crew.pool.serving_executors()

    stand.crew.cut_short()
    stand.turn_until((stand.folder / "left").exists)
    executor.take(item(route(), call_id="probe", body=b'"time.sleep(0.2)"'), 0.0)
    executor.flush()
    stand.turn_until(lambda: stand.ended)
    assert [call.message.id for call, _ in stand.ended] == ["probe"]

    (stand.folder / "go").touch()
    stand.turn_until(lambda: len(stand.ended) == 2)


def test_call_forgets_programs_that_have_ended(stand: Stand) -> None:
    assert stand.results("count_entries()")[0]["value"] <= 64
