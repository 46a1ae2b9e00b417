"""Celery's pools on real daemons: greenlets, and processes that are replaced after some tasks."""

import os
import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import celery
import pytest
from celery import Celery, exceptions

from flowctl.celery.cluster import CLUSTER
from flowctl.portable.celery.names import call_id_of
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.environments import environment

MODULE = "celery_pools_app"
RECIPE = """
network: pools
processors:
  celery:
    source: {path: ., celery: "celery_pools_app:app"}
    env: {PYTHONPATH: "PACKAGES"}
    concurrency: 2
    calls_per_executor: 2
  patched: {concurrency: 5, calls_per_executor: 5, env: {PATCH: gevent, POOL: gevent}}
  sockets: {concurrency: 5, calls_per_executor: 5, env: {PATCH: sockets, POOL: gevent}}
  eventlet: {concurrency: 5, calls_per_executor: 5, env: {PATCH: eventlet, POOL: eventlet}}
  single: {concurrency: 1, env: {PATCH: gevent}}
  counted: {concurrency: 1, env: {MOST_TASKS: "3", MOST_KIB: "200000"}}
  forked: {concurrency: 1}
  spawned: {concurrency: 1, env: {START_METHOD: spawn}}
"""
GREEN = ("patched", "sockets", "eventlet")


@pytest.fixture(scope="module")
def app(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Celery]:
    programs = environment("greenlets", "gevent==26.9.0", "eventlet==0.41.4")
    (added,) = programs.parent.glob("lib/*/site-packages")
    packages = f"{added}:{Path(celery.__file__).parent.parent}"
    project = tmp_path_factory.mktemp("project")
    shutil.copy(Path(__file__).with_name(f"{MODULE}.py"), project)
    (project / "flow.yaml").write_text(RECIPE.replace("PACKAGES", packages))
    sender = Celery("pools", set_as_current=False, backend="flowctl://")
    sender.conf.broker_transport = "flowctl.celery:Transport"
    cluster = start_cluster(request, slots=8)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("FLOWCTL_HOME", str(cluster.home))
            cluster.flowctl("apply", str(project / "flow.yaml"), "--wait")
            yield sender
    finally:
        CLUSTER.close()


def call(app: Celery, queue: str, task: str, *args: Any, **options: Any) -> Any:
    return app.send_task(task, args, queue=queue, **options).get(TIMEOUT)


@pytest.mark.parametrize("queue", GREEN)
def test_patched_tasks_run_at_once_without_an_event_loop(app: Celery, queue: str) -> None:
    results = [app.send_task("meet", (5,), queue=queue) for _ in range(5)]
    assert [result.get(TIMEOUT) for result in results] == [False] * 5
    assert call(app, queue, "wait_for_child", queue) == call(app, queue, "pid")


@pytest.mark.parametrize("queue", [*GREEN, "single", "celery"])
def test_greenlets_send_as_part_of_their_task(app: Celery, queue: str) -> None:
    calls = CLUSTER.session.control.store.traffic.calls
    for parent in [app.send_task("spread", (3, "celery"), queue=queue) for _ in range(2)]:
        children = parent.get(TIMEOUT)
        assert all(app.AsyncResult(child).get(TIMEOUT) for child in children)
        parents = [calls.get(call_id_of(child)).parent for child in children]
        assert parents == [call_id_of(parent.id)] * 3


@pytest.mark.parametrize("queue", ["patched", "eventlet", "single"])
def test_time_limits_interrupt_greenlets(app: Celery, queue: str) -> None:
    assert call(app, queue, "linger", soft_time_limit=2) == "cleaned up"
    with pytest.raises(exceptions.TimeLimitExceeded):
        call(app, queue, "linger", time_limit=0.2)


def test_a_hard_limit_kills_only_the_programs_of_its_task(app: Celery, tmp_path: Path) -> None:
    gate, pid_file = tmp_path / "gate", tmp_path / "pid"
    waiting = f"until [ -e {gate} ]; do sleep 0.05; done"
    bystander = app.send_task("run_program", (f"touch {gate}.in; {waiting}; touch {gate}.out",))
    until(gate.with_suffix(".in").exists, "the other task runs")

    with pytest.raises(exceptions.TimeLimitExceeded):
        call(app, "celery", "run_program", f"echo $$ >{pid_file}; {waiting}", time_limit=2)
    until(lambda: not Path("/proc", pid_file.read_text().strip(), "cwd").exists(), "it has ended")

    gate.touch()
    bystander.get(TIMEOUT)
    assert gate.with_suffix(".out").exists()


def test_a_soft_limit_interrupts_a_patched_process_that_computes(app: Celery) -> None:
    assert call(app, "single", "linger", True, soft_time_limit=2) == "cleaned up"


def test_an_application_that_asks_for_spawn_is_not_forked(app: Celery) -> None:
    assert [call(app, queue, "is_forked") for queue in ("forked", "spawned")] == [True, False]


def test_executors_are_replaced_after_some_tasks_or_much_memory(app: Celery) -> None:
    results = [app.send_task("pid", (0, number == 2), queue="counted") for number in range(6)]

    def is_done() -> bool:
        assert app.control.ping([f"counted@{os.uname().nodename}"]), "the worker is still ready"
        return all(result.ready() for result in results)

    until(is_done, "all have run")
    values = [result.get(TIMEOUT, propagate=False) for result in results]
    pids = [value.args[0] if isinstance(value, ValueError) else value for value in values]
    assert list(Counter(pids).values()) == [3, 3]
    small, large, later = (call(app, "counted", "pid", size) for size in (0, 200, 0))
    assert small == large != later
    calls = CLUSTER.session.control.store.traffic.calls
    assert {calls.get(call_id_of(result.id)).attempt for result in results} == {1}
