"""Workers run a canary beside the previous version of an uploaded project."""

import json
import os
import signal
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from agentd.worker.call.status_file import read_status
from flowctl import CallFailed
from flowctl.base.daemons.workers import agent_folder
from flowctl.client import Flow
from flowctl.model.cluster.rollouts import Rollout
from flowctl.model.states import Desired
from flowctl.services.cluster import socket_pauses
from flowctl.services.control import Control
from flowctl.services.networks import applying, canaries, recipe_reading, rollout_ends
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster

RECIPE = """
network: shop
processors:
  first: {source: {project: ., module: work}, sockets: {start: start}}
  second: {source: {project: ., module: work}, sockets: {end: end}}
plugs:
  - {from: first.start, to: second.end}
"""
CODE = """
import os, time
{top}
def start(x):
    while not os.path.exists({needed!r}):
        time.sleep(0.01)
    return {name!r}

def end(first):
    with open({ledger!r}, "a") as ledger:
        ledger.write(first + " {name}\\n")
"""


@dataclass
class Shop:
    cluster: Cluster
    control: Control
    flow: Flow
    folder: Path

    def release(self, name: str, share: float, *, top: str = "", needed: str = "/") -> None:
        ledger = str(self.folder.with_name("ledger"))
        code = CODE.format(name=name, top=top, needed=needed, ledger=ledger)
        (self.folder / "work.py").write_text(code)
        (planned,) = applying.plan(
            self.control, recipe_reading.read(str(self.folder / "shop.yaml"))
        )
        planned = canaries.with_canary(self.control, planned, share)
        applying.carry_out(self.control, [planned], wait=not share, timeout=TIMEOUT)

    @property
    def rollout(self) -> Rollout:
        return self.control.store.rollouts.latest("shop")[0]

    def await_division(self) -> None:
        now = self.control.clock.now
        until(lambda: (since := self.rollout.serving_at) and since < now(), "the canary is loaded")

    def has_canary(self) -> bool:
        """Return whether any worker still starts calls of a canary."""
        files = agent_folder(self.cluster.settings.paths, "a1").glob("*.status")
        reports = [read_status(str(path)) for path in files]
        return any(report and report.canary for report in reports)

    def send(self, count: int) -> None:
        self.folder.with_name("ledger").write_text("")
        self.flow["first.start"].send_many(range(count))

    def ended(self, least: int) -> Counter[str]:
        """Return how many runs passed which versions, when so many have ended."""
        ledger = self.folder.with_name("ledger")
        until(lambda: ledger.read_text().count("\n") >= least, f"{least} runs end")
        return Counter(ledger.read_text().splitlines())


@pytest.fixture
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    (folder := tmp_path / "project").mkdir()
    (folder / "shop.yaml").write_text(RECIPE)
    cluster = start_cluster(request, home=tmp_path / "home")
    settings = cluster.settings
    with (
        cluster.control() as control,
        Flow("shop", state=settings.state, broker=settings.broker) as flow,
    ):
        yield Shop(cluster, control.for_user("cli"), flow, folder)


def test_runs_stay_on_their_side_until_the_rollout_ends(shop: Shop) -> None:
    control = shop.control
    shop.release("a", 0)
    (stable_may_run := shop.folder.with_name("stable may run")).touch()
    shop.release("b", 40, needed=str(stable_may_run))
    shop.await_division()
    os.kill(shop.cluster.workers(control)[0].pid, signal.SIGKILL)
    shop.send(40)
    assert set(shop.ended(40)) == {"a a", "b b"}
    rollout_ends.promote(control, shop.rollout, "")
    workers = control.store.fleet.workers
    until(lambda: [worker.generation for worker in workers()] == [2, 2], "it has all runs")

    # A canary that hangs in its first call keeps its runs, and holds back no others.
    needed = shop.folder.with_name("needed")
    shop.release("c", 25, needed=str(needed))
    shop.await_division()
    pids = {worker.pid for worker in shop.cluster.workers(control)}
    shop.send(100)
    assert set(shop.ended(45)) == {"b b"}
    # Each worker learns of a verdict by itself, so the runs wait until both have.
    stable_may_run.unlink()
    assert shop.has_canary()
    rollout_ends.withdraw(control, shop.rollout, "")
    until(lambda: not shop.has_canary(), "both workers follow the withdrawal")
    stable_may_run.touch()
    assert set(shop.ended(99)) == {"b b"}
    needed.touch()
    assert shop.ended(100).total() == 100
    assert {worker.pid for worker in shop.cluster.workers(control)} == pids

    shop.release("d", 50, top="raise RuntimeError('no licence')")
    until(lambda: "no licence" in shop.rollout.reason, "it is withdrawn")
    shop.send(20)
    assert shop.ended(20) == {"b b": 20}


APP = """
from flowctl import App, Composition, Failure

app = App("shop")

@app.task
def start(n: int) -> Composition[str] | str: return {result}

@app.task
def rescue(failure: Failure) -> str: return failure.type
"""
ADDED = """
@app.task
def added(n: int) -> str: return "added"
"""


def release_app(shop: Shop, result: str, share: float = 0, more: str = "") -> None:
    (shop.folder / "work.py").write_text(APP.format(result=result) + more)
    sockets = ["start", "rescue", "added"] if more else ["start", "rescue"]
    source = {"project": ".", "module": "work", "dependencies": "none"}
    tasks = {"source": source, "typed": True, "sockets": {name: name for name in sockets}}
    recipe = shop.folder / "shop.yaml"
    recipe.write_text(json.dumps({"network": "shop", "processors": {"tasks": tasks}}))
    (planned,) = applying.plan(shop.control, recipe_reading.read(str(recipe)))
    planned = canaries.with_canary(shop.control, planned, share)
    applying.carry_out(shop.control, [planned], wait=not share, timeout=TIMEOUT)


def test_only_the_canary_runs_a_task_that_it_adds(shop: Shop) -> None:
    def results(count: int) -> list[str]:
        handles = shop.flow["tasks.start"].send_many(range(count))
        return [handle.result(TIMEOUT) for handle in handles]

    release_app(shop, '"old"')
    release_app(shop, "added.s(n)", 50, ADDED)
    assert shop.flow["tasks.added"].send(1).result(TIMEOUT) == "added"
    shop.await_division()
    # A new worker starts the old code without the added task.
    os.kill(shop.cluster.workers(shop.control)[0].pid, signal.SIGKILL)
    assert set(results(30)) == {"old", "added"}

    socket = shop.control.store.flows.socket("tasks.added", "shop")
    socket_pauses.request(shop.control, socket, Desired.PAUSED)
    handles = shop.flow["tasks.start"].send_many(range(30))
    until(lambda: {handle.status for handle in handles} == {"finished", "waiting"}, "steps wait")
    stranded = next(handle for handle in handles if handle.status == "waiting")
    rollout_ends.withdraw(shop.control, shop.rollout, "")
    socket_pauses.request(shop.control, socket, Desired.RUNNING)
    assert stranded.result(TIMEOUT) == "added"
    until(lambda: set(results(20)) == {"old"}, "the old code has all new runs")

    release_app(shop, "added.s(n)", 50, ADDED)
    shop.await_division()
    sent = shop.flow["tasks.added"].send_many(range(300))
    rollout_ends.promote(shop.control, shop.rollout, "")
    assert {handle.result(TIMEOUT) for handle in sent} == {"added"}
    until(lambda: set(results(20)) == {"added"}, "the new code has all runs")


SETTINGS = """
import time
def work(n):
    time.sleep(0.3)
    return {name!r}
"""


def test_settings_apply_to_their_side_and_a_removed_task_stays_with_the_old_code(
    shop: Shop,
) -> None:
    def release(name: str, share: float, more: str, **keys: object) -> None:
        sockets = {"work": {}, **({"fax": {}} if more else {})}
        tasks = {"source": {"code": SETTINGS.format(name=name) + more}, "sockets": sockets, **keys}
        recipe = shop.folder / "shop.yaml"
        recipe.write_text(json.dumps({"network": "shop", "processors": {"tasks": tasks}}))
        (planned,) = applying.plan(shop.control, recipe_reading.read(str(recipe)))
        planned = canaries.with_canary(shop.control, planned, share)
        applying.carry_out(shop.control, [planned], wait=not share, timeout=TIMEOUT)

    def outcome() -> tuple[str, int]:
        handle = shop.flow["tasks.work"].send(1)
        with suppress(CallFailed):
            handle.result(TIMEOUT)
        (call,) = shop.control.store.traffic.calls.find([handle.id])
        return call.failure.type if call.failure else handle.result(), call.attempt

    release("old", 0, "def fax(n): return 'faxed'")
    release("new", 50, "", timeout="0.1s", retry={"max": 1, "backoff": "0.01s"})
    shop.await_division()
    faxes = shop.flow["tasks.fax"].send_many(range(20))
    assert {handle.result(TIMEOUT) for handle in faxes} == {"faxed"}

    seen: set[tuple[str, int]] = set()
    until(lambda: seen.add(outcome()) or len(seen) > 1, "both sides have run a call")
    assert seen == {("old", 1), ("timeout", 2)}
