"""A new admission rule, written once, holds however a call reaches its worker.

The rule is added to real workers and local runs by `sitecustomize`. Its failure names the way that the call took.
"""

import os
from collections.abc import Callable, Iterator

import pytest

from flowctl import Flow, pipeline
from flowctl.errors import FlowError
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Outgoing
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.queues.outbox import sweep
from tests.acceptance.idle import until_idle, until_spare
from tests.acceptance.network_driver import Stage
from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster
from tests.support.flows import message
from tests.support.stores import finished_commit

RULE = """
import os, sys

if {"agentd.worker", "agentd.worker.preloaded", "agentd.local"} & set(sys.orig_argv):
    from agentd.worker.intake.admission import START_RULES
    from flowctl.model.calls.messages import Failure

    def refuse_thirteen(call, admission):
        if call.input.body != b"13":
            return None
        if call.route.worker == "local":
            way = "local"
        elif call.outbox_entry:
            way = "eager"
        elif call.message.again:
            way = "outbox"
        else:
            way = "delivery"
        return Failure(type=f"refused-{way}", message=str(os.getpid()))

    START_RULES.insert(0, refuse_thirteen)
"""
CODE = "def more(number): return number + 1"


@pytest.fixture(scope="module")
def net(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Stage]:
    site = tmp_path_factory.mktemp("site")
    (site / "sitecustomize.py").write_text(RULE)
    path = os.pathsep.join(filter(None, [str(site), os.environ.get("PYTHONPATH")]))
    cluster = start_cluster(request, env={"PYTHONPATH": path})
    with cluster.control() as control:
        made = Stage(cluster, control, "paths")
        processor = made.code_processor(CODE, "more") | {"env": {}}
        made.apply({"busy": processor, "rare": processor | {"idle_after": "1s"}})
        yield made


@pytest.fixture
def flow(net: Stage) -> Iterator[Flow]:
    settings = net.control.settings
    with Flow(net.name, state=settings.state, broker=settings.broker) as opened:
        yield opened


def refusal(call: Call) -> tuple[str, int]:
    """Return the way of a call that the rule refused, and the process ID of its worker."""
    assert call.failure is not None
    return call.failure.type.removeprefix("refused-"), int(call.failure.message)


def repeat_until_refused(way: str, act: Callable[[], object]) -> None:
    """Repeat calls until one takes a way that workers use only when they are free; all must be refused."""

    def has_taken_the_way() -> bool:
        with pytest.raises(FlowError, match="refused-") as raised:
            act()
        return f"refused-{way}" in str(raised.value)

    until(has_taken_the_way, f"a call takes the way {way}")


def test_delivery(net: Stage) -> None:
    refused, allowed = net.send("busy.more", [13, 14])
    assert refusal(net.wait_for_end([refused])[refused])[0] == "delivery"
    assert net.values([allowed]) == [15]


def test_eager_step(flow: Flow) -> None:
    repeat_until_refused("eager", lambda: pipeline(*[flow.busy.more] * 5)(10))


def test_outbox(net: Stage) -> None:
    control, unsent = net.control, Outgoing(queue="paths.busy.more", message=message("left", b"13"))
    control.store.traffic.recorder.commit([finished_commit("crashed", unsent)])
    sweep(control, FlowCache(control), control.clock.now(), age=-1.0)
    assert refusal(net.wait_for_end([unsent.message.id])[unsent.message.id])[0] == "outbox"


def test_spare_worker(net: Stage) -> None:
    until_idle(net, "rare")
    worker, _ = until_spare(net.cluster)
    (call,) = net.wait_for_end(net.send("rare.more", [13])).values()
    assert refusal(call)[1] == worker.pid


def test_local_run(net: Stage) -> None:
    recipe = net.cluster.home / f"{net.name}.yaml"
    done = net.cluster.invoke("run", "--local", str(recipe), "-i", "busy.more=13")
    assert done.returncode == 1
    assert "refused-local" in done.stderr
