"""The result backend and the canvases of a real Celery application, on real daemons."""

import datetime
import importlib
import json
import shutil
import sysconfig
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from celery import Celery, chain, chord, exceptions, group

from flowctl.celery.cluster import CLUSTER
from flowctl.client import applications
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.services.calls import calls as calls_service
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster

MODULE = "celery_results_app"


@pytest.fixture(scope="module")
def apply(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Callable[..., None]]:
    """Yield a function that applies the application as a network, with further settings."""
    project = tmp_path_factory.mktemp("project")
    shutil.copy(Path(__file__).with_name(f"{MODULE}.py"), project)

    def apply(network: str, **settings: Any) -> None:
        env = {"PYTHONPATH": sysconfig.get_path("purelib"), "SETTINGS": json.dumps(settings)}
        processor = {"source": {"path": ".", "celery": f"{MODULE}:app"}, "env": env}
        recipe = project / f"{network}.yaml"
        recipe.write_text(json.dumps({"network": network, "processors": {"celery": processor}}))
        cluster.flowctl("apply", str(recipe), "--wait")

    cluster = start_cluster(request, slots=24)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.syspath_prepend(project)
            patch.setenv("FLOWCTL_HOME", str(cluster.home))
            CLUSTER.close()
            yield apply
    finally:
        CLUSTER.close()


@pytest.fixture(scope="module")
def tasks(apply: Callable[..., None]) -> Any:
    apply("canvases")
    return importlib.import_module(MODULE)


def sender(apply: Callable[..., None], network: str, **settings: Any) -> Any:
    """Return an application that has only these settings, and no tasks."""
    apply(network, **settings)
    app = Celery(set_as_current=False)
    app.conf.update(broker_transport="flowctl.celery:Transport", **settings)
    app.conf.broker_transport_options = {"network": network}
    return app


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


def test_a_task_that_returns_after_retry_succeeds_and_runs_again(
    tasks: Any, tmp_path: Path
) -> None:
    for value in 10, "x" * (2 << 20):
        result = tasks.return_after_retry.delay(value, 3600, str(tmp_path / "later"))
        assert result.get(TIMEOUT) == value
    result = tasks.return_after_retry.delay(10, 0, str(tmp_path / "now"))
    until(lambda: lines(tmp_path / "now") == ["0", "1", "2"], "both retries have run")
    assert result.get(TIMEOUT) == 10


def test_failure_has_its_class_and_fails_the_rest_of_the_chain(tasks: Any, tmp_path: Path) -> None:
    errback = tasks.on_error.s(str(tmp_path / "errors"))
    last = chain(tasks.fail.s(), tasks.add.s(1)).on_error(errback).delay()
    with pytest.raises(tasks.Refused) as raised:
        tasks.app.AsyncResult(last.id).get(TIMEOUT)
    assert raised.value.args == ("no stock", 7)
    assert "in fail" in last.parent.traceback
    assert lines(tmp_path / "errors") == [f"{MODULE}.fail: Refused"]


def test_errback_that_fails_does_not_lose_the_failure(tasks: Any) -> None:
    result = chord([tasks.fail.s().on_error(tasks.bad_errback.s())])(tasks.total.s())
    with pytest.raises(exceptions.ChordError):
        tasks.app.AsyncResult(result.id).get(TIMEOUT)
    assert result.parent[0].state == "FAILURE"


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
    header = [tasks.replaced.s(1), ignored, tasks.add.s(1, 2) | tasks.add.s(3), tasks.grow.s()]
    results = chord(header)(tasks.echo.s()).get(TIMEOUT)
    assert (results[:3], set(results[3:])) == ([34, 2, 6], {1, 40})
    assert tasks.replaced.delay(2).get(TIMEOUT) == 36


@pytest.mark.parametrize(("task", "error"), [("fail", "Refused"), ("die", "WorkerLostError")])
def test_failed_part_fails_the_body(tasks: Any, tmp_path: Path, task: str, error: str) -> None:
    body = tasks.total.s().on_error(tasks.on_error.s(str(tmp_path / "errors")))
    result = chord([tasks.add.s(1, 1), getattr(tasks, task).s()])(body)
    with pytest.raises(exceptions.ChordError, match=error):
        tasks.app.AsyncResult(result.id).get(TIMEOUT)
    assert type(result.parent[1].result).__name__ == error
    assert lines(tmp_path / "errors") == [f"{MODULE}.total: ChordError"]


def test_failed_inner_chord_fails_the_outer_one(tasks: Any, tmp_path: Path) -> None:
    inner = chord([tasks.fail.s(), tasks.add.s(1, 1)], tasks.echo.s())
    body = tasks.total.s().on_error(tasks.on_error.s(str(tmp_path / "errors")))
    result = chord([inner, tasks.add.s(2, 2)])(body)
    with pytest.raises(exceptions.ChordError, match="Refused"):
        tasks.app.AsyncResult(result.id).get(TIMEOUT)
    assert lines(tmp_path / "errors") == [f"{MODULE}.total: ChordError"]


@pytest.mark.filterwarnings("ignore:task_allow_error_cb_on_chord_header")
def test_errback_of_nested_chords_is_called_once(tasks: Any, tmp_path: Path) -> None:
    outer = chord([chord([tasks.fail.s()], tasks.echo.s()), tasks.add.s(2, 2)], tasks.total.s())
    outer.link_error(tasks.on_error.s(str(tmp_path / "errors")))
    with pytest.raises(exceptions.ChordError):
        tasks.app.AsyncResult(outer.delay().id).get(TIMEOUT)
    assert len(lines(tmp_path / "errors")) == 1


def test_failed_part_fails_a_group_as_the_body_without_revoking_it(tasks: Any) -> None:
    cancels = CLUSTER.session.control.store.traffic.cancels
    before = cancels.last_cancellation()  # the account of an agent could not add one
    result = chord([tasks.fail.s()], group(tasks.echo.s(), tasks.echo.s())).delay()
    for member in result.results:
        with pytest.raises(tasks.Refused):
            tasks.app.AsyncResult(member.id).get(TIMEOUT)
    assert cancels.last_cancellation() == before


def test_tasks_send_a_task_id_again(tasks: Any) -> None:
    calls, parent = CLUSTER.session.control.store.traffic.calls, tasks.send_twice.delay()
    parent.get(TIMEOUT)
    assert calls.count(CallFilter(parent=parent.id.replace("-", ""))) == 2
    replaced = tasks.postponed.delay()
    until(lambda: calls.ended_calls([replaced.id.replace("-", "")]), "it is replaced")
    replaced.revoke()
    with pytest.raises(exceptions.TaskRevokedError):
        replaced.get(TIMEOUT)


def test_networks_do_not_share_a_task_id(tasks: Any, apply: Callable[..., None]) -> None:
    other = sender(apply, "other", result_backend="flowctl://")
    for task_id in ("daily", "d9078da5-9915-50a0-bfa1-392c7bde42ed"):
        assert tasks.add.apply_async((1, 1), task_id=task_id).get(TIMEOUT) == 2
        assert other.AsyncResult(task_id).state == "PENDING"
        assert other.send_task(f"{MODULE}.add", (2, 2), task_id=task_id).get(TIMEOUT) == 4
        assert tasks.app.AsyncResult(task_id).get(TIMEOUT) == 2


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
    assert (
        store.traffic.calls.count(CallFilter(network="canvases", socket=f"celery.{MODULE}-note"))
        == 20
    )
    assert "chord-" not in str(store.dump()["task_entry"])


def test_extended_results_in_pickle(apply: Callable[..., None]) -> None:
    settings = {"result_serializer": "pickle", "result_accept_content": ["pickle"]}
    app = sender(apply, "extended", result_backend="flowctl://", result_extended=True, **settings)
    signature = app.signature(f"{MODULE}.unique", ([1, 1],))
    signature.stamp(order=7)
    result = signature.delay()
    assert result.get(TIMEOUT) == {1}
    assert (result.name, result.args, result.queue) == (f"{MODULE}.unique", [[1, 1]], "celery")
    assert app.backend.get_task_meta(result.id)["order"] == 7


def test_two_applications_in_one_process_keep_their_networks(apply: Callable[..., None]) -> None:
    apps = [Celery(name, set_as_current=False, backend="flowctl://") for name in ("left", "right")]
    for app in apps:
        apply(app.main)
        app.conf.broker_transport = "flowctl.celery:Transport"
    left, right = apps
    calls = CLUSTER.session.control.store.traffic.calls
    for app in apps:
        result = app.send_task(f"{MODULE}.add", (1, 2))
        assert result.get(TIMEOUT) == 3
        assert calls.get(result.id.replace("-", "")).network == app.main
    flows = CLUSTER.session.control.store.flows
    until(
        lambda: (
            applications._reported_app_name({s.name: s for s in flows.sockets("left")})
            == "canvases"
        ),
        "the worker reports the name of its application",
    )
    assert left.AsyncResult(result.id).get(TIMEOUT) == 3
    chosen = right.send_task(f"{MODULE}.add", (1, 2), task_id="daily")
    assert chosen.get(TIMEOUT) == 3
    assert left.AsyncResult("daily").state == "PENDING"
    part = left.signature(f"{MODULE}.add", (1, 2))
    right.tasks.pop(f"{MODULE}.add", None)  # an imported application shares its tasks

    @right.task(name=f"{MODULE}.add", shared=False)
    def add_of_right(x, y):
        return x + y

    for header in (
        [part.clone(), add_of_right.s(3, 4)],
        [part.clone(), add_of_right.s(3, 4) | add_of_right.s(5)],
        [part.clone() | left.signature(f"{MODULE}.add", (5,)), add_of_right.s(3, 4)],
    ):
        mixed = chord(header, left.signature(f"{MODULE}.total"), app=left)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(calls_service, "sendable", lambda *_: pytest.fail("a part was sent"))
            with pytest.raises(Refused, match="right, so it cannot be part of a chord of left"):
                mixed.delay()

    with pytest.MonkeyPatch.context() as patch:  # as if only the other application had the task
        patch.setattr(
            applications, "_networks_with_task", lambda _all, task, _home: ["right"] if task else []
        )
        with pytest.raises(Refused, match="cannot be part of a chord of left"):
            chord([part, part], left.signature(f"{MODULE}.total"), app=left).delay()


def test_a_task_cannot_send_with_the_object_of_another_app(apply: Callable[..., None]) -> None:
    app = sender(apply, "relay", result_backend="flowctl://")
    for own_name in ("", "relay", "canvases"):
        task_id = app.send_task(f"{MODULE}.add_in", (own_name,)).get(TIMEOUT)
        assert app.AsyncResult(task_id).get(TIMEOUT) == 3
    with pytest.raises(RuntimeError, match="names the app billing, but a task reaches only"):
        app.send_task(f"{MODULE}.add_in", ("billing",)).get(TIMEOUT)


def test_another_backend_is_kept(apply: Callable[..., None], tmp_path: Path) -> None:
    app = sender(apply, "kept", result_backend=f"file://{tmp_path}")
    header = [app.signature(f"{MODULE}.add", (n, n)) for n in (1, 2)]
    result = chord(header, app.signature(f"{MODULE}.total"), app=app).delay()
    assert result.get(TIMEOUT, interval=0.05) == 6
    assert (tmp_path / f"celery-task-meta-{result.id}").exists()
    with pytest.raises(exceptions.WorkerLostError):
        app.send_task(f"{MODULE}.die").get(TIMEOUT, interval=0.05)


def test_another_backend_gets_only_the_results_that_celery_would_store(
    apply: Callable[..., None], tmp_path: Path
) -> None:
    entry = {"task": f"{MODULE}.unique", "schedule": 0.5, "args": [[1]]}  # a set is no JSON
    app = sender(
        apply, "tidy", result_backend=f"file://{tmp_path}", result_expires=None,
        task_ignore_result=True, task_store_errors_even_if_ignored=True, beat_max_loop_interval=0.5,
        beat_schedule={"plain": entry, "checked": {**entry, "schedule": 3600, "options": {"shadow": "a"}}},
    )  # fmt: skip
    died = app.send_task(f"{MODULE}.die")
    calls = CLUSTER.session.control.store.traffic.calls
    for socket in ("celery.other-tasks", f"celery.{MODULE}-unique"):
        finished = CallFilter(network="tidy", socket=socket, status=("finished",))
        until(partial(calls.count, finished), f"a finished call of {socket}")
    checks = set()

    def has_checked() -> bool:
        """Checks are not recorded, but a second one starts only after the first has ended."""
        scheduling = CLUSTER.session.control.store.scheduling
        checks.add(scheduling.last_fire("tidy.celery-beat.check", called=True))
        return len(checks - {None}) > 1

    until(has_checked, "a finished check")
    stored = {file.name.removeprefix("celery-task-meta-") for file in tmp_path.iterdir()}
    assert stored == {died.id}
