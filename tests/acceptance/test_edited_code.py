"""Files behind a `path` source are edited while a processor serves: one version serves at a time."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.network_driver import Stage, stage
from tests.support.cluster import TIMEOUT, Cluster, until


@pytest.fixture
def net(cluster: Cluster, tmp_path: Path) -> Iterator[Stage]:
    with stage(cluster, "edited") as made:
        write(tmp_path, "'first'")
        source = {"path": str(tmp_path), "module": "job"}
        made.apply({"p": {"source": source, "sockets": {"f": "version"}, "cpus": 2}})
        assert versions(made) == {"first"}
        yield made


def write(folder: Path, text: str) -> None:
    (folder / "job.py").write_text(
        f"import os, time\ndef version(n):\n    time.sleep(0.05)\n    return [os.getpid(), {text}]\n"
    )


def versions(net: Stage) -> set[str]:
    """Return what both executors answer."""
    found: dict[int, str] = {}

    def look() -> bool:
        found.clear()
        found.update(net.values(net.send("p.f", range(6))))
        return len(found) == 2

    until(look, "both executors answer")
    return set(found.values())


def test_apply_deploys_edited_files(net: Stage, tmp_path: Path) -> None:
    recipe = str(net.cluster.home / "edited.yaml")
    assert "nothing to change" in net.command("plan", recipe)
    write(tmp_path, "'second'")
    assert versions(net) == {"first"}
    assert f"{tmp_path}/job.py changed since it was loaded" in net.command("why", "p")
    plan = net.command("plan", recipe)
    assert f"edited: {tmp_path}/job.py" in plan
    assert "new executors for p" in plan
    assert f"edited processor/p: {tmp_path}/job.py" in net.command("diff", recipe)
    net.command("apply", recipe, "-y", "--wait", "--timeout", f"{TIMEOUT:.0f}s")
    assert versions(net) == {"second"}
    assert "nothing to change" in net.command("plan", recipe)


def test_an_executor_that_starts_later_replaces_those_with_earlier_files(
    net: Stage, tmp_path: Path
) -> None:
    before = set(net.executors("p"))
    write(tmp_path, "'second'")
    os.kill(min(before), signal.SIGKILL)
    until(lambda: len(new := set(net.executors("p"))) == 2 and not new & before, "new executors")
    assert versions(net) == {"second"}
    assert "job.py changed: replacing all executors" in net.command("logs", "p")


def test_unloadable_files_replace_no_executors(net: Stage, tmp_path: Path) -> None:
    before = set(net.executors("p"))
    write(tmp_path, "'half a line")
    os.kill(min(before), signal.SIGKILL)
    until(lambda: "cannot start a new executor: SyntaxError" in net.command("why", "p"), "a reason")
    results = net.values(net.send("p.f", range(3)))
    assert {tuple(result) for result in results} == {(max(before), "first")}
    write(tmp_path, "'second'")
    recipe = str(net.cluster.home / "edited.yaml")
    net.command("apply", recipe, "-y", "--wait", "--timeout", f"{TIMEOUT:.0f}s")
    assert versions(net) == {"second"}


def test_corrected_code_is_served_by_the_same_worker(cluster: Cluster) -> None:
    with stage(cluster, "corrected") as net:

        def pids() -> set[int]:
            return {worker.pid for worker in net.control.store.fleet.workers(network=net.name)}

        broken = net.write(
            {"p": net.code_processor("import no_such_module\ndef f(n): return n", "f")}
        )
        net.command("apply", str(broken), "-y")
        until(lambda: "no_such_module" in net.command("why", "p"), "the import fails")
        before = pids()
        net.apply({"p": net.code_processor("def f(n): return 2 * n", "f", env={"A": "1"})})
        assert net.values(net.send("p.f", [4])) == [8]
        code = "import os\ndef f(n): return os.environ['A']"
        net.apply({"p": net.code_processor(code, "f", env={"A": "2"})})
        assert net.values(net.send("p.f", [4])) == ["2"]
        assert pids() == before
