"""The limits of single tasks, with real daemons."""

import asyncio
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest

from flowctl import CallFailed, Flow
from flowctl.errors import InvalidArguments, NotFound
from tests.support.cluster import Cluster
from tests.support.cluster_fixtures import start_cluster

LIMITS = """
import time
from flowctl import App, Context

app = App("limits", timeout="5m", retry=0)

@app.task(rate="1/h")
def rare(number: int) -> int:
    return number

@app.task
def add(key: int, context: int, delay: int = 0) -> int:
    return key + context + delay

@app.task(timeout=0.2)
def hang() -> None:
    time.sleep(600)

@app.task(context=True, retry={"max": 2, "backoff": 0.01})
def flaky(context: Context) -> int:
    assert context.attempt == 3
    return context.attempt
"""


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Cluster]:
    """A cluster, and a program with its settings in the folder of a project."""
    made = start_cluster(request, home=tmp_path, slots=4)
    try:
        for name, value in made.env.items():
            if name.startswith("FLOWCTL_"):
                monkeypatch.setenv(name, value)
        (tmp_path / "project" / "shop").mkdir(parents=True)
        monkeypatch.chdir(tmp_path / "project")
        monkeypatch.syspath_prepend(tmp_path / "project")
        yield made
    finally:
        for name in [name for name in sys.modules if name.partition(".")[0] == "shop"]:
            if app := getattr(sys.modules.pop(name), "app", None):
                app.close()


def test_limits_of_one_task_leave_the_others_alone(cluster: Cluster) -> None:
    Path("shop/limits.py").write_text(LIMITS)
    tasks = import_module("shop.limits")
    with pytest.raises(NotFound, match=r"is not applied; run `flowctl apply shop\.limits:app`"):
        tasks.add.send(1, 2)
    with Flow("limits") as flow:
        flow.apply(tasks.app, wait=True)
        first, *held = [tasks.rare.send(number) for number in range(20)]
        assert first.result(60) == 0
        assert tasks.add.options(key="k", timeout=60).call(key=1, context=2, delay=3) == 6
        assert asyncio.run(tasks.flaky.options(timeout=60).acall()) == 3
        assert {tasks.rare.handle(handle.id).status for handle in held} == {"queued"}
        assert "the rate limit of tasks.rare allows 1/h" in cluster.flowctl("why", "limits/tasks")
        with pytest.raises(InvalidArguments, match='missing argument "context"'):
            flow.tasks.add({"key": 1})
        with pytest.raises(CallFailed, match=r"0\.2|200 ?ms") as failed:
            tasks.hang.options(timeout=60).call()
        assert failed.value.kind == "timeout"
