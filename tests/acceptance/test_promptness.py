"""Daemons that sleep until their work is due act promptly, also behind a pooler or in an upgrade.

`tests/unit/schedulerd/test_due_watch.py` has the exact times.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import chdir
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from flowctl import Flow
from flowctl.errors import CallFailed
from tests.support.cluster import TIMEOUT, Cluster, Daemon, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.previous_release import PREVIOUS, shared_release

APP = """
import os, time
from flowctl import App, Composition

app = App("shop", concurrency=4, memory="200M")
review = app.approval("review", int, timeout="1h")
hasty = app.approval("hasty", int, timeout="0.3s")

@app.task
def echo(n: int) -> int: return n

@app.task
def hang(path: str) -> None:
    try:
        open(path, "x").close()
        time.sleep(600)
    finally:
        os.unlink(path)

@app.task
def fail(n: int) -> None: raise ValueError(n)

@app.task
def grow(n: int) -> None:
    held = b"x" * (300 << 20)
    time.sleep(600)

@app.task
def bounded(n: int) -> Composition[int]: return echo.options(delay="1h").s(n).options(deadline="0.3s")
"""
LATE = 2.0
"""Seconds within which each case ends, which includes a short delay or limit."""


OLDER = pytest.param("older", marks=pytest.mark.slow("releases"))


def start_with_older_agent(request: pytest.FixtureRequest) -> Cluster:
    """Return a cluster whose workers announce nothing."""
    previous = shared_release(PREVIOUS)
    made = start_cluster(request, agents=0)
    command = [*previous.python, "-m", "agentd", "--cpus", "8", "--stop-workers", "--name", "old"]
    log = made.settings.paths.logs / "old.log"
    made.daemons["old"] = Daemon(command, previous.env(made.env), log)
    with made.control() as control:
        until(control.store.fleet.agents, "the agent beats")
    return made


@pytest.fixture(scope="module", params=["embedded", "servers", "pooled", OLDER])
def cluster(request: pytest.FixtureRequest) -> Cluster:
    if request.param == "pooled":
        url = urlsplit(request.getfixturevalue("postgres_module_url"))
        port = request.getfixturevalue("shared_postgres").start_pooler()
        state = url._replace(netloc=f"{url.netloc.rpartition(':')[0]}:{port}").geturl()
        made = start_cluster(request, state=state, slots=8)
    elif request.param == "older":
        made = start_with_older_agent(request)
    else:
        made = start_cluster(request, request.param, slots=8)

    (made.home / "code").mkdir()
    (made.home / "code" / "shop.py").write_text(APP)
    with chdir(made.home / "code"):
        made.flowctl("apply", "shop:app", "-y", "--wait")
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("shop", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def within_time(prepare: Callable[[], Callable[[], object]]) -> None:
    """Time the function that `prepare` returns; a busy machine may delay two of three attempts."""
    seconds = []
    for _ in range(3):
        act = prepare()
        began = time.monotonic()
        act()
        seconds.append(time.monotonic() - began)
        if seconds[-1] < LATE:
            return
    pytest.fail(f"it took {seconds} s")


def test_a_timer_fires(flow: Flow) -> None:
    within_time(lambda: lambda: flow.tasks.echo.options(delay=0.3).send(1).result(TIMEOUT))


@pytest.mark.parametrize(
    ("task", "cause"),
    [
        ("tasks.bounded", "deadline"),
        ("approvals.hasty", "nobody decided"),
        ("tasks.grow", "memory"),
    ],
)
def test_a_limit_ends_a_call(flow: Flow, task: str, cause: str) -> None:
    def call() -> None:
        with pytest.raises(CallFailed, match=cause):
            flow[task].send(1).result(TIMEOUT)

    within_time(lambda: call)


def test_a_decision_releases_a_call(flow: Flow) -> None:
    def prepare() -> Callable[[], object]:
        handle = flow.approvals.review.send(1)
        until(flow.approvals.review.approvals, "the call waits")
        return lambda: (handle.approve(), handle.result(TIMEOUT))

    within_time(prepare)


def test_a_cancellation_interrupts_a_call(flow: Flow, tmp_path: Path) -> None:
    mark = tmp_path / "running"

    def prepare() -> Callable[[], object]:
        handle = flow.tasks.hang.send(str(mark))
        until(mark.exists, "the call runs")
        return lambda: (handle.cancel(), until(lambda: not mark.exists(), "it is interrupted"))

    within_time(prepare)


def test_a_change_reaches_the_worker(cluster: Cluster, flow: Flow) -> None:
    def prepare() -> Callable[[], object]:
        cluster.flowctl("-n", "shop", "pause", "tasks", "--wait")
        handle = flow.tasks.echo.send(1)
        cluster.flowctl("-n", "shop", "resume", "tasks")
        return lambda: handle.result(TIMEOUT)

    within_time(prepare)


def test_a_failure_raises_its_alert_at_the_next_check(cluster: Cluster, flow: Flow) -> None:
    with pytest.raises(CallFailed):
        flow.tasks.fail.send(1).result(TIMEOUT)

    with cluster.control() as control:
        until(
            lambda: [each for each in control.store.alerts.list() if "fail.dead" in each.object],
            "the alert is raised",
            timeout=10,
        )
