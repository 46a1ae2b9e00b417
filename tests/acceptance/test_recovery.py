"""With ten executors, healthy work resumes within seconds when a cause has gone, or is one call."""

import os
import signal
import time
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.servers.proxy import Proxy
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import prepare_cluster, start_cluster

EXECUTORS = 10
_NUMBERS = count()
CODE = f"""{STEPS}
if os.path.exists(os.environ["JOURNAL"] + ".outage"):
    note("refused")
    raise ConnectionError("the database of the shop is restarting")

def version(n):
    return VERSION

def worker(n):
    return os.getppid()

def crash(n):
    os._exit(1)

def bad(n):
    note("bad")
    os.kill(os.getppid(), 9)  # as the kernel does for lack of memory
    time.sleep(60)
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=EXECUTORS)


@pytest.fixture
def net(cluster: Cluster) -> Iterator[Stage]:
    with stage(cluster, f"shop{next(_NUMBERS)}") as made:
        yield made


def release(net: Stage, version: str, extra: str = "") -> dict[str, Any]:
    code = f"{CODE}\nVERSION = {version!r}\n{extra}"
    sockets = "step", "gated", "version", "worker", "crash", "bad"
    return {"p": net.code_processor(code, *sockets, concurrency=EXECUTORS)}


def status(net: Stage) -> str:
    return net.cluster.invoke("-n", net.name, "status").stdout


def seconds_until_a_call_has_run(net: Stage) -> float:
    began = time.monotonic()
    assert net.values(net.send("p.step", [1])) == [1]
    return time.monotonic() - began


def test_failed_starts_end_with_their_cause(net: Stage) -> None:
    outage = Path(f"{net.journal}.outage")
    outage.touch()
    net.command("apply", str(net.write(release(net, "first"))), "-y")
    net.await_executions(EXECUTORS + 2)  # all together, and two further attempts
    until(lambda: "ConnectionError" in status(net), "the error is shown")

    outage.unlink()
    assert seconds_until_a_call_has_run(net) < 10

    net.until_executors("p", EXECUTORS)
    until(lambda: "no problems" in status(net), "the error has ended", timeout=10)


def test_a_call_that_kills_its_worker_fails_alone_and_is_named(net: Stage) -> None:
    net.apply(release(net, "first"))
    bystanders = net.send("p.gated", ["a", "b"])
    net.await_executions(2)

    (bad,) = net.send("p.bad", [0])
    until(lambda: "bad" in net.executions(), "the first crash")
    assert seconds_until_a_call_has_run(net) < 30

    failure = net.wait_for_end([bad])[bad].failure
    assert failure is not None
    assert failure.type == "poison"
    assert net.executions().count("bad") == 5
    assert seconds_until_a_call_has_run(net) < 30

    net.open_gate()
    assert net.values(bystanders) == ["a", "b"]
    assert f"call {bad} of {net.name}/p.bad killed the worker" in status(net)
    assert bad in net.command("why", "p")
    until(lambda: "crash loop" not in status(net), "the crash loop has ended", timeout=10)

    net.command("errors", "rm", bad, "-y")
    assert bad not in status(net)


def test_a_call_does_not_fail_because_its_workers_are_killed_from_outside(net: Stage) -> None:
    net.apply(release(net, "first"))
    long_call = net.send("p.gated", ["a"])

    for number in range(6):
        net.await_executions(min(number + 1, 4))  # after its first trial, the call waits
        (worker,) = net.values(net.send("p.worker", [0]))
        os.kill(worker, signal.SIGKILL)

    net.open_gate()
    assert net.values(long_call) == ["a"]


def test_old_executors_serve_while_a_release_cannot_be_imported(net: Stage) -> None:
    net.apply(release(net, "first"))
    old = set(net.until_executors("p", EXECUTORS))
    steady = net.send("p.gated", ["a"])

    broken = net.write(release(net, "second", "import only_on_the_laptop"))
    refused = net.cluster.invoke("apply", str(broken), "-y", "--wait")
    assert refused.returncode == 5
    assert "the previous version keeps running: ModuleNotFoundError" in refused.stderr
    assert f"concurrency {EXECUTORS} of {EXECUTORS}: " in status(net)
    assert old <= set(net.executors("p"))
    assert net.command("call", "p.version", "0").strip() == '"first"'

    # Each attempt ends an old executor, and all together end more than there were.
    crashed = net.wait_for_end(net.send("p.crash", range(4)))
    assert {(call.status, call.attempt) for call in crashed.values()} == {(CallStatus.FAILED, 3)}
    (served,) = net.wait_for_end(net.send("p.version", [0])).values()
    assert (net.value(served.id), served.version) == ("first", 1)

    net.open_gate()
    net.apply(release(net, "third"))
    assert set(net.values(net.send("p.version", range(2 * EXECUTORS)))) == {"third"}
    assert net.values(steady) == ["a"]
    assert "previous version" not in status(net)


def test_old_executors_serve_beside_a_canary_and_until_its_promotion_has_loaded(net: Stage) -> None:
    def start_canary(version: str, extra: str = "") -> None:
        net.command("apply", str(net.write(release(net, version, extra))), "-y", "--canary", "50%")

    def versions() -> set[str]:
        return set(net.values(net.send("p.version", range(40))))

    net.apply(release(net, "first"))
    start_canary("broken", "import only_on_the_laptop")
    assert versions() == {"first"}
    until(lambda: "ModuleNotFound" in net.command("rollout", "status"), "the withdrawal")

    start_canary("second")
    until(lambda: versions() == {"first", "second"}, "the canary serves")
    outage = Path(f"{net.journal}.outage")
    outage.touch()
    net.command("rollout", "promote")
    until(lambda: "keeps running: ConnectionError" in status(net), "the stable side fails")
    assert versions() == {"first", "second"}

    outage.unlink()
    until(lambda: versions() == {"second"}, "the promotion is complete", timeout=10)


def test_status_is_right_soon_after_an_outage_of_the_broker(
    request: pytest.FixtureRequest, postgres_migrated_url: str, rabbit_url: str
) -> None:
    port = urlsplit(rabbit_url).port or 0
    proxy = Proxy(port)
    request.addfinalizer(proxy.close)
    of_agent = {"FLOWCTL_BROKER": rabbit_url.replace(f":{port}", f":{proxy.port}")}

    class CutOff(Cluster):
        def env_of(self, module: str) -> dict[str, str]:
            return self.env | (of_agent if module == "agentd" else {})

    urls = {"state": postgres_migrated_url, "broker": rabbit_url}
    cluster = prepare_cluster(request, kind=CutOff, slots=EXECUTORS, **urls).start()
    with stage(cluster, "outage") as net:
        net.apply(release(net, "first"), ["p.gated -> p.step"])
        net.send("p.gated", ["a"])
        net.await_executions(1)

        proxy.cut(refuse=True)
        net.open_gate()
        until(lambda: "cannot work" in status(net), "the outage is shown")

        proxy.restore()
        until(lambda: "no problems" in status(net), "the outage has ended", timeout=10)
        net.wait_for_finished("p.step", 1)
