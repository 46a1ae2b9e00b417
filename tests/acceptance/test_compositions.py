"""Compositions of tasks on real daemons, whose environment has no flowctl, also while processes are killed."""

import contextlib
import importlib
import os
import signal
import sys
from collections import Counter
from decimal import Decimal

import pytest

from flowctl import CallFailed, parallel
from tests.apps.composing_app import SOURCE
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

FURTHER_TASKS = """
import time
from collections.abc import Iterator
from pathlib import Path

@app.task(stream=True)
def feed(mark: str) -> Iterator[int]:
    yield 1
    while not Path(mark).exists():
        time.sleep(0.05)

@app.task(context=True, processor="readers")
def read_mark(context: Context, value: int) -> int:
    Path(context.run_input(feed) + ".read").touch()
    return value

app.plug(feed, read_mark)

@app.task
def prices(items: list[str]) -> Composition[list[Decimal]]:
    return parallel(price.s(item) for item in items) if items else parallel(())
"""


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request):
    if request.param == "servers":
        request.getfixturevalue("rabbit_server")  # a separate virtual host
    return start_cluster(request, request.param, slots=8)


@pytest.fixture(scope="module")
def ledger(cluster, tmp_path_factory):
    file = tmp_path_factory.mktemp("ledger") / "ledger"
    file.touch()
    return file


@pytest.fixture(scope="module")
def shop(cluster, ledger, tmp_path_factory):
    project = tmp_path_factory.mktemp("project")
    (project / "composing_shop.py").write_text(SOURCE + FURTHER_TASKS)
    (project / "requirements.txt").touch()
    with pytest.MonkeyPatch.context() as patch:
        for name, value in cluster.env.items():
            if name.startswith("FLOWCTL_"):
                patch.setenv(name, value)
        patch.setenv("LEDGER", str(ledger))
        patch.setitem(cluster.env, "LEDGER", str(ledger))
        patch.chdir(project)
        patch.syspath_prepend(project)
        module = importlib.import_module("composing_shop")
        cluster.flowctl("apply", "composing_shop:app", "--wait")
        yield module
        module.app.close()
        del sys.modules["composing_shop"]


def test_programs_and_tasks_compose(shop):
    both = parallel(shop.price.map(["tea"]), shop.count_down.s(3))
    assert both.call(timeout=TIMEOUT) == ([Decimal("4.5")], 0)
    assert shop.lengths.options(timeout=TIMEOUT).call(2_000_000) == (2_000_000, 2_000_000)
    assert shop.prices.options(timeout=TIMEOUT).call(["cup"]) == [9]
    assert not shop.prices.options(timeout=TIMEOUT).call([])
    handles = shop.price.send_many(["tea", "cup"])
    assert [handle.result(TIMEOUT) for handle in handles] == [Decimal("4.5"), Decimal(9)]


def test_a_later_step_reads_the_approver_and_the_input_of_its_run(cluster, shop):
    handle = shop.decide.send(shop.Order(1, ["tea"]))
    until(lambda: cluster.json("ls", "approvals")["items"], "the approval waits")
    cluster.flowctl("approve", handle.id, "-m", "fine")
    assert handle.run_result(shop.confirm, TIMEOUT) == "fine: 1 of ['tea'], by True"


def test_the_input_of_a_stream_can_be_read_while_it_runs(cluster, shop, tmp_path):
    handle = shop.feed.send(str(end := tmp_path / "end"))
    until(end.with_suffix(".read").exists, "a later call reads the input")
    assert "is running" in cluster.invoke("replay", handle.id).stderr
    end.touch()
    assert handle.run_result(shop.read_mark, TIMEOUT) == 1


def test_each_order_is_charged_once_although_all_processes_are_killed(cluster, shop, ledger):
    numbers = range(100, 160)
    handle = shop.split.send([shop.Order(number, ["tea", "cup"]) for number in numbers])
    until(lambda: "charge 1" in ledger.read_text(), "the first order is charged")
    with cluster.control() as control:
        for worker in cluster.workers(control):
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker.pid, signal.SIGKILL)
    for daemon in cluster.daemons.values():
        daemon.kill()
    assert handle.run_result(shop.summary, 3 * TIMEOUT) == [f"{n}: 13.5" for n in numbers]
    finished = Counter(call.socket for call in handle.trace() if call.status == "finished")
    assert (finished["bank.charge"], finished["tasks.price"]) == (60, 120)


def test_a_retry_continues_the_composition_and_its_gather(cluster, shop, ledger):
    handle = shop.split.send([shop.Order(2, ["pot", "tea"])])
    with pytest.raises(CallFailed, match="pot"):
        handle.run_result(shop.summary, TIMEOUT)
    ledger.with_suffix(".repaired").touch()
    cluster.flowctl("errors", "retry", "--all")
    assert handle.run_result(shop.summary, TIMEOUT) == ["2: 5.5"]
    assert ledger.read_text().splitlines().count("checkout 2") == 1
    assert cluster.json("errors")["items"] == []


def test_commands_show_one_failure_and_retry_it_with_a_short_input(cluster, shop, ledger):
    ledger.with_suffix(".repaired").unlink(missing_ok=True)
    order = '{"id": 1, "items": ["pot"]}'
    call = cluster.flowctl("send", "tasks.checkout", order).strip()
    assert "KeyError" in cluster.invoke("result", call, "--timeout", "60s").stderr
    assert "1 call failed" in cluster.invoke("wait", "run", call).stderr
    (step,) = cluster.flowctl("errors", "-o", "name").split()
    assert cluster.flowctl("errors", "--socket", "tasks.price", "-o", "name").split() == [step]
    assert "nothing was sent" in cluster.invoke("errors", "retry", step, "--input", "3").stderr
    cluster.flowctl("errors", "retry", step, "--input", '"tea"')
    assert cluster.flowctl("result", call, "--timeout", "60s").strip() == '"1: 4.5"'
    assert "does not wait" in cluster.invoke("scale", "tasks=2", "--timeout", "9s").stderr
