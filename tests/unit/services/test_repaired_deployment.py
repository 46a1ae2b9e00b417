"""A wait after a change that repairs a deployment ends when it serves."""

from msgspec import structs

from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.states import DeploymentStatus, WorkerStatus
from flowctl.services.cluster import health
from flowctl.services.control import Control
from tests.support import stores
from tests.support.inbox import TIMEOUT


def test_earlier_error_is_cleared_by_its_repair(control: Control) -> None:
    fleet = control.store.fleet
    spec = stores.shop(processors=(stores.processor("parse", "rows"),), plugs=())
    stores.apply(control.store, spec)
    stores.beat(control.store, "h1")
    claim = Create(
        network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=1
    )
    assert fleet.place([claim], term=None) == []
    fleet.report("parse.deploy1", "shop", DeploymentStatus.ERROR, "no module named x")
    since = health.before(control, "shop")
    changed = structs.replace(spec.processors[0], env={"A": "1"})
    stores.apply(control.store, structs.replace(spec, processors=(changed,)))
    fleet.report("parse.deploy1", "shop", DeploymentStatus.RUNNING, "")
    fleet.beat_worker(
        WorkerBeat(
            name="h1.shop.parse.worker.1", network="shop", processor="parse", deployment="parse.deploy1", agent="h1",
            pid=2, executors=1, busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="", status=WorkerStatus.RUNNING,
        )
    )  # fmt: skip
    assert health.await_network(control, "shop", since=since, timeout=TIMEOUT / 10)
