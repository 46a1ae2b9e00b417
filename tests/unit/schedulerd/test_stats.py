from datetime import timedelta

from flowctl.broker.base import Depth
from flowctl.model.cluster.fleet import Resources
from flowctl.model.states import AgentStatus, Desired, ProcessorStatus
from schedulerd.flow_cache import FlowCache
from schedulerd.monitoring.rates import EVERY, Rates
from schedulerd.monitoring.stats import STALE, Sampler, fleet_values, queue_values
from schedulerd.snapshot import SnapshotReader
from tests import stores
from tests.fleets import agent, deployment, fleet, processor, worker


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
    assert sampler.run(clock.now()) == 1


def test_queue_rates_derive_from_completions_and_growth(control, clock, declare):
    declare(parse={}, store={})
    model = FlowCache(control).fresh()
    (entry,) = [socket for socket in model.sockets if socket.processor == "parse"]
    other = next(socket.queue for socket in model.sockets if socket.processor == "store")
    rates = Rates(control)

    def measure(ready: int) -> dict[tuple[str, str], float]:
        depths = {entry.queue: Depth(ready=ready), other: Depth()}
        return dict(rates.measure(clock.now(), model, depths))

    assert measure(30) == {}, "nothing moved yet"
    for number in range(120):
        at = clock.now() + timedelta(seconds=number / 4)
        finished = stores.finished_commit(
            f"{number:032x}",
            socket=entry.name,
            sent_at=at,
            received_at=at,
            started_at=at,
            finished_at=at,
        )
        control.store.traffic.recorder.commit([finished])
    clock.pass_(EVERY / 2)
    assert measure(90) == {}, "a minute is not over"
    clock.pass_(EVERY / 2)
    assert measure(90) == {(entry.queue, "in"): 3.0, (entry.queue, "out"): 2.0}
    clock.pass_(EVERY)
    assert measure(60) == {(entry.queue, "in"): 0.0, (entry.queue, "out"): 0.0}
    clock.pass_(EVERY)
    assert measure(60) == {(entry.queue, "in"): 0.0, (entry.queue, "out"): 0.0}
