"""What Django's `on_commit` sends leaves whatever becomes of the attempt; the record names all other sends."""

import json
import sysconfig
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.projects import write

SETTINGS = """
import os
DATABASES = {
    name: {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"} for name in ("default", "other")
}
"""
TASKS = """
import asyncio, os, signal, time
from dataclasses import dataclass
from functools import partial
from asgiref.sync import async_to_sync, sync_to_async
from django.db import transaction
from flowctl import App, Context, Retry

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
app = App("blog", env_file=".env")
app.processor("many", concurrency=4, calls_per_executor=4)
app.processor("alone", concurrency=1)
kept = []

@app.task
def index(name: str, padding: str = "") -> str:
    return name

def commit():
    with transaction.atomic():
        transaction.on_commit(partial(index.send, "atomic"))
        transaction.on_commit(lambda: index.send("robust"), robust=True)
        transaction.on_commit(lambda: transaction.on_commit(partial(index.send, "nested")))
        transaction.on_commit(lambda: index.send_many(["many", "many"]))
        transaction.on_commit(partial(async_to_sync(index.asend), "async"))
        transaction.on_commit(partial(index.send, "large", "x" * (2 << 20)))
        with transaction.atomic():
            transaction.on_commit(partial(index.send, "rolled back"))
            transaction.set_rollback(True)
    with transaction.atomic("other"):
        transaction.on_commit(partial(index.send, "other"), using="other")
    for _ in range(2):
        transaction.on_commit(partial(index.send, "autocommit"))

def attempt(context, how):
    if context.attempt > 1:
        index.send("second")
        return
    for _ in range(3):
        index.send("dropped")
    commit()
    if how == "sleep":
        context.progress("committed")
        for _ in range(6000):
            time.sleep(0.1)
    if how == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    raise Retry() if how == "retry" else ConnectionError()

OPTIONS = {"retry": {"max": 1, "backoff": "10ms"}, "context": True}

@app.task(**OPTIONS)
def plain(context: Context, how: str) -> None:
    attempt(context, how)

@app.task(**OPTIONS, timeout=15)
def limited(context: Context, how: str) -> None:
    attempt(context, how)

@app.task(**OPTIONS, processor="many")
async def waiting(context: Context, how: str) -> None:
    await sync_to_async(attempt)(context, how)

@app.task(context=True, batch={"size": 2, "wait": "30s"})
def batch(contexts: list[Context], names: list[str]) -> None:
    for context, name in zip(contexts, names):
        index.options(parent=context).send(name)
    if len(names) > 1:
        transaction.on_commit(partial(index.options(parent=contexts[1]).send, "committed"))
        raise ConnectionError

@dataclass
class Like:
    post: int
    photo: bytes

liked = app.event("liked", Like, by="post")

@app.task(**OPTIONS)
def like_twice(context: Context, post: int) -> None:
    for _ in range(2):
        transaction.on_commit(partial(liked.send, Like(post, b"x" * 1_100_000)))
    if context.attempt == 1:
        raise ConnectionError

@app.task(**OPTIONS)
def stamp(context: Context) -> None:
    for options in ({"key": "now"}, {"key": "later", "delay": "1h"}):
        transaction.on_commit(partial(index.options(**options).send, f"at {context.attempt}"))
    index.options(key="returned").send(f"at {context.attempt}")
    if context.attempt == 1:
        raise ConnectionError

@app.task(processor="alone")
def kill_worker(path: str) -> None:
    if not os.path.exists(path):
        open(path, "w").close()
        with transaction.atomic():
            for _ in range(20):
                transaction.on_commit(partial(index.send, "committed"))
        os.kill(os.getppid(), signal.SIGKILL)

@app.task
async def leave(path: str) -> None:
    async def send_later():
        while not os.path.exists(f"{path}.go"):
            await asyncio.sleep(0.01)
        handle = await index.asend("between calls", "x" * (2 << 20))
        with open(path, "w") as file:
            file.write(handle.id)
    kept.append(asyncio.create_task(send_later()))
"""
CELERY = """
import os, signal
from celery import Celery
from django.db import transaction

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
app = Celery("old")

@app.task(name="index")
def index(name):
    return name

@app.task(name="killed")
def killed():
    with transaction.atomic():
        index.delay_on_commit("committed")
    os.kill(os.getpid(), signal.SIGKILL)
"""
COMMITTED = ["atomic", "robust", "nested", "many", "many", "async", "large", "other"]
COMMITTED += ["autocommit"] * 2


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    files = {
        "settings.py": SETTINGS,
        "blog.py": TASKS,
        "old.py": CELERY,
        "old.yaml": "network: old\nsource: {path: ., celery: old}\nprocessors: {celery: {}}",
        ".env": f"PYTHONPATH={sysconfig.get_path('purelib')}",
    }
    return write(tmp_path_factory.mktemp("project"), files)


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, project: Path) -> Cluster:
    made = start_cluster(request, slots=16)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(project)
        made.flowctl("apply", "blog:app", "--wait")
        made.flowctl("apply", "old.yaml", "--wait")
    return made


def send(cluster: Cluster, socket: str, *values: str) -> str:
    return cluster.flowctl("-q", "send", socket, *map(json.dumps, values)).strip()


def ended(cluster: Cluster, call_id: str) -> tuple[Any, list[str]]:
    """Return the record of the first call of a run and the results of the others, when all have ended."""
    cluster.invoke("wait", "run", call_id)
    with cluster.control() as control:
        calls = control.store.traffic.calls
        results = [calls.result(call.id) for call in calls.run(call_id) if call.parent]
    names = sorted(json.loads(result.body) for result in results if result)
    return cluster.json("show", "call", call_id), names


@pytest.mark.parametrize(
    ("socket", "how", "count", "reason"),
    [
        ("tasks.plain", "raise", 3, "the attempt failed (ConnectionError)"),
        ("tasks.plain", "retry", 3, "the attempt requested a retry"),
        ("tasks.plain", "kill", 2, "the executor was killed"),
        ("tasks.limited", "sleep", 3, "the attempt timed out"),
        ("many.waiting", "raise", 3, "the attempt failed (ConnectionError)"),
        ("many.waiting", "kill", 2, "the executor was killed"),
    ],
)
def test_only_committed_sends_of_a_failed_attempt_leave(
    cluster: Cluster, socket: str, how: str, count: int, reason: str
) -> None:
    record, names = ended(cluster, send(cluster, f"blog/{socket}", how))
    assert names == sorted([*COMMITTED, "second"])
    assert (record["status"], record["outputs"]) == ("finished", len(names))
    assert record["dropped_sends"] == [
        {"attempt": 1, "count": count, "is_exact": how != "kill", "reason": reason}
    ]


def test_committed_sends_of_a_cancelled_call_have_left(cluster: Cluster) -> None:
    call_id = send(cluster, "blog/tasks.plain", "sleep")
    until(lambda: "committed" in cluster.invoke("show", "call", call_id).stdout, "the commit")
    cluster.flowctl("cancel", call_id)
    assert ended(cluster, call_id)[1] == sorted(COMMITTED)
    shown = cluster.flowctl("show", "call", call_id)
    assert "attempt 1: 3 sends dropped, because the call was cancelled" in shown


def test_a_retry_does_not_double_committed_events(cluster: Cluster) -> None:
    call_id = cluster.flowctl("-q", "send", "blog/tasks.like_twice", "7").strip()
    cluster.flowctl("result", call_id, "--wait")

    with cluster.control() as control:
        sockets = [call.socket for call in control.store.traffic.calls.run(call_id)]
    assert sockets.count("events.liked") == 2


def test_a_retry_repeats_its_keys_with_other_arguments(cluster: Cluster) -> None:
    call_id = cluster.flowctl("-q", "send", "blog/tasks.stamp", "null").strip()
    cluster.flowctl("result", call_id, "--wait")

    with cluster.control() as control:
        run = control.store.traffic.calls.run(call_id)
    assert [call.failure for call in run if call.parent] == [None] * 3


def test_committed_sends_survive_a_killed_worker(cluster: Cluster, tmp_path: Path) -> None:
    call_id = send(cluster, "blog/alone.kill_worker", str(tmp_path / "killed"))
    assert ended(cluster, call_id)[1] == ["committed"] * 20


def test_a_batch_that_is_halved_records_what_it_dropped(cluster: Cluster) -> None:
    ids = [send(cluster, "blog/tasks.batch", name) for name in "ab"]
    (first, of_first), (second, of_second) = (ended(cluster, call_id) for call_id in ids)
    assert (of_first, of_second) == (["a"], ["b", "committed"])
    for record in (first, second):
        (dropped,) = record["dropped_sends"]
        assert (dropped["count"], dropped["reason"][:16]) == (1, "its batch failed")


def test_a_send_between_calls_starts_a_run(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "id"
    cluster.flowctl("call", "blog/tasks.leave", json.dumps(str(file)))
    file.with_suffix(".go").touch()
    call_id = until(lambda: file.exists() and file.read_text(), "the send")
    assert json.loads(cluster.flowctl("result", call_id, "--wait")) == "between calls"
    assert ended(cluster, call_id)[0]["run_id"] == call_id


def test_delay_on_commit_survives_a_killed_executor(cluster: Cluster) -> None:
    call_id = cluster.flowctl("-q", "send", "old/celery.killed", "null").strip()
    record, names = ended(cluster, call_id)
    assert (record["failure"]["type"], names) == ("killed", ["committed"] * record["attempt"])
