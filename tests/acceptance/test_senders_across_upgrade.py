"""The present client on a cluster of the previous release, through its upgrade."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pandas as pd
import pytest

from flowctl import Flow
from flowctl.errors import SchemaMismatch
from flowctl.features.hosts.services.worker_replacement import replace_workers
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Daemon, until
from tests.support.cluster_fixtures import BACKENDS, prepare_cluster
from tests.support.previous_release import PREVIOUS, RELEASE, PreviousRelease, shared_release

pytestmark = pytest.mark.slow("releases")

CODE = (
    STEPS
    + """
def size(value): return len(value)
def names(value): return sorted(value)
def cells(frame): return [repr(cell) for cell in frame["a"]]
"""
)


@pytest.fixture
def previous() -> PreviousRelease:
    return shared_release(PREVIOUS)


@pytest.fixture(params=BACKENDS)
def net(
    request: pytest.FixtureRequest, previous: PreviousRelease, tmp_path: Path
) -> Iterator[Stage]:
    """A network that daemons of the previous release serve, on its schema."""
    cluster = prepare_cluster(request, request.param, home=tmp_path / "home")
    previous.flowctl(cluster.env, "db", "migrate")
    for name, words in {"s1": ["schedulerd"], "a1": ["agentd", "--cpus", "4"]}.items():
        command = [*previous.python, "-m", *words, "--name", name]
        log = cluster.settings.paths.logs / f"{name}.log"
        cluster.daemons[name] = Daemon(command, previous.env(cluster.env), log)
    with stage(cluster, "senders") as made:
        processors = {
            "first": made.code_processor(CODE, "step", "gated"),
            "last": made.code_processor(CODE, "size", "names", "cells", python=sys.executable),
        }
        recipe = made.write(processors)
        previous.flowctl(cluster.env, "apply", str(recipe), "-y", "--wait")
        yield made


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
    frame = pd.DataFrame({"a": [pd.Timestamp("2030-01-31"), 1]})
    assert flow.last.cells(frame, timeout=60) == ["Timestamp('2030-01-31 00:00:00')", "1"]


def replace_agent(net: Stage) -> None:
    cluster, fleet = net.cluster, net.control.store.fleet
    cluster.daemons["a1"].stop()
    command = [sys.executable, "-m", "agentd", "--name", "a1", "--cpus", "4", "--stop-workers"]
    cluster.daemons["a1"] = Daemon(command, cluster.env, cluster.home / "new.log")
    until(lambda: fleet.agent("a1").version != PREVIOUS.version, "the new agent runs")


def test_a_client_sends_before_during_and_after_the_upgrade(net: Stage) -> None:
    with open_flow(net) as flow:
        sends_everything(flow)
        assert net.command("call", "last.size", '"abcd"') == "4\n"
        with pytest.raises(SchemaMismatch, match=f"schema version {PREVIOUS.schema}"):
            flow.apply(net.cluster.home / "senders.yaml")
        flow.first.step.send("never", key="c", delay=3600).cancel()
        assert flow.first.step.send("again", key="c").result(60) == "again"

        assert "applications need a client" in net.cluster.invoke("db", "migrate").stderr
        replace_agent(net)
        sends_everything(flow)

        # The running call ends before its worker is replaced.
        running = flow.first.gated.send("long")
        net.await_executions(3)
        lines: list[str] = []

        def report(line: str) -> None:
            lines.append(line)
            if "1 running call" in line:
                net.open_gate()

        assert replace_workers(net.control, "a1", report, pids={net.pid("first")}) == 1
        assert running.result(60) == "long", lines
        sends_everything(flow)

        assert replace_workers(net.control, "a1", report, pids={net.pid("last")}) == 1
        net.cluster.daemons["s1"].stop()
        net.cluster.start_daemon("s1", "schedulerd", "--name", "s1")
        net.command("rename", "processor", "first", "next")
        assert flow.next.step.send("keyed", key="k").result(60) == "keyed"
        assert net.executions() == ["keyed", "again", "long"]


SENDER = """
from flowctl import Flow
with Flow("senders") as flow:
    for key in iter(input, ""):
        print(
            flow.last.size.send("abc", key=key).result(60),
            flow.last.size.send("ab", delay=0.1).result(60),
            flow.canvas("last.names | last.size")({"a": 1}, timeout=60),
            flush=True,
        )
"""


def test_clients_of_earlier_releases_send_after_the_migration_or_are_refused(
    net: Stage, previous: PreviousRelease
) -> None:
    env = previous.env(net.cluster.env)
    oldest = [*shared_release(RELEASE["0.7.0"]).python, "-c", SENDER]

    def send(command: list[str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command, env=env, input="k\n\n", capture_output=True, text=True, check=False
        )

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(oldest, env=env, text=True, **pipes) as opened:
        print("before", file=opened.stdin, flush=True)
        assert opened.stdout.readline() == "3 2 1\n"
        net.cluster.flowctl("db", "migrate")
        replace_agent(net)
        net.command("restart", "last", "--wait")
        assert opened.communicate("after\n\n")[0] == "3 2 1\n"
    sent = send([*previous.python, "-c", SENDER])
    assert sent.stdout == "3 2 1\n", sent.stderr
    refused = send(oldest)
    assert (refused.returncode, refused.stdout) == (1, "")
    schemas = f"schema version {net.control.store.schema()[0]}, this version of flowctl needs 51"
    assert refused.stderr.endswith(f"SchemaMismatch: the database has {schemas}\n")
