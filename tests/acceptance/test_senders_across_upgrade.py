"""An application with the client of the previous release, through the upgrade of its cluster."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from flowctl import Flow, __version__
from flowctl.errors import SchemaMismatch
from flowctl.features.hosts.services.worker_replacement import replace_workers
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.released.table import RELEASES
from tests.support.cluster import Daemon, until
from tests.support.cluster_fixtures import BACKENDS, prepare_cluster
from tests.support.previous_release import PREVIOUS, PreviousRelease, shared_release

pytestmark = pytest.mark.slow("releases")

CODE = (
    STEPS
    + """
def size(value): return len(value)
def names(value): return sorted(value)

def forward(value):
    import os, flowctl
    with flowctl.Flow("senders", state=os.environ["STATE"], broker=os.environ["BROKER"]) as flow:
        return flowctl.__version__, flow.last.size(value, timeout=60)
"""
)
APPLICATION = """
import sys
from flowctl import Flow

def send_everything():
    # The key is the same each time.
    assert flow.first.step.send("keyed", key="k").result(60) == "keyed"
    assert flow.last.size.send("ab", delay=0.1).result(60) == 2
    tagged = flow.last.size.options(tags={"order": 7}, priority="high").send("abc")
    assert flow.handle(tagged.id).result(60) == 3
    assert tagged.id in {call.id for call in flow.find_calls({"order": 7})}
    assert flow.last.size("x" * 2_000_000, timeout=60) == 2_000_000
    assert flow.canvas("last.names | last.size")({"a": 1}, timeout=60) == 1
    assert flow.first.forward("abcd", timeout=60) == [sys.argv[1], 4]
    flow.last.size.send("never", delay=3600).cancel()

with Flow("senders") as flow:
    for statement in sys.stdin:
        exec(statement)
        print("done", flush=True)
"""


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
    for name, words in {"s1": ["schedulerd"], "a1": ["agentd", "--slots", "4"]}.items():
        command = [*previous.python, "-m", *words, "--name", name]
        log = cluster.settings.paths.logs / f"{name}.log"
        cluster.daemons[name] = Daemon(command, previous.env(cluster.env), log)
    with stage(cluster, "senders") as made:
        # Its tasks keep the Python and the client of the previous release.
        servers = {"STATE": cluster.settings.state, "BROKER": cluster.settings.broker}
        project = {"python": previous.python[0], "env": servers}
        processors = {
            "first": made.code_processor(CODE, "step", "gated", "forward", **project),
            "last": made.code_processor(CODE, "size", "names"),
        }
        recipe = made.write(processors)
        previous.flowctl(cluster.env, "apply", str(recipe), "-y", "--wait")
        yield made


@pytest.fixture
def application(net: Stage, previous: PreviousRelease) -> Iterator[Callable[[str], None]]:
    """Executes a statement in a process of the previous release, which keeps its connections."""
    with subprocess.Popen(
        [*previous.python, "-c", APPLICATION, PREVIOUS.version],
        env=previous.env(net.cluster.env), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    ) as process:  # fmt: skip

        def execute(statement: str) -> None:
            print(statement, file=process.stdin, flush=True)
            assert process.stdout.readline() == "done\n"

        yield execute


def replace_agent(net: Stage) -> None:
    cluster, fleet = net.cluster, net.control.store.fleet
    cluster.daemons["a1"].stop()
    command = [sys.executable, "-m", "agentd", "--name", "a1", "--slots", "4", "--stop-workers"]
    cluster.daemons["a1"] = Daemon(command, cluster.env, cluster.home / "new.log")
    until(lambda: fleet.agent("a1").version == __version__, "the new agent runs")


def test_the_previous_client_sends_before_during_and_after_the_upgrade(
    net: Stage, application: Callable[[str], None]
) -> None:
    application("send_everything()")
    application("running = flow.first.gated.send('long')")
    net.await_executions(2)

    assert "applications need a client" in net.cluster.invoke("db", "migrate").stderr
    application("flow.last.size('a', timeout=60)")
    replace_agent(net)

    # The running call ends before its worker is replaced.
    def report(line: str) -> None:
        if "1 running call" in line:
            net.open_gate()

    assert replace_workers(net.control, "a1", report, pids={net.pid("first")}) == 1
    application("assert running.result(60) == 'long'")
    application("send_everything()")

    assert replace_workers(net.control, "a1", report, pids={net.pid("last")}) == 1
    net.cluster.daemons["s1"].stop()
    net.cluster.start_daemon("s1", "schedulerd", "--name", "s1")
    application("send_everything()")

    net.command("rename", "processor", "first", "next")
    application("assert flow.next.step.send('keyed', key='k').result(60) == 'keyed'")
    assert net.executions() == ["keyed", "long"]


def test_the_migration_admits_this_client_and_excludes_the_one_before_the_previous(
    net: Stage, previous: PreviousRelease
) -> None:
    settings = net.cluster.settings
    flow = Flow(net.name, state=settings.state, broker=settings.broker)
    excluded = shared_release(RELEASES[-2])

    def start_application(release: PreviousRelease) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*release.python, "-c", APPLICATION, PREVIOUS.version], env=release.env(net.cluster.env),
            input="send_everything()", capture_output=True, text=True, check=False,
        )  # fmt: skip

    with pytest.raises(SchemaMismatch, match=f"version {PREVIOUS.schema}.*the cluster first"):
        flow.open()
    for command in ("send", "call"):
        refused = net.cluster.invoke(command, f"{net.name}/first.step", '"refused"')
        assert refused.returncode == 5
        assert "upgrade the cluster first" in refused.stderr
    assert start_application(excluded).stdout == "done\n"

    net.cluster.flowctl("db", "migrate")
    with flow:
        assert flow.last.size("abcd", timeout=60) == 4
    assert start_application(previous).stdout == "done\n"
    refused = start_application(excluded)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "SchemaMismatch: the database has schema version" in refused.stderr
    assert net.executions() == ["keyed"]
