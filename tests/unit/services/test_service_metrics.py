"""Time series from recorded values."""

from datetime import timedelta

from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.load.nodes import no_source
from flowctl.services.control import Control
from flowctl.services.monitoring import metrics, queue_rates
from flowctl.services.monitoring.metrics import TimedValue, resample
from flowctl.services.networks import renaming
from tests import stores


def test_spans_before_the_first_value_are_unknown() -> None:
    assert resample([], 0, 10, 3) == [None, None, None]
    assert resample([TimedValue(6, 2.0)], 0, 10, 2) == [None, 2.0]


def test_the_messages_that_wait_for_a_processor_are_those_of_all_its_queues(
    control: Control,
) -> None:
    stores.apply(control.store, stores.shop())
    (plug,) = control.store.flows.plugs("shop")
    (socket,) = control.store.flows.sockets("shop", "store")
    now = control.clock.now()
    recorded = (
        (9, plug.queue, 4.0), (9, f"{socket.queue}.dead", 50.0), (6, socket.queue, 1.0), (3, plug.queue, 0.0),
    )  # fmt: skip
    control.store.scheduling.sample(
        [
            Sample(at=now - timedelta(minutes=ago), kind="queue", object=queue, metric="ready", value=value)
            for ago, queue, value in recorded
        ]
    )  # fmt: skip
    found = metrics.of(control, "processor", "shop/store", minutes=10, points=5)
    assert found["waiting"].values == (4.0, 5.0, 5.0, 1.0, 1.0)
    assert list(found)[:4] == ["calls", "failed", "duration", "waiting"]
    assert set(found["calls"].values) == {None}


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
    found = metrics.of(control, "processor", "mall/all", minutes=4, points=2)
    expected = {"calls": 4.0, "failed": 1.0, "duration": 2.0, "waiting": 7.0, "running": 3.0}
    assert {name: found[name].values for name in expected} == {
        name: (None, value) for name, value in expected.items()
    }


def test_a_queue_belongs_to_the_target_of_its_plug_whatever_its_name(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    renaming.rename_processor(control, "shop/store", "send-email")
    (plug,) = (row for row in queue_rates.list_rates(control) if row.role == "plug")
    assert (plug.owner, plug.reader) == ("parse.rows-store.save", "send-email")
