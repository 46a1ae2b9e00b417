"""The present client on a cluster of the previous release, through its upgrade."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pandas as pd
import pytest

from flowctl import Flow
from flowctl.errors import InvalidInput, Refused, SchemaMismatch
from flowctl.portable.formats.unset_marks import UNSET
from flowctl.services.hosts.worker_replacement import replace_workers
from tests.cluster import Cluster, Daemon, until
from tests.network_driver import STEPS, Stage, stage
from tests.previous_release import PreviousRelease

pytestmark = pytest.mark.slow("releases")

CODE = (
    STEPS
    + """
def size(value): return len(value)
def names(value): return sorted(value)
def first_names(values): return sorted(values[0])
def cells(frame): return [repr(cell) for cell in frame["a"]]
def marked(_): return {"name": "Ann", "$flowctl_unset": ["name"]}
"""
)
MARKED = {"name": "Ann", UNSET: ["name"]}


@pytest.fixture(params=["embedded", "servers"])
def net(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Stage]:
    """A network that daemons of the previous release serve, on its schema."""
    urls = {}
    if request.param == "servers":
        urls["state"] = request.getfixturevalue("postgres_empty_url")
        urls["broker"] = request.getfixturevalue("rabbit_url")
    previous = PreviousRelease(tmp_path / "previous")
    cluster = Cluster(tmp_path / "home", **urls)
    previous.flowctl(cluster.env, "db", "migrate")
    try:
        for name, words in {"s1": ["schedulerd"], "a1": ["agentd", "--cpus", "4"]}.items():
            command = [*previous.python, "-m", *words, "--name", name]
            log = cluster.settings.paths.logs / f"{name}.log"
            cluster.daemons[name] = Daemon(command, previous.env(cluster.env), log)
        with stage(cluster, "senders") as made:
            processors = {
                "first": made.code_processor(CODE, "step", "gated", "marked"),
                "last": made.code_processor(
                    CODE, "size", "names", "first_names", "cells", python=sys.executable
                ),
            }
            recipe = made.write(processors, ["first.marked -> last.names"])
            previous.flowctl(cluster.env, "apply", str(recipe), "-y", "--wait")
            yield made
    finally:
        cluster.stop()


def open_flow(net: Stage) -> Flow:
    settings = net.cluster.settings
    return Flow(net.name, state=settings.state, broker=settings.broker)


def sends_everything(flow: Flow) -> None:
    """Send in each way; the key and the delayed value are the same each time."""
    assert flow.first.step.send("keyed", key="k").result(60) == "keyed"
    assert flow.last.size.send("ab", delay=0.1).result(60) == 2
    tagged = flow.last.size.options(tags={"order": 7}, priority="high").send("abc")
    assert flow.handle(tagged.id).result(60) == 3
    assert tagged.id in {call.id for call in flow.find_calls({"order": 7})}
    assert flow.last.size("x" * 2_000_000, timeout=60) == 2_000_000
    assert flow.canvas("last.names | last.size")({"a": 1}, timeout=60) == 1
    assert flow.last.names(MARKED, timeout=60) == ["name"]
    assert flow.last.first_names([MARKED, "x" * 2_000_000], timeout=60) == ["name"]


def replace_agent(net: Stage) -> None:
    cluster, fleet = net.cluster, net.control.store.fleet
    cluster.daemons["a1"].stop()
    command = [sys.executable, "-m", "agentd", "--name", "a1", "--cpus", "4", "--stop-workers"]
    cluster.daemons["a1"] = Daemon(command, cluster.env, cluster.home / "new.log")
    until(lambda: fleet.agent("a1").version != "0.5.0", "the new agent runs")


def test_a_client_sends_before_during_and_after_the_upgrade(net: Stage) -> None:
    with open_flow(net) as flow:
        sends_everything(flow)
        assert net.command("call", "last.size", '"abcd"') == "4\n"
        with pytest.raises(SchemaMismatch, match="schema version 39"):
            flow.apply(net.cluster.home / "senders.yaml")
        cancelled = flow.first.step.send("never", key="c", delay=3600)
        cancelled.cancel()
        with pytest.raises(Refused, match="was cancelled"):
            flow.first.step.send("never", key="c")

        assert "applications first" in net.cluster.invoke("db", "migrate").stderr
        replace_agent(net)
        sends_everything(flow)
        frame = pd.DataFrame({"a": [pd.Timestamp("2030-01-31"), 1]})
        assert flow.last.cells(frame, timeout=60) == ["Timestamp('2030-01-31 00:00:00')", "1"]
        with pytest.raises(InvalidInput, match="cannot read a pandas"):
            flow.last.size.send(frame.index)
        refused = net.cluster.invoke("rename", "processor", "senders/first", "next")
        assert "workers of 0.5.0 remain" in refused.stderr
        gather = ["first.step", "last.size", "--gather", "first.step", "--on-failure", "wait"]
        refused = net.cluster.invoke("-n", "senders", "add", "plug", *gather)
        assert "ignore on_failure" in refused.stderr

        # The running call ends, and a new worker writes nothing that the old one misreads.
        running = flow.first.gated.send("long")
        net.await_executions(2)
        lines: list[str] = []

        def report(line: str) -> None:
            lines.append(line)
            if "1 running call" in line:
                net.open_gate()

        assert replace_workers(net.control, "a1", report, pids={net.pid("first")}) == 1
        assert running.result(60) == "long", lines
        done = len(net.calls("last.names"))
        flow.first.marked.send(None)
        assert net.value(net.wait_for_finished("last.names", done + 1)[-1].id) == ["name"]

        assert replace_workers(net.control, "a1", report, pids={net.pid("last")}) == 1
        refused = net.cluster.invoke("rename", "processor", "senders/first", "next")
        assert "of 0.5.0 remain" in refused.stderr, "its scheduler still leads"
        net.cluster.daemons["s1"].stop()
        net.cluster.start_daemon("s1", "schedulerd", "--name", "s1")
        until(lambda: UNSET in net.value(_marked_call(flow)), "new forms are written")
        net.command("rename", "processor", "first", "next")
        assert flow.next.step.send("keyed", key="k").result(60) == "keyed"
        assert net.executions() == ["keyed", "long"]


def _marked_call(flow: Flow) -> str:
    handle = flow.first.marked.send(None)
    handle.result(60)
    return handle.id
