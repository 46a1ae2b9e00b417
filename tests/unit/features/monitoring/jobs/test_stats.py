import pytest
from msgspec import structs

from flowctl.broker.base import Depth
from flowctl.features.monitoring.jobs.stats import STALE, Sampler, fleet_values, queue_values
from flowctl.features.monitoring.services import metrics
from flowctl.model.cluster.fleet import Resources
from flowctl.model.states import AgentStatus, CallStatus, Desired, ProcessorStatus
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from tests.support import stores
from tests.support.fleets import agent, deployment, fleet, processor, worker


def test_queue_depths_are_sampled():
    values = queue_values({"shop.parse.rows": Depth(ready=3, unacked=1)})
    assert values == {
        ("queue", "shop.parse.rows", "ready"): 3,
        ("queue", "shop.parse.rows", "unacked"): 1,
    }


def test_fleet_metrics_are_sampled():
    resources = Resources(cpu_percent=41.6, load=0.123, memory_total=100, memory_available=25)
    values = fleet_values(
        fleet(
            [
                processor(concurrency=2, status=ProcessorStatus.RUNNING),
                processor("b", concurrency=0),
            ],
            [agent("h1", resources=resources), agent("h2", status=AgentStatus.LOST)],
            [deployment("parse.deploy1", concurrency=2)],
            [worker("parse.deploy1", busy=1, memory=12_345_678, cpu_percent=3.4)],
        )
    )
    assert values["agent", "h1", "cpu"] == 42
    assert values["agent", "h1", "load"] == 0.1
    assert values["agent", "h1", "memory"] == 75
    assert values["agent", "h2", "memory"] == 0
    assert values["worker", "h1.shop.parse.deploy1.worker.1", "memory"] == 12_000_000
    assert values["worker", "h1.shop.parse.deploy1.worker.1", "busy"] == 1
    assert values["processor", "shop/parse", "wanted"] == 2
    assert values["processor", "shop/parse", "busy"] == values["network", "shop", "busy"] == 1
    assert values["cluster", "all", "cpus_total"] == 4
    assert values["cluster", "all", "processors_running"] == 1
    assert values["cluster", "all", "processors_ready"] == 1


def test_only_changed_samples_are_stored(control, clock, declare, beat):
    declare(parse={})
    beat()
    sampler = Sampler(control, SnapshotReader(control, FlowCache(control), good_for=0))
    first = sampler.run(clock.now())
    assert first > 5
    assert sampler.run(clock.now()) == 0
    clock.pass_(STALE)
    assert sampler.run(clock.now()) == first
    control.store.fleet.request_agent("h1", Desired.PAUSED)
    assert sampler.run(clock.now()) == 2, "agents that run, and their cpus"
    declare(parse={"concurrency": 3})
    assert sampler.run(clock.now()) == 2, "that of the processor, and that of its network"


def commit(control, clock, number, duration, **fields):
    at = clock.now()
    times = dict.fromkeys(("received_at", "started_at", "finished_at"), at)
    batch = [
        stores.finished_commit(
            f"{at} {duration} {n}", duration=duration, size=10, **times, **fields
        )
        for n in range(number)
    ]
    for finished in batch:
        finished.input_size = 100
    control.store.traffic.recorder.commit(batch)


def sampler_of(control, clock):
    """Return a sampler after its first run."""
    sampler = Sampler(control, SnapshotReader(control, FlowCache(control), good_for=0))
    sampler.run(clock.now())
    return sampler


def values_of(control, kind, name, **span):
    found = metrics.charts(control, kind, name, **span).values()
    return {series.name: series.values for chart in found for series in chart.series}


def test_calls_become_charts_of_rates_bytes_and_percentiles(control, clock):
    stores.apply(control.store, stores.shop())
    control.broker.declare(FlowCache(control).fresh().queues)
    commit(control, clock, 600, 9.0)
    clock.pass_(1)
    sampler = sampler_of(control, clock)  # these calls belong to the time without a leader
    commit(control, clock, 90, 0.1)
    control.broker.publish([stores.outgoing(f"m{n}", "shop.parse.rows") for n in range(10)])
    clock.pass_(5)
    sampler.run(clock.now())
    commit(control, clock, 10, 2.0, status=CallStatus.FAILED)
    for _ in range(2):
        clock.pass_(5)
        written = sampler.run(clock.now())
    assert written == 0, "an idle system writes nothing"
    clock.pass_(5)
    found = values_of(control, "processor", "shop/parse")
    assert found["out"] == (18, 2, 0, 0)
    assert found["in"] == (20, 2, 0, 0)
    assert found["failed"] == (0, 2, 0, 0)
    assert found["waiting"] == (10, 10, 10, 10)
    assert (found["inputs"], found["results"]) == ((1800, 200, 0, 0), (180, 20, 0, 0))
    assert found["p50"] == (pytest.approx(0.1, rel=0.02), pytest.approx(2, rel=0.02), None, None)
    for kind, name in (("socket", "shop/parse.rows"), ("network", "shop"), ("cluster", "")):
        # The mean of both medians would be 1.05 s.
        whole = values_of(control, kind, name, points=1)
        assert (whole["p50"], whole["p95"]) == (
            pytest.approx((0.1,), rel=0.02),
            pytest.approx((2,), rel=0.02),
        )
        assert (whole["failed"], whole["waiting"]) == ((0.5,), (10,))


def test_a_new_leader_does_not_chart_calls_of_the_time_without_a_leader(control, clock):
    stores.apply(control.store, stores.shop())
    sampler_of(control, clock)  # the previous leader
    commit(control, clock, 50, 0.1)
    clock.pass_(60)
    sampler = sampler_of(control, clock)
    commit(control, clock, 10, 0.1)
    clock.pass_(5)
    sampler.run(clock.now())
    assert values_of(control, "processor", "shop/parse")["out"][-1] == 2


def test_values_that_wait_in_a_join_have_left_their_queue(control, clock):
    shop = stores.shop()
    plugs = tuple(structs.replace(plug, argument="left") for plug in shop.plugs)
    stores.apply(control.store, structs.replace(shop, plugs=plugs))
    (plug,) = control.store.flows.plugs("shop")
    sampler = sampler_of(control, clock)
    unstarted = {"received_at": clock.now(), "started_at": None, "finished_at": None}
    control.store.traffic.recorder.begin(
        [
            stores.call(f"c{n}", socket="store.save", plug=plug.name, status=CallStatus.WAITING, **unstarted)
            for n in range(5)
        ]
    )  # fmt: skip
    clock.pass_(5)
    sampler.run(clock.now())
    assert values_of(control, "plug", f"shop/{plug.name}")["out"] == (1,)
