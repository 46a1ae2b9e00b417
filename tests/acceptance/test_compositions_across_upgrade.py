"""Compositions that 0.6.0 has left open, and senders of this and the previous release."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.model.states import CallStatus
from flowctl.state.db.drivers import Mode
from tests.acceptance.network_driver import Stage, stage
from tests.support.cluster import TIMEOUT, Daemon, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.previous_release import PREVIOUS, RELEASE, shared_release

pytestmark = pytest.mark.slow("releases")

APP = """
import os
from flowctl import App, Composition, parallel

app = App("n")
task = app.task(processor="tasks")

@task
def after(n: int) -> int: return n

@task
def rescue(failure: dict) -> str: return failure["type"]

@task
def first(n: int) -> int: return n

@task
def later(n: int) -> int: return n + 1

@task
def positive(n: int) -> int:
    if n < 0:
        raise ValueError("negative")
    return 10 * n

@task
def fragile(n: int) -> int:
    if not os.path.exists(os.environ["JOURNAL"] + ".open"):
        raise ValueError("not repaired")
    return n

@task
def total(values: tuple[int, int]) -> int: return sum(values)

@task
def relayed(n: int) -> Composition[int]: return positive.s(n)

@task
def inner(n: int) -> Composition[int]: return parallel(fragile.s(n), later.s(n)) | total

@task
def nested(n: int) -> Composition[int]: return inner.s(n) | positive

@task
def loop(n: int) -> Composition[int] | int:
    if n == 2:
        return later.s(n) | loop
    return loop.s(n + 1) if n < 4 else n
"""
TASKS = "after rescue first later positive fragile total relayed inner nested loop"
PLUGS = [
    "tasks.first -> tasks.later",
    "tasks.relayed -> tasks.after",
    "tasks.relayed !> tasks.rescue",
    "tasks.nested -> tasks.after",
    "tasks.loop -> tasks.after",
]
SENDER = """
from flowctl.errors import FlowError
from steps import after, first, fragile, later, loop, positive, relayed, rescue

print(first.send(1).run_result(later, 60))
print(relayed.send(2).run_result(after, 60))
print(loop.send(1).run_result(after, 60))
print((later.s(1) | positive).send().run_result(positive, 60))
try:
    (positive.s(-1) | later).send().run_result(later, 60)
except FlowError as error:
    print(type(error).__name__)
waiting = (fragile.s(1) | later).send()
waiting.cancel()
try:
    waiting.result(60)
except FlowError:
    print(waiting.call.status)
print((positive.s(-1) | later).options(deadline=60).catch(rescue).call())
"""


@pytest.fixture
def net(request: pytest.FixtureRequest, tmp_path: Path, version: str) -> Iterator[Stage]:
    """A network that daemons of an earlier release serve, on its schema."""
    cluster = prepare_cluster(request, home=tmp_path / "home")
    previous = shared_release(RELEASE[version])
    previous.flowctl(cluster.env, "db", "migrate")
    for name, words in {"s1": ["schedulerd"], "a1": ["agentd", "--stop-workers"]}.items():
        command = [*previous.python, "-m", *words, "--name", name]
        log = cluster.settings.paths.logs / f"{name}.log"
        cluster.daemons[name] = Daemon(command, previous.env(cluster.env), log)
    (cluster.home / "project").mkdir()
    (cluster.home / "project/steps.py").write_text(APP)
    with stage(cluster, "n") as made:
        tasks = {
            "source": {"project": "project", "module": "steps", "dependencies": "none"},
            "typed": True,
            "env": {"JOURNAL": str(made.journal)},
            "sockets": {name: name for name in TASKS.split()},
        }
        recipe = made.write({"tasks": tasks}, PLUGS)
        previous.flowctl(cluster.env, "apply", str(recipe), "-y", "--wait")
        yield made


def old_command(net: Stage, *words: str) -> str:
    return shared_release(RELEASE["0.6.0"]).flowctl(net.cluster.env, "-n", net.name, *words).strip()


def stop_daemons(net: Stage) -> None:
    for daemon in net.cluster.daemons.values():
        daemon.stop()


def begin_runs(net: Stage) -> dict[str, str]:
    """Leave runs open, and return their IDs."""
    database = net.control.store.scheduling.database

    def statuses(column: str, value: str) -> list[str]:
        """Use plain SQL, because this release cannot read the records before the migration."""
        query = f"SELECT status FROM call WHERE {column} = '{value}'"
        return [
            row[0] for row in database.run(lambda: database.execute(query).fetchall(), Mode.READ)
        ]

    def await_status(name: str, status: CallStatus) -> None:
        until(
            lambda: statuses("id", runs[name]) == [status], f"the first call of {name} is {status}"
        )

    old_command(net, "pause", "tasks.later", "tasks.positive", "--wait")
    sends = {
        "result": ("relayed", "3"),
        "failure": ("relayed", "--", "-3"),
        "plug": ("first", "5"),
        "nested": ("nested", "7"),
        "loop": ("loop", "1"),
    }
    runs = {
        name: old_command(net, "send", f"tasks.{task}", *words)
        for name, (task, *words) in sends.items()
    }
    await_status("result", CallStatus.WAITING)
    await_status("failure", CallStatus.WAITING)
    old_command(net, "pause", "tasks.relayed", "--wait")
    old_command(net, "resume", "tasks.positive")
    await_status("result", CallStatus.FINISHED)
    await_status("failure", CallStatus.FAILED)
    await_status("plug", CallStatus.FINISHED)
    await_status("nested", CallStatus.FAILED)
    until(lambda: statuses("socket", "tasks.loop").count(CallStatus.WAITING) == 2, "the loop waits")
    return runs


def queued_at(net: Stage, runs: dict[str, str]) -> dict[str, list[str]]:
    states = net.control.store.traffic.runs.states(runs.values())
    return {name: [calls.queue for calls in states[id_].waits] for name, id_ in runs.items()}


def outcome(net: Stage, run_id: str) -> tuple[str, int, int]:
    ended = json.loads(net.command("wait", "run", run_id, "--timeout", "60s", "-o", "json"))
    return ended["status"], ended["finished"], ended["failed"]


@pytest.mark.parametrize("version", ["0.6.0"])
@pytest.mark.parametrize("way", ["migration", "backup"])
def test_open_runs_complete(net: Stage, way: str) -> None:
    cluster = net.cluster
    runs = begin_runs(net)
    stop_daemons(net)
    expected = {
        "result": ["n.tasks.relayed"],
        "failure": ["n.tasks.relayed"],
        "plug": ["n.tasks.first-tasks.later"],
        "nested": ["n.tasks.later"],
        "loop": ["n.tasks.later"],
    }
    if way == "backup":
        old_command(net, "backup", str(cluster.home / "backup"))
        cluster.flowctl("recover", str(cluster.home / "backup"), "--replace", "-y")
    else:
        cluster.flowctl("db", "migrate")
    cluster.start_daemon("s1", "schedulerd", "--name", "s1")
    cluster.start_agent("a1")
    assert queued_at(net, runs) == expected
    for run_id in runs.values():
        waited = cluster.invoke("wait", "run", run_id, "--timeout", "0.1s")
        assert waited.returncode != 0
        assert "1 call not started" in waited.stderr

    net.command("resume", "tasks.later", "tasks.relayed")
    assert {name: outcome(net, run_id) for name, run_id in runs.items()} == {
        "result": ("done", 3, 0),
        "failure": ("failed", 1, 1),
        "plug": ("done", 2, 0),
        "nested": ("failed", 1, 1),
        "loop": ("done", 6, 0),
    }
    net.open_gate()
    (failed,) = net.calls("tasks.fragile")
    net.command("errors", "retry", failed.id)
    assert outcome(net, runs["nested"])[::2] == ("done", 0)
    assert sorted(net.value(call.id) for call in net.calls("tasks.after")) == [4, 30, 150]
    assert [net.value(call.id) for call in net.calls("tasks.rescue")] == ["ValueError"]


@pytest.mark.parametrize("version", [PREVIOUS.version])
def test_the_previous_client_sends_compositions_before_and_after_the_upgrade(net: Stage) -> None:
    cluster = net.cluster
    previous = shared_release(PREVIOUS)

    def send() -> list[str]:
        env = previous.env(cluster.env) | {"PYTHONPATH": str(cluster.home / "project")}
        words = [*previous.python, "-c", SENDER]
        return subprocess.check_output(words, env=env, text=True, timeout=2 * TIMEOUT).split()

    expected = ["2", "20", "4", "20", "CallFailed", "cancelled", "ValueError"]
    previous.flowctl(cluster.env, "pause", "n/tasks.fragile", "--wait")
    assert send() == expected
    stop_daemons(net)
    cluster.flowctl("db", "migrate")
    cluster.start_daemon("s1", "schedulerd", "--name", "s1")
    cluster.start_agent("a1")
    assert send() == expected
