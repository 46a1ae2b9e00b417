"""What release 0.5.0 has stored: a stream without a checksum, and a concurrency limit on a canvas."""

from pathlib import Path

import pytest

from flowctl.model.ids import CallId
from tests.acceptance.network_driver import STEPS, Stage
from tests.support.cluster import Daemon, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.previous_release import RELEASE, shared_release

pytestmark = pytest.mark.slow("releases")

CODE = f"""{STEPS}
def half(_):
    yield 1
    yield 2
    open(os.environ["JOURNAL"] + ".open").close()
    yield 3
"""


def test_its_stream_continues_and_its_canvas_runs(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    old = shared_release(RELEASE["0.5.0"])
    cluster = prepare_cluster(request, home=tmp_path / "home")
    old.flowctl(cluster.env, "db", "migrate")
    daemons = {"s": ["schedulerd"], "a": ["agentd", "--name", "old", "--stop-workers"]}
    for name, words in daemons.items():
        log = cluster.settings.paths.logs / f"{name}.log"
        cluster.daemons[name] = Daemon([*old.python, "-m", *words], old.env(cluster.env), log)
    net = Stage(cluster, None, "old")  # type: ignore[arg-type]  # this release cannot open the state yet
    code = net.code_processor(CODE, "step")
    code["sockets"]["half"] = {"stream": True}
    start = {"limit": {"concurrency": 1}}
    canvas = {"type": "pipeline", "steps": ["p.step", "p.step"], "sockets": {"start": start}}
    recipe = net.write({"p": code, "c": canvas}, ["p.half -> p.step"])
    old.flowctl(cluster.env, "apply", str(recipe), "-y", "--wait")
    stream = CallId(old.flowctl(cluster.env, "send", "old/p.half", "0").strip())
    until(lambda: "FileNotFound" in old.flowctl(cluster.env, "errors"), "the stream fails")
    net.await_executions(2)
    while cluster.daemons:
        cluster.daemons.popitem()[1].stop()

    cluster.flowctl("db", "migrate")
    with cluster.start().control() as net.control:
        net.open_gate()
        net.command("errors", "retry", stream)
        net.await_executions(3)
        assert net.command("result", stream, "--wait").split() == ["1", "2", "3"]
        assert net.command("call", "c.start", "7").strip() == "7"
        assert net.executions() == ["1", "2", "3", "7", "7"]
        assert "limit: {concurrency: 1}" in net.command("export")
        cluster.flowctl("backup", str(tmp_path / "backup"))
        net.command("rename", "processor", "p", "q", "--force")
        net.command("undo")
        assert "no effect on a canvas" in cluster.invoke("plan", str(recipe)).stderr
