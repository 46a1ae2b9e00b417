"""The result backend and the canvases of a real Celery application, on real daemons."""

from __future__ import annotations

import datetime
import importlib
import shutil
import sysconfig
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from celery import chain, chord, exceptions, group

from flowctl.celery.cluster import CLUSTER
from flowctl.model.calls.call_queries import CallFilter
from tests.cluster import TIMEOUT, Cluster, until

MODULE = "celery_results_app"
RECIPE = f"""
network: canvases
processors:
  celery:
    source: {{path: ., celery: "{MODULE}:app"}}
    env: {{PYTHONPATH: "{sysconfig.get_path("purelib")}"}}
"""


@pytest.fixture(scope="module")
def tasks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    project = tmp_path_factory.mktemp("project")
    shutil.copy(Path(__file__).parent.parent / f"{MODULE}.py", project)
    (project / "flow.yaml").write_text(RECIPE)
    cluster = Cluster(tmp_path_factory.mktemp("home")).start()
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.syspath_prepend(project)
            patch.setenv("FLOWCTL_HOME", str(cluster.home))
            cluster.flowctl("apply", str(project / "flow.yaml"), "--wait")
            yield importlib.import_module(MODULE)
    finally:
        CLUSTER.close()
        cluster.stop()


def lines(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []


@pytest.mark.parametrize(
    "value", [None, Decimal("1.5"), datetime.date(2026, 1, 2), {"a": ["é"]}, "x" * (2 << 20)],
    ids=lambda value: type(value).__name__,
)  # fmt: skip
def test_values_return_as_they_were_sent(tasks: Any, value: object) -> None:
    result = tasks.echo.delay(value)
    assert result.get(TIMEOUT) == value
    assert (result.state, result.children, result.traceback) == ("SUCCESS", [], None)
    result.forget()
    assert result.state == "PENDING"


def test_failure_has_its_class_and_fails_the_rest_of_the_chain(tasks: Any, tmp_path: Path) -> None:
    errback = tasks.on_error.s(str(tmp_path / "errors"))
    last = chain(tasks.fail.s(), tasks.add.s(1)).on_error(errback).delay()
    with pytest.raises(tasks.Refused) as raised:
        tasks.app.AsyncResult(last.id).get(TIMEOUT)
    assert raised.value.args == ("no stock", 7)
    assert "in fail" in last.parent.traceback
    assert lines(tmp_path / "errors") == [f"{MODULE}.fail: Refused"]


def test_states_of_a_running_task_reach_on_message(tasks: Any, tmp_path: Path) -> None:
    seen = []

    def on_message(meta: dict[str, Any]) -> None:
        seen.append(meta["status"])
        (tmp_path / meta["status"]).touch()

    result = tasks.progress.delay(str(tmp_path))
    assert result.get(TIMEOUT, on_message=on_message) == {"done": 1}
    assert seen == ["STARTED", "PROGRESS", "SUCCESS"]


def test_states_that_are_not_ready(tasks: Any) -> None:
    ignored = tasks.add.apply_async((1, 2), ignore_result=True)
    skipped, retried = tasks.own_state.delay(), tasks.again.delay()
    until(lambda: (skipped.state, retried.state) == ("SKIPPED", "RETRY"), "both have run")
    assert (skipped.info, type(retried.info)) == ("nothing to do", tasks.Refused)
    with pytest.raises(exceptions.TimeoutError):
        retried.get(timeout=0.05)
    calls = CLUSTER.session.control.store.traffic.calls
    until(lambda: calls.ended_calls([ignored.id.replace("-", "")]), "the call has ended")
    assert ignored.state == "PENDING"
    retried.revoke()
    with pytest.raises(exceptions.TaskRevokedError):
        retried.get(TIMEOUT)


def test_children_and_saved_groups(tasks: Any) -> None:
    parent = tasks.spawn.delay()
    parent.get(TIMEOUT)
    assert [child.get(TIMEOUT) for child in parent.children] == [3]
    assert tasks.wait_for_child.delay().get(TIMEOUT) == [3, 7]
    sent = group(tasks.add.s(n, 1) for n in range(600))()
    sent.save()
    restored = tasks.app.GroupResult.restore(sent.id, app=tasks.app)
    assert restored.get(TIMEOUT) == list(range(1, 601))
    sent.delete()
    assert tasks.app.GroupResult.restore(sent.id, app=tasks.app) is None


def test_chords_with_replaced_added_and_ignored_parts(tasks: Any) -> None:
    ignored = tasks.add.s(1, 1).set(ignore_result=True)
    header = [tasks.replaced.s(1), ignored, tasks.grow.s(), tasks.add.s(1, 2) | tasks.add.s(3)]
    assert chord(header)(tasks.echo.s()).get(TIMEOUT) == [34, 2, 1, 6, 40]
    assert tasks.replaced.delay(2).get(TIMEOUT) == 36


@pytest.mark.parametrize(("task", "error"), [("fail", "Refused"), ("die", "WorkerLostError")])
def test_failed_part_fails_the_body(tasks: Any, tmp_path: Path, task: str, error: str) -> None:
    body = tasks.total.s().on_error(tasks.on_error.s(str(tmp_path / "errors")))
    result = chord([tasks.add.s(1, 1), getattr(tasks, task).s()])(body)
    with pytest.raises(exceptions.ChordError, match=error):
        tasks.app.AsyncResult(result.id).get(TIMEOUT)
    assert type(result.parent[1].result).__name__ == error
    assert lines(tmp_path / "errors") == [f"{MODULE}.total: ChordError"]


def test_chords_fire_once_although_their_worker_is_killed(tasks: Any, tmp_path: Path) -> None:
    killer = tasks.kill_worker_once.s(0, str(tmp_path / "killed"))
    body = tasks.total.s() | tasks.note.s(str(tmp_path / "sums"))
    results = [
        chord([tasks.add.s(n, 0), killer.clone() if n == 9 else tasks.echo.s(0)])(body.clone())
        for n in range(20)
    ]
    assert [result.get(TIMEOUT) for result in results] == list(range(20))
    assert (tmp_path / "killed").exists()
    store = CLUSTER.session.control.store
    assert store.traffic.calls.count(CallFilter(socket=f"celery.{MODULE}-note")) == 20
    assert "chord-" not in str(store.dump()["task_entry"])
