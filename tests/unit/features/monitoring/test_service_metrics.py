"""Time series from recorded values."""

from datetime import timedelta
from typing import Any

from flowctl.features.monitoring.rules import task_usage
from flowctl.features.monitoring.services import metrics, queue_rates
from flowctl.features.monitoring.services.metrics import Steps, TimedValue, resample
from flowctl.model.cluster.charts import Series, Values
from flowctl.model.cluster.journal import Difference, Entry
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.load.nodes import no_source
from flowctl.services.control import Control
from flowctl.services.networks import renaming
from tests.support import stores


def test_spans_before_the_first_value_are_unknown() -> None:
    assert resample([], Steps(0, 10, 3)) == (None, None, None)
    assert resample([TimedValue(6, 2.0)], Steps(0, 10, 2)) == (None, 2.0)


def values_of(control: Control, address: str, **span: Any) -> dict[str, Values]:
    found = metrics.charts(control, "processor", address, **span).values()
    return {series.name: series.values for chart in found for series in chart.series}


def test_a_chart_spans_its_samples_up_to_its_range(control: Control) -> None:
    now = control.clock.now()
    assert metrics.charts(control, "agent", "h1") == {}
    control.store.scheduling.sample(
        [
            Sample(at=now - timedelta(seconds=ago), kind="agent", object="h1", metric="cpu", value=ago)
            for ago in range(0, 121, 5)
        ]
    )  # fmt: skip
    whole, part = (metrics.charts(control, "agent", "h1", minutes=n)["usage"] for n in (60, 1))
    assert (whole.begin, whole.end) == (now - timedelta(minutes=2), now)
    assert whole.series == (Series("CPU", tuple(range(115, -1, -5))),)
    assert (part.begin, len(part.series[0].values)) == (now - timedelta(minutes=1), 12)


def test_a_cache_gives_the_same_charts_and_reads_only_new_samples(control: Control) -> None:
    now, cache = control.clock.now(), metrics.SampleCache()

    def record(*seconds_ago: int) -> None:
        control.store.scheduling.sample(
            [
                Sample(at=now - timedelta(seconds=ago), kind="agent", object="h1", metric="cpu", value=ago)
                for ago in seconds_ago
            ]
        )  # fmt: skip

    record(*range(15, 121, 10))
    metrics.charts(control, "agent", "h1", cache=cache)
    record(20, 5, 0)
    usage = metrics.charts(control, "agent", "h1")["usage"]
    assert metrics.charts(control, "agent", "h1", only=["usage"], cache=cache) == {"usage": usage}
    record(100)
    assert metrics.charts(control, "agent", "h1", cache=cache)["usage"] == usage
    assert metrics.charts(control, "agent", "h1")["usage"] != usage


def test_the_messages_that_wait_for_a_processor_are_those_of_all_its_queues(
    control: Control,
) -> None:
    stores.apply(control.store, stores.shop())
    (plug,) = control.store.flows.plugs("shop")
    (socket,) = control.store.flows.sockets("shop", "store")
    now = control.clock.now()
    recorded = (
        (3, plug.queue, 4.0), (3, f"{socket.queue}.dead", 50.0), (1.5, socket.queue, 1.0), (0.5, plug.queue, 0.0),
    )  # fmt: skip
    control.store.scheduling.sample(
        [
            Sample(at=now - timedelta(minutes=ago), kind="queue", object=queue, metric="ready", value=value)
            for ago, queue, value in recorded
        ]
    )  # fmt: skip
    found = values_of(control, "shop/store", points=3)
    assert found["waiting"] == (4.0, 5.0, 1.0)
    assert found["dead letters"] == (50.0, 50.0, None), "no scheduler has confirmed it since"
    assert found["out"] == (0.0, 0.0, 0.0)


def test_calls_that_are_held_count_as_waiting(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    (socket,) = control.store.flows.sockets("shop", "store")
    at = control.clock.now() - timedelta(minutes=1)
    control.store.scheduling.sample(
        [
            Sample(at=at, kind="queue", object=socket.queue, metric=metric, value=value)
            for metric, value in (("ready", 1.0), ("held", 4.0))
        ]
    )
    assert values_of(control, "shop/store", points=1)["waiting"] == (5.0,)


def test_the_time_after_the_scheduler_ended_is_unknown_and_not_zero(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    (plug,) = control.store.flows.plugs("shop")
    now = control.clock.now()
    control.store.scheduling.sample(
        [
            Sample(at=now - timedelta(seconds=ago), kind="queue", object=plug.queue, metric="ready", value=4.0)
            for ago in (90, 60)
        ]
    )  # fmt: skip
    control.store.scheduling.acquire("s1", -50.0)
    found = values_of(control, "shop/store", points=3)
    assert (found["waiting"], found["out"]) == ((4.0, None, None), (0.0, None, None))


def test_embedded_network_has_the_metrics_of_its_copies(
    control: Control,
) -> None:
    stores.apply(control.store, stores.shop())
    user = ProcessorSpec(name="all", source=no_source("all"), network="shop", concurrency=0)
    stores.apply(control.store, NetworkSpec(name="mall", processors=(user,)))
    (plug,) = control.store.flows.plugs("mall")
    recorded = {
        "all": {"running": 0.0},
        "all-parse": {"running": 1.0, "calls": 3.0, "failed": 1.0, "duration": 1.0},
        "all-store": {"running": 2.0, "calls": 1.0, "failed": 0.0, "duration": 5.0},
    }
    at = control.clock.now() - timedelta(minutes=1)
    samples = [
        Sample(at=at, kind="processor", object=f"mall/{name}", metric=metric, value=value)
        for name, values in recorded.items()
        for metric, value in values.items()
    ]
    samples.append(Sample(at=at, kind="queue", object=plug.queue, metric="ready", value=7.0))
    control.store.scheduling.sample(samples)
    found = values_of(control, "mall/all", points=1)
    expected = {"out": 4.0, "failed": 1.0, "waiting": 7.0, "running": 3.0}
    assert {name: found[name] for name in expected} == {n: (v,) for n, v in expected.items()}
    assert values_of(control, "mall/all-store", points=1)["mean"] == (5.0,), "of schema 24"


def test_a_queue_belongs_to_the_target_of_its_plug_whatever_its_name(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    renaming.rename_processor(control, "shop/store", "send-email")
    (plug,) = (row for row in queue_rates.list_rates(control) if row.role == "plug")
    assert (plug.owner, plug.reader) == ("parse.rows-store.save", "send-email")


def test_charts_have_the_releases_of_their_network_and_time(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    (socket,) = control.store.flows.sockets("shop", "store")
    now = control.clock.now()
    change = (Difference(kind="processor", name="store", before=None, after={}),)
    for ago, network in ((9, "shop"), (2, "shop"), (1, "mail")):
        at = now - timedelta(minutes=ago)
        control.store.journal.add(
            Entry(at=at, who="ann", interface="cli", command="", action="apply", network=network, differences=change)
        )  # fmt: skip
    sampled = (
        ("queue", socket.queue, "ready"),
        ("network", "shop", "ready"),
        ("agent", "h1", "cpu"),
    )
    control.store.scheduling.sample(
        [
            Sample(at=now - timedelta(minutes=3), kind=kind, object=name, metric=metric, value=1.0)
            for kind, name, metric in sampled
        ]
    )

    def marks(kind: str, name: str) -> set[tuple[str, int]]:
        charts = metrics.charts(control, kind, name).values()
        return {(mark.network, mark.version) for chart in charts for mark in chart.releases}

    for kind, name in (
        ("socket", socket.address),
        ("processor", "shop/store"),
        ("network", "shop"),
    ):
        assert marks(kind, name) == {("shop", 2)}
    assert marks("agent", "h1") == marks("cluster", "") == {("shop", 2), ("mail", 1)}


def test_a_task_has_charts_of_its_own_cpu_time_and_memory(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    (socket,) = control.store.flows.sockets("shop", "store")
    bystander = control.store.flows.sockets("shop", "parse")[0]
    now = control.clock.now()
    recorded = (
        (socket, 15, task_usage.PEAK, 1000.0),
        (socket, 10, task_usage.CPU, 2.5),
        (bystander, 5, task_usage.CPU, 5.0),
        (bystander, 5, task_usage.PEAK, 9000.0),
        (socket, 0, task_usage.CPU, 10.0),
        (socket, 0, task_usage.PEAK, 3000.0),
    )
    control.store.scheduling.sample(
        [
            Sample(at=now - timedelta(seconds=ago), kind="queue", object=owner.queue, metric=metric, value=value)
            for owner, ago, metric, value in recorded
        ]
    )  # fmt: skip

    charts = metrics.charts(control, "socket", socket.address)

    assert charts["cpu"].series == (Series("CPU", (50.0, 0.0, 200.0)),)
    assert charts["memory"].series == (Series("peak memory", (1000.0, 1000.0, 3000.0)),)
