"""One task is paused while the others of its processor continue."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl import Flow
from flowctl.model.calls.run_folding import Unfolding
from flowctl.output.render.calls.waterfall import terminal_lines
from flowctl.services.control import open_control
from flowctl.services.runs.traced_runs import RunReader
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

RECIPE = """network: paused
processors:
  tasks:
    concurrency: 1
    source: &code
      code: |
        import os, time
        def note(value):
            with open(value["path"], "a") as ledger: ledger.write(f"{value['n']}\\n")
            time.sleep(value.get("sleep", 0))
            while os.path.exists(value.get("while", "")): time.sleep(0.01)
            return value
        def many(values): return [note(value) for value in values]
        def echo(value): return value
    sockets:
      plain: note
      limited: {task: note, limit: {concurrency: 1, name: bank}}
      partner: {task: echo, limit: {concurrency: 1, name: bank}}
      batched: {task: many, batch: {size: 4, wait: 50ms}}
      mail: echo
      order: echo
      narrow: echo
  sleepy:
    idle_after: 1s
    source: *code
    sockets: {limited: {task: note, limit: {concurrency: 1}}, mail: echo}
plugs:
  - {from: tasks.order, to: tasks.narrow, queue: {max_length: 5}}
"""
COUNT = 200


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request, request.param)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("paused", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def numbers(ledger: Path) -> list[int]:
    return list(map(int, ledger.read_text().split())) if ledger.exists() else []


@pytest.mark.parametrize("task", ["plain", "limited", "batched"])
def test_calls_that_the_worker_has_wait_and_then_run_in_order(
    cluster: Cluster, flow: Flow, tmp_path: Path, task: str
) -> None:
    ledger, barrier = tmp_path / "ledger", tmp_path / "barrier"
    barrier.touch()
    values = [{"path": str(ledger), "n": n} for n in range(COUNT)]
    values[99]["while"] = str(barrier)
    getattr(flow.tasks, task).send_many(values)
    until(lambda: 99 in numbers(ledger), "a call runs")
    cluster.flowctl("pause", f"tasks.{task}", "--wait")
    barrier.unlink()
    for other in (flow.tasks.mail, flow.tasks.partner):
        assert [other(n, timeout=60) for n in range(10)] == list(range(10))
    started = numbers(ledger)
    assert len(started[started.index(99) :]) <= 4  # the rest of a running batch
    cluster.flowctl("resume", f"tasks.{task}")
    until(lambda: len(numbers(ledger)) >= COUNT, "all calls have run")
    # RabbitMQ shuffles many returned messages; under a limit, none returns.
    keeps_order = task == "limited" or cluster.settings.broker.startswith("embedded:")
    assert (numbers(ledger) if keeps_order else sorted(numbers(ledger))) == list(range(COUNT))


def test_a_run_is_listed_while_it_waits_and_shows_its_input_while_it_runs(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    barrier = tmp_path / "barrier"
    barrier.touch()
    value = {"n": 4711, "path": str(tmp_path / "ledger"), "while": str(barrier)}
    cluster.flowctl("pause", "tasks.plain", "--wait")
    sent = cluster.flowctl("send", "tasks.plain", json.dumps(value), "--tag", "order=7").strip()
    assert [run.id for run in flow.list_runs(waits="worker")] == [sent]
    cluster.flowctl("resume", "tasks.plain")
    until(lambda: flow.list_runs({"order": 7}, status="running"), "the call is on record")
    with open_control(cluster.settings) as control:
        run = RunReader(sent).read(control, Unfolding())
    barrier.unlink()
    text = "\n".join(line.text for line in terminal_lines(run, Unfolding(), 200))
    assert '{"n": 4711' in text
    assert f"running on {run.details.call.agent}" in text


def test_a_step_of_a_canvas_waits_and_all_views_name_the_pause(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    value = {"path": str(tmp_path / "ledger"), "n": 1}
    paused = cluster.invoke("pause", "socket", "tasks.plain", "--wait")
    assert "tasks.plain is paused" in paused.stderr
    pending = (flow.tasks.mail.s(value) | flow.tasks.plain.s()).send()
    reason = "tasks.plain is paused on request"
    until(lambda: reason in cluster.flowctl("ls", "queues"), "the step waits")
    for words in (["status"], ["why", "tasks"], ["show", "socket", "tasks.plain"]):
        assert reason in cluster.invoke(*words).stdout, words
    called = cluster.invoke("call", "tasks.plain", json.dumps(value), "--timeout", "10s")
    assert reason in called.stderr.partition("after 10 s: ")[2], called.stderr
    assert "still paused: tasks.plain" in cluster.invoke("resume", "tasks").stderr
    assert numbers(tmp_path / "ledger") == []
    cluster.flowctl("resume", "plain")
    assert pending.result(timeout=60) == value


def test_calls_that_wait_for_its_full_queue_hold_back_no_other_task(
    cluster: Cluster, flow: Flow
) -> None:
    cluster.flowctl("pause", "tasks.narrow", "--wait")
    flow.tasks.order.send_many(range(2000))
    until(lambda: "is full" in cluster.flowctl("ls", "queues"), "the queue is full")
    assert [flow.tasks.mail(n, timeout=TIMEOUT) for n in range(20)] == list(range(20))
    cluster.flowctl("queue", "purge", "tasks.order", "-y")
    cluster.flowctl("resume", "tasks.narrow")


def test_the_worker_becomes_idle_and_returns_for_the_held_calls(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    ledger, barrier = tmp_path / "ledger", tmp_path / "barrier"
    barrier.touch()
    flow.sleepy.limited.send_many(
        [{"path": str(ledger), "n": n, "while": str(barrier)} for n in range(3)]
    )
    until(lambda: numbers(ledger) == [0], "the first call runs")
    until(lambda: "2 calls" in cluster.invoke("why", "sleepy").stdout, "two calls are held")
    cluster.flowctl("pause", "sleepy.limited", "--wait")
    barrier.unlink()
    with cluster.control() as control:
        until(lambda: not control.store.fleet.workers("paused", "sleepy")[0].pid, "it is idle")
    assert numbers(ledger) == [0]
    cluster.flowctl("resume", "sleepy.limited")
    until(lambda: numbers(ledger) == [0, 1, 2], "the held calls have run")
