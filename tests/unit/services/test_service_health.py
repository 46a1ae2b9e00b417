"""What a status says agrees with what a wait found, whether or not the scheduler has looked since."""

import pytest
from msgspec import structs

from flowctl.broker.base import QueueSpec
from flowctl.errors import TimedOut
from flowctl.features.monitoring.services import status, why
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.limits import Scale
from flowctl.model.states import DeploymentStatus, ProcessorStatus, WorkerStatus
from flowctl.planning.health import Health
from flowctl.services.cluster import health
from flowctl.services.control import Control
from tests.support import stores
from tests.support.inbox import TIMEOUT


def test_status_after_a_wait_matches_the_wait_result(control: Control) -> None:
    store = control.store
    stores.apply(store, stores.shop())
    stores.beat(store, "h1")
    names = sorted(processor.name for processor in store.flows.processors("shop"))
    for name in names:
        slots = store.flows.processor(name, "shop").spec.concurrency
        step = Create(
            network="shop",
            processor=name,
            agent="h1",
            deployment=f"{name}.deploy1",
            concurrency=slots,
        )
        assert store.fleet.place([step], term=None) == []
        assert status.read(control).problems
        beat_worker(control, name, slots)
    outcome = health.await_network(control, "shop", timeout=TIMEOUT)
    assert outcome == "parse, store: running"
    on_record = store.flows.processors("shop")
    assert {processor.running_concurrency for processor in on_record} == {0}, (
        "the scheduler has not looked"
    )
    found = status.read(control)
    assert [processor.running_concurrency for processor in found.processors] == [
        processor.spec.concurrency for processor in found.processors
    ]
    assert [problem for problem in found.problems if "concurrency" in problem] == []


def test_a_processor_without_running_executors_is_starting(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    found = control.store.flows.processor("parse", "shop")
    slots = found.spec.concurrency
    gone = structs.replace(found, status=ProcessorStatus.RUNNING, deployed_concurrency=slots)
    assert gone.running_concurrency == 0
    assert health.check_desired(gone).sentence == f"parse is starting, concurrency 0 of {slots}"
    on_demand = structs.replace(found.spec, scale=Scale(min=0, max=2))
    assert (
        health.check_desired(structs.replace(gone, spec=on_demand)).sentence == "parse is starting"
    )
    back = structs.replace(gone, running_concurrency=slots)
    assert (
        health.check_desired(back).sentence == f"parse is running, concurrency {slots} of {slots}"
    )


def test_a_wait_names_the_hosts_that_build(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    stores.beat(control.store, "h1")
    step = Create(network="shop", processor="parse", agent="h1", deployment="d", concurrency=1)
    control.store.fleet.place([step], term=None)
    names, building = [("shop", "parse")], "; building its environment on h1"
    control.store.fleet.report("d", "shop", DeploymentStatus.BUILDING, "")
    assert building in health.check_processors(control, names).sentence
    control.store.fleet.report("d", "shop", DeploymentStatus.STARTING, "")
    assert building not in health.check_processors(control, names).sentence


def beat_worker(control: Control, processor: str, slots: int) -> None:
    deployment = f"{processor}.deploy1"
    control.store.fleet.report(deployment, "shop", DeploymentStatus.RUNNING, "")
    control.store.fleet.beat_worker(
        WorkerBeat(
            name=f"h1.shop.{deployment}.worker.1", network="shop", processor=processor,
            deployment=deployment, agent="h1", pid=1, executors=slots, status=WorkerStatus.RUNNING, busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="",
        )
    )  # fmt: skip


def test_messages_without_a_consumer_are_a_problem(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    control.broker.declare([QueueSpec(name="shop.parse.rows-store.save")])
    control.broker.publish([stores.outgoing("1", "shop.parse.rows-store.save")])
    assert status.read(control).ready == 1
    stores.apply(control.store, stores.shop(plugs=()))
    found = status.read(control)
    assert found.ready == 1
    assert found.problems[-1].startswith(
        "1 message in shop.parse.rows-store.save, which has no consumer"
    )


def test_wait_reports_missing_slots(control: Control) -> None:
    store = control.store
    stores.apply(store, stores.shop())
    stores.beat(store, "h1")
    lead(control)
    step = Create(
        network="shop", processor="store", agent="h1", deployment="store.deploy1", concurrency=1
    )
    assert store.fleet.place([step], term=None) == []
    beat_worker(control, "store", 1)
    seen = Health(status=ProcessorStatus.RUNNING, error="wants 1 more cpu", deployed=1, running=1)
    store.flows.record_health({("shop", "store"): seen})
    with pytest.raises(
        TimedOut, match=r"store is running, concurrency 1 of 2: wants 1 more cpu$"
    ) as caught:
        health.await_processors(control, [("shop", "store")], timeout=0.01)
    assert caught.value.remedy == "flowctl why store"
    assert health.unserved_reason(control, "shop", "store") == ""


def test_wait_reports_when_no_daemon_can_fulfil_it(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    with pytest.raises(TimedOut, match="; no active scheduler") as caught:
        health.await_network(control, "shop", timeout=0.01)
    assert caught.value.remedy == "flowctl up, or start schedulerd"
    assert "no active scheduler" in health.unserved_reason(control, "shop", "parse")
    lead(control)
    with pytest.raises(TimedOut, match="; no running agent"):
        health.await_network(control, "shop", timeout=0.01)


def test_missing_network_is_a_problem(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    assert status.read(control, "shpo").problems[0].startswith('network "shpo" not found')


def lead(control: Control) -> None:
    assert control.store.scheduling.acquire("s1", 600.0)


@pytest.mark.slow
def test_a_failed_build_is_a_problem_while_the_previous_version_serves(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    stores.beat(control.store, "h1")
    slots = control.store.flows.processor("parse", "shop").spec.concurrency
    step = Create(
        network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=slots
    )
    control.store.fleet.place([step], term=None)
    beat_worker(control, "parse", slots)
    reason = f"{health.KEEPS_RUNNING}\nbuild: no network"
    control.store.fleet.report("parse.deploy1", "shop", DeploymentStatus.ERROR, reason)
    (problem,) = [text for text in status.read(control).problems if "parse" in text]
    assert f"is in error, concurrency {slots} of {slots}" in problem
    _, causes = why.why(control, "shop/parse")
    assert len([cause for cause in causes if "no network" in cause.text + cause.details]) == 1
