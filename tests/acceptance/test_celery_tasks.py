"""The senders and the tasks of a real Celery application, on real daemons."""

import datetime
import importlib
import multiprocessing
import os
import shutil
import signal
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path
from typing import Any

import celery
import pytest
from celery import Celery, exceptions, group
from kombu.exceptions import ChannelError, OperationalError
from msgspec import structs

from agentd.runtime.failures import EXPIRED_WHILE_WAITING
from flowctl import LocalFlow
from flowctl.celery.cluster import CLUSTER
from flowctl.errors import BrokerUnavailable, NotFound, PublishFailed, Refused
from flowctl.features.monitoring.rules.stalls import long_calls
from flowctl.features.monitoring.services import task_failures
from flowctl.model.addresses import dead_queue, socket_queue
from flowctl.model.calls.calls import Call
from flowctl.model.states import TERMINAL
from flowctl.portable.celery.entries import sends_id
from flowctl.portable.celery.names import call_id_of, own_call_id, task_id_of
from flowctl.services.calls.publishing import publish
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.forks import forking_with_threads

MODULE = "celery_tasks_app"
RECIPE = f"""
network: renamed
processors:
  celery:
    source: {{path: ., celery: "{MODULE}:app"}}
    env: {{PYTHONPATH: "{Path(celery.__file__).parent.parent}"}}
    sockets:
      add: {{limit: {{by: x, concurrency: 5}}}}
  threads: {{concurrency: 2, calls_per_executor: 2}}
"""
PARENT = """
import subprocess, sys
from celery import Celery
app = Celery("parent")
app.conf.broker_transport = "flowctl.celery:Transport"
@app.task(name="job")
def job(): pass
@app.task(name="start")
def start(): subprocess.run([sys.executable, "-c", "import parent; parent.job.delay()"], check=True)
"""


@pytest.fixture(scope="module")
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    project = tmp_path_factory.mktemp("project")
    shutil.copy(Path(__file__).with_name(f"{MODULE}.py"), project)
    (project / "flow.yaml").write_text(RECIPE)
    started = start_cluster(request)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.syspath_prepend(project)
            patch.setenv("FLOWCTL_HOME", str(started.home))
            with pytest.raises(NotFound, match="no Celery application is applied"):
                importlib.import_module(MODULE).add.delay(1)
            started.flowctl("apply", str(project / "flow.yaml"), "--wait")
            yield started
    finally:
        CLUSTER.close()


@pytest.fixture
def tasks(cluster: Cluster) -> Any:
    return importlib.import_module(MODULE)


def lines(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []


def ended(task_id: str) -> Call:
    """Return the call of a task when it has ended."""
    calls, call_id = CLUSTER.session.control.store.traffic.calls, call_id_of(task_id)
    until(lambda: any(c.status in TERMINAL for c in calls.ended_calls([call_id])), "the call ends")
    return calls.get(call_id)


def held(tasks: Any, path: Path, **options: Any) -> Any:
    """Start a task that runs until `release`."""
    result = tasks.hold.apply_async((str(path),), **options)
    until(lambda: lines(path), "the task runs")
    return result


def release(path: Path) -> None:
    Path(f"{path}.go").touch()


def test_a_task_is_a_call_with_named_arguments(tasks: Any, cluster: Cluster) -> None:
    result = tasks.add.delay(1, y=2)
    assert result.get(TIMEOUT) == 3
    assert ended(result.id).socket == "celery.add"
    shown = cluster.flowctl("show", "call", call_id_of(result.id), "-o", "json")
    assert '"x":1,"y":2' in "".join(shown.replace("\\", "").split())
    assert cluster.flowctl("call", "celery.add", '{"x": 2, "y": 3}').strip() == "5"
    assert cluster.flowctl("call", "celery.add", "7").strip() == "7"


def test_an_exception_in_throws_is_recorded_but_needs_no_attention(
    tasks: Any, cluster: Cluster
) -> None:
    control = CLUSTER.session.control
    expected = tasks.order.delay(True)
    assert isinstance(expected.get(TIMEOUT, propagate=False), KeyError)
    refused = ended(expected.id)
    assert (refused.status, refused.failure.is_expected) == ("failed", True)
    failed = ended(tasks.order.delay(False).id)
    dead = dead_queue(socket_queue(failed.network, "celery", "order"))

    def letters() -> str:
        return cluster.flowctl("queue", "peek", dead, "-o", "json")

    until(lambda: failed.id in letters(), "the other failure is a dead letter")
    assert refused.id not in letters()
    assert task_failures.read(control)[failed.network, failed.socket].calls == 1
    assert "KeyError" not in cluster.flowctl("errors", "--task", "celery.order")
    assert "KeyError" in cluster.flowctl("ls", "calls", "--task", "celery.order", "-o", "json")


def test_a_success_has_the_fields_that_the_application_adds_to_each_state(tasks: Any) -> None:
    result = tasks.add_name_to_results.delay()
    result.get(TIMEOUT)
    assert tasks.app.backend.get_task_meta(result.id, cache=False)["name"] == "add_name_to_results"


def test_replay_runs_the_task_again(tasks: Any, cluster: Cluster, tmp_path: Path) -> None:
    result = tasks.write.delay(1, path=str(tmp_path / "notes"))
    cluster.flowctl("replay", ended(result.id).id)
    until(lambda: lines(tmp_path / "notes") == ["(1,)"] * 2, "it has run twice")


@pytest.mark.parametrize(
    ("value", "options"),
    [
        ([Decimal("1.5"), datetime.date(2026, 1, 2), uuid.UUID(int=1), b"\xff"], {}),
        ([float("inf"), "\ud800"], {}),
        ({"$flowctl": "", "type": "bytes", "size": 0, "data": ""}, {}),
        ("é" * (1 << 20), {}),
        ({1, 2}, {"serializer": "pickle"}),
        ("compressed", {"compression": "gzip"}),
    ],
    ids=["tagged", "no JSON", "like a reference", "large", "pickle", "gzip"],
)
def test_arguments_arrive_unchanged(tasks: Any, value: object, options: dict[str, str]) -> None:
    result = tasks.describe.apply_async((value,), {"key": value}, **options)
    assert result.get(TIMEOUT) == ascii(((value,), {"key": value}))


@pytest.mark.parametrize("odd", [float("nan"), float("inf"), "\ud800"], ids=ascii)
def test_a_large_result_may_have_what_a_small_one_may(tasks: Any, odd: object) -> None:
    rows = ["x" * (2 << 20), odd]
    assert ascii(tasks.add.delay(rows, []).get(TIMEOUT)) == ascii(rows)
    named = {"rows": rows[0], "odd": odd}
    assert ascii(tasks.echo.delay(named).get(TIMEOUT)) == ascii(named)


def test_a_chain_stops_at_a_result_that_cannot_be_stored(tasks: Any, tmp_path: Path) -> None:
    notes = tmp_path / "notes"
    first = tasks.unwritable.s(str(notes)).on_error(tasks.write.si("failed", path=str(notes)))
    last = (first | tasks.write.si("next", path=str(notes))).delay()
    until(lambda: len(lines(notes)) >= 2, "the errback and the task's own send have run")
    calls = CLUSTER.session.control.store.traffic.calls
    until(lambda: last.state == "FAILURE", "the chain has failed")
    assert sorted(lines(notes)) == ["('failed',)", "('sent',)"]
    assert not calls.ended_calls([call_id_of(last.id)])


def test_a_serializer_that_is_not_accepted_is_not_decoded(tasks: Any) -> None:
    failure = ended(tasks.describe.apply_async((1,), serializer="unlisted").id).failure
    assert failure
    assert "ContentDisallowed" in failure.message


@pytest.mark.parametrize("protocol", [1, 2])
def test_a_program_without_the_task_sends_by_name(tasks: Any, protocol: int) -> None:
    other = Celery(set_as_current=False)
    other.conf.update(broker_transport="flowctl.celery:Transport", task_protocol=protocol)
    assert tasks.app.AsyncResult(other.send_task("add", (1, 2)).id).get(TIMEOUT) == 3
    with pytest.raises(exceptions.NotRegistered):
        tasks.app.AsyncResult(other.send_task("missing").id).get(TIMEOUT)


def test_a_result_of_rpc_raises_instead_of_staying_pending(tasks: Any) -> None:
    other = Celery(set_as_current=False, backend="rpc://")
    other.conf.broker_transport = "flowctl.celery:Transport"
    with pytest.raises(RuntimeError, match="set result_backend"):
        other.send_task("add", (1, 2)).ready()


def test_own_options_reach_the_task_unless_they_are_not_json(tasks: Any, caplog: Any) -> None:
    result = tasks.routed.apply_async(("properties",), user=uuid.UUID(int=1), lock=object())
    properties = result.get(TIMEOUT)["properties"]
    assert (properties["user"], "lock" in properties) == (uuid.UUID(int=1), False)
    assert 'the option "lock" does not reach routed' in caplog.text
    assert ended(result.id).socket == "threads.routed"


def test_numbers_become_priorities(tasks: Any) -> None:
    timers = CLUSTER.session.control.store.timers
    for number, priority in ((None, ""), (3, ""), (9, "high")):
        result = tasks.describe.apply_async(priority=number, countdown=3600)
        assert (timer := timers.find(call_id_of(result.id)))
        assert timer.message.priority == priority


@pytest.mark.parametrize("kind", ["made by Celery", "text of a UUID", "UUID", "other text"])
def test_a_task_id_that_is_used_again_has_the_latest_result(tasks: Any, kind: str) -> None:
    ids = {"text of a UUID": str(uuid.uuid4()), "UUID": uuid.uuid4(), "other text": "own-2"}
    first = tasks.add.apply_async((1,), task_id=ids.get(kind))
    assert first.get(TIMEOUT) == 1
    backend, large = tasks.app.backend, "x" * (2 << 20)

    def latest() -> object:
        result = backend.get_task_meta(first.id, cache=False)["result"]
        return type(result) if isinstance(result, Exception) else result

    for arguments, expected in (((2, 0), 2), ((1, ""), TypeError), ((large, ""), large)):
        tasks.add.apply_async(arguments, task_id=first.id)
        until(lambda value=expected: latest() == value, "the result is replaced")


def test_a_second_send_runs_although_its_sender_cannot_know_the_first(
    tasks: Any, tmp_path: Path
) -> None:
    notes = tmp_path / "notes"
    signature = tasks.write.s(path=str(notes))
    control = CLUSTER.session.control
    task_id = signature.apply_async((0,), countdown=3600).id
    waiting = control.store.timers.find(call_id_of(task_id)).message

    socket = CLUSTER.socket(tasks.app, "celery", tasks.write.name)
    later = structs.replace(waiting, sent_at=control.clock.now())
    publish(control, socket, [waiting, later])
    until(lambda: lines(notes) == ["(0,)"] * 2, "both have run")


@pytest.mark.parametrize("task_id", [None, str(uuid.UUID(int=7)), "own-3"])
def test_each_waiting_send_of_a_task_id_is_a_call(tasks: Any, tmp_path: Path, task_id: Any) -> None:
    notes, store = tmp_path / "notes", CLUSTER.session.control.store
    signature = tasks.write.s(path=str(notes))
    task_id = signature.apply_async((0,), task_id=task_id, countdown=3600).id
    signature.apply_async((1,), task_id=task_id, countdown=3600)
    group(signature.clone((n,)).set(task_id=task_id) for n in (2, 3)).delay()
    until(lambda: sorted(lines(notes)) == ["(2,)", "(3,)"], "both members have run")
    sends = store.traffic.entries.members("renamed", sends_id(own_call_id("renamed", task_id)))
    ids = list({call_id_of(task_id), *(send.id.partition("/")[2] for send in sends)})

    def statuses() -> list[str]:
        return sorted(call.status for call in store.traffic.calls.ended_calls(ids))

    until(lambda: statuses() == ["finished"] * 2, "both are recorded")
    tasks.app.control.revoke(task_id)
    until(lambda: statuses() == ["cancelled"] * 2 + ["finished"] * 2, "the others are revoked")


def test_a_send_follows_its_retry_policy_in_an_outage(
    tasks: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    broker, pauses = CLUSTER.session.control.broker, []

    def fail(*_: Any, **__: Any) -> None:
        raise BrokerUnavailable("it is down")

    def lose_confirmation(*arguments: Any, **options: Any) -> None:
        publish(*arguments, **options)
        ended(task_id_of(arguments[2][0].id))
        fail()

    def pause(_error: Exception, seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 3:
            monkeypatch.undo()

    monkeypatch.setattr(broker, "depth", fail)
    for module in ("transport", "groups"):
        monkeypatch.setattr(f"flowctl.celery.{module}.publish", fail)
    for options in ({"retry": False}, {"retry_policy": {"max_retries": 1}}, {"retry": False}):
        with pytest.raises(OperationalError, match="it is down"):
            tasks.add.apply_async((1,), **options)
    with pytest.raises(OperationalError, match="it is down"):
        group([tasks.add.s(1)]).delay()
    monkeypatch.setattr("flowctl.celery.transport.publish", lose_confirmation)
    policy = {"max_retries": 5, "interval_start": 0.01, "interval_step": 0.01, "errback": pause}
    notes = {"path": str(tmp_path / "notes")}
    tasks.write.apply_async((1,), notes, retry_policy=policy)
    tasks.write.apply_async((2,), notes).get(TIMEOUT)
    assert (pauses, lines(tmp_path / "notes")) == ([0, 0.01, 0.02], ["(1,)", "(2,)"])


def test_queues_and_exchanges_choose_the_processor(tasks: Any) -> None:
    for route in ({"queue": "threads"}, {"exchange": "media", "routing_key": "image.small"}):
        assert ended(tasks.add.apply_async((1,), **route).id).socket == "threads.other-tasks"
    with pytest.raises(NotFound, match='the queue "unknown" is not applied'):
        tasks.add.apply_async((1,), queue="unknown")
    del tasks.app.amqp.queues["unknown"]
    with pytest.raises(ValueError, match="no queue is bound"):
        tasks.add.apply_async((1,), exchange="media", routing_key="video")


def test_delays_and_rates(tasks: Any) -> None:
    eta = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=0.5)
    results = [tasks.limited.apply_async(eta=eta), tasks.limited.apply_async(countdown=0.5)]
    results += [tasks.limited.apply_async(eta=eta) for _ in range(3)]
    times = sorted(result.get(TIMEOUT) for result in results)
    assert times[0] >= eta.timestamp()
    assert times[-1] >= eta.timestamp() + 0.55


def test_an_expired_task_is_a_cancelled_call(tasks: Any) -> None:
    call = ended(tasks.describe.apply_async(countdown=0.2, expires=0.1).id)
    assert (call.status, call.failure.message) == ("cancelled", EXPIRED_WHILE_WAITING)


def test_retries_are_attempts_of_one_call(tasks: Any) -> None:
    result = tasks.countdown.delay(2)
    assert result.get(TIMEOUT) == [result.id, 2]
    assert ended(result.id).attempt == 3


def test_a_failure_keeps_its_sends_and_can_be_retried(
    tasks: Any, cluster: Cluster, tmp_path: Path
) -> None:
    sent = tmp_path / "sent"
    result = tasks.broken.delay(str(sent))
    call = ended(result.id)
    assert call.failure
    assert (call.attempt, call.failure.type) == (2, "OSError")
    assert "in broken" in call.failure.traceback
    assert "trace.py" not in call.failure.traceback
    until(lambda: len(lines(sent)) == 2, "its sends have run")
    cluster.flowctl("errors", "retry", call.id)
    until(lambda: len(lines(sent)) == 3, "it has run again")


def test_links_and_sends_of_threads_are_children(tasks: Any, tmp_path: Path) -> None:
    result = tasks.send_in_thread.apply_async(
        ("celery",), link=tasks.write.s(path=str(tmp_path / "notes"))
    )
    (child,) = result.get(TIMEOUT)
    assert ended(child).parent == ended(child).run_id == call_id_of(result.id)
    until(lambda: lines(tmp_path / "notes") == [f"({[child]},)"], "the link has run")


def test_a_send_to_an_unknown_queue_raises_and_keeps_the_others(tasks: Any, tmp_path: Path) -> None:
    notes = tmp_path / "notes"
    result = tasks.send_to_queues.delay(str(notes), "celery", "threads", "unknown")
    with pytest.raises(RuntimeError, match='the queue "unknown": it is not applied'):
        result.get(TIMEOUT)
    until(lambda: sorted(lines(notes)) == ["('celery',)", "('threads',)"], "the others have run")


def test_a_chord_whose_body_has_an_unknown_queue_fails_a_call(cluster: Cluster, tasks: Any) -> None:
    celery.chord([tasks.add.s(1), tasks.add.s(2)], tasks.add.s([]).set(queue="late")).delay()
    until(lambda: "late" in cluster.flowctl("errors", "-o", "json"), "it can be retried")


def test_a_local_flow_keeps_celery_from_the_cluster(tasks: Any) -> None:
    with LocalFlow():
        for signature in (tasks.add.s(1), group(tasks.add.s(1), tasks.add.s(2))):
            with pytest.raises(Refused, match="Celery would reach a real cluster"):
                signature.delay()
    assert tasks.add.delay(1).get(TIMEOUT) == 1


def test_a_task_that_waits_or_runs_long_does_not_hold_its_sends(tasks: Any, tmp_path: Path) -> None:
    result = tasks.hold.delay(str(tmp_path / "held"), str(tmp_path / "child"))
    assert tasks.wait_for_child.delay().get(TIMEOUT) == 3
    until(lambda: lines(tmp_path / "child"), "the child has run")
    release(tmp_path / "held")
    assert result.get(TIMEOUT) == "released"
    assert lines(tmp_path / "child") == ["('early',)"]


def test_reject_and_ignore(tasks: Any) -> None:
    ignored, rejected = tasks.refuse.delay("ignore"), tasks.refuse.delay("reject")
    assert (ended(ignored.id).status, ignored.state) == ("finished", "PENDING")
    assert (failure := ended(rejected.id).failure)
    assert failure.type == "Reject"


@pytest.mark.parametrize("queue", ["celery", "threads"])
def test_time_limits(tasks: Any, tmp_path: Path, queue: str) -> None:
    arguments, errback = (str(tmp_path / "held"),), tasks.write.si(path=str(tmp_path / "errors"))
    soft = tasks.hold.apply_async(arguments, queue=queue, soft_time_limit=3, time_limit=TIMEOUT)
    hard = tasks.hold.apply_async(arguments, queue=queue, time_limit=3, link_error=errback)
    assert soft.get(TIMEOUT) == "cleaned up"
    with pytest.raises(exceptions.TimeLimitExceeded):
        hard.get(TIMEOUT)
    call = ended(hard.id)
    assert call.failure
    assert "in wait_for" in call.failure.traceback
    assert call.attempt == 1
    until(lambda: lines(tmp_path / "errors") == ["()"], "the errback has run")


@pytest.mark.parametrize("queue", ["celery", "threads"])
def test_a_long_task_reports_its_time_limit(tasks: Any, tmp_path: Path, queue: str) -> None:
    result = held(tasks, tmp_path / "held", queue=queue, time_limit=1800)

    def limits() -> list[float]:
        workers = CLUSTER.session.control.store.fleet.workers("renamed")
        return [call.timeout for call in long_calls(workers)]

    until(lambda: limits() == [1800], "the worker reports the limit")
    release(tmp_path / "held")
    ended(result.id)
    until(lambda: not limits(), "the worker reports no long call")


def test_revoke_drops_a_delayed_task(tasks: Any) -> None:
    first = tasks.describe.apply_async(countdown=3600)
    second = tasks.describe.apply_async(countdown=3600)
    first.revoke()
    assert tasks.revoke.delay(second.id).get(TIMEOUT)
    for result in (first, second):
        with pytest.raises(exceptions.TaskRevokedError):
            result.get(TIMEOUT)
    first.revoke()  # as in Celery, it is no error after the end


def test_revoke_ends_a_running_task_only_with_terminate(tasks: Any, tmp_path: Path) -> None:
    spared, terminated = (held(tasks, tmp_path / name) for name in ("spared", "terminated"))
    tasks.app.control.revoke([spared.id, terminated.id])
    terminated.revoke(terminate=True)
    with pytest.raises(exceptions.TaskRevokedError):
        terminated.get(TIMEOUT)
    inspect = tasks.app.control.inspect()
    until(
        lambda: [r["id"] for found in inspect.active().values() for r in found] == [spared.id],
        "it is listed as active",
    )
    release(tmp_path / "spared")
    assert spared.get(TIMEOUT) == "released"


def test_health_checks_get_answers_at_once(tasks: Any) -> None:
    control, name = tasks.app.control, f"celery@{os.uname().nodename}"
    began = time.monotonic()
    assert {name: {"ok": "pong"}} in control.ping(timeout=2 * TIMEOUT)
    assert time.monotonic() - began < TIMEOUT
    assert control.ping(["celery@elsewhere"]) == []
    active = {queue["name"] for queue in control.inspect().active_queues()[name]}
    assert {"celery", "mail.bulk"} <= active


def test_a_command_of_the_application_reaches_each_worker(tasks: Any) -> None:
    control = tasks.app.control
    workers = [f"{processor}@{os.uname().nodename}" for processor in ("celery", "threads")]
    options = {"destination": workers, "reply": True, "timeout": TIMEOUT}
    large = "x" * (1 << 20)  # more than a socket takes at once
    replies = control.broadcast("measure", {"text": large}, **options)
    assert sorted(replies, key=str) == [{worker: [worker, len(large)]} for worker in workers]
    with pytest.raises(Refused, match='has the command "misspelled"'):
        control.broadcast("misspelled")


def test_queues_have_their_length(tasks: Any, cluster: Cluster) -> None:
    cluster.flowctl("pause", "processor", "threads", "--wait")
    try:
        results = [tasks.routed.apply_async(priority=number) for number in (0, 9)]
        results.append(tasks.add.apply_async((1,), queue="threads"))
        tasks.routed.apply_async(countdown=3600)
        with tasks.app.connection().ensure_connection(max_retries=0) as connection:
            channel = connection.default_channel
            assert channel.queue_declare("threads", passive=True)[:2] == ("threads", 3)
            assert channel.queue_declare("threads", durable=True).message_count == 3
            with pytest.raises(ChannelError, match="NOT_FOUND"):
                channel.queue_declare("unknown", passive=True)
        assert tasks.length.delay("threads").get(TIMEOUT) == 3
    finally:
        cluster.flowctl("resume", "processor", "threads")
    assert [result.get(TIMEOUT) for result in results] == [{}, {}, 1]


def test_purge_discards_the_tasks_that_wait(tasks: Any) -> None:
    tasks.app.control.purge()
    results = [task.apply_async(countdown=3600) for task in (tasks.describe, tasks.routed)]
    assert tasks.app.control.purge() == 2
    assert [result.state for result in results] == ["REVOKED"] * 2


def test_a_record_of_a_task_is_the_output_of_its_call(tasks: Any) -> None:
    result = tasks.started.delay()
    assert ended(result.id).output.endswith(f"INFO/MainProcess] started[{result.id}]: hello\n")


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")
def test_groups_threads_and_forks_send(tasks: Any, tmp_path: Path) -> None:
    def send(number: int) -> None:
        tasks.write.delay(number, path=str(tmp_path / "notes"))

    group(tasks.write.s(number, path=str(tmp_path / "notes")) for number in range(200)).delay()
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(send, range(200, 220)))
    child = multiprocessing.get_context("fork").Process(target=send, args=(220,))
    with forking_with_threads():
        child.start()
    child.join()
    expected = sorted(f"({number},)" for number in range(221))
    until(lambda: sorted(lines(tmp_path / "notes")) == expected, "each has run once")


def test_a_group_that_is_refused_raises(tasks: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: Any, **__: Any) -> None:
        raise PublishFailed({"a": "full"})

    monkeypatch.setattr("flowctl.celery.groups.publish", refuse)
    for _ in range(tasks.app.conf.broker_pool_limit + 1):  # no connection is lost to the pool
        with pytest.raises(PublishFailed):
            group([tasks.describe.s()]).delay()


def test_no_task_is_lost_with_its_worker(tasks: Any, tmp_path: Path) -> None:
    result = held(tasks, tmp_path / "held")
    os.kill(int(lines(tmp_path / "held")[0]), signal.SIGKILL)
    release(tmp_path / "held")
    assert result.get(TIMEOUT) == "released"


def test_a_child_program_of_a_local_run_sends_to_no_cluster(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "parent.py").write_text(PARENT)
    recipe = tmp_path / "flow.yaml"
    recipe.write_text("network: parent\nsource: {path: ., celery: parent}\n")
    done = cluster.invoke("run", str(recipe), "--local", "-i", "celery.start={}")
    assert done.returncode == 0, done.stderr
    assert "programs that tasks started have sent calls to parent.celery.job" in done.stderr


def test_renaming_the_processor_of_a_queue_is_warned_of(tasks: Any, cluster: Cluster) -> None:
    renamed = cluster.invoke("rename", "processor", "renamed/mail-bulk", "post")
    cluster.flowctl("rename", "processor", "renamed/post", "mail-bulk")
    assert "its sends fail until its code names the queue post" in renamed.stderr
    assert tasks.add.apply_async((1,), queue="mail.bulk").get(TIMEOUT) == 1
