"""Rates of queues are right although values that stay the same are sampled seldom."""

from datetime import timedelta
from pathlib import Path

from flowctl.features.monitoring.services import queue_rates
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.reports import Sample
from flowctl.model.summaries import Trend
from flowctl.services.calls import calls
from flowctl.services.networks import sockets
from tests.support import screen
from tests.support.stores import NOON

QUEUE = "shop.parse.do"


def test_a_queue_that_stays_as_it_is_has_no_input(tmp_path: Path) -> None:
    with screen.home(tmp_path / "home") as home:
        home.apply(screen.shop())
        control = home.control
        calls.send(control, sockets.find(control, "shop/parse.do"), [Payload(body=b"1")] * 10)
        taken = (("ready", 10.0, 60), ("unacked", 0.0, 65), ("unacked", 0.0, 5))
        control.store.scheduling.sample(
            [
                Sample(at=NOON - timedelta(seconds=ago), kind="queue", object=QUEUE,
                       metric=metric, value=value)
                for metric, value, ago in taken
            ]
        )  # fmt: skip
        found = queue_rates.list_rates(control)
        (level,) = [rates for rates in found if rates.name == QUEUE]
    assert (level.ready, level.in_rate, level.trend) == (10, 0.0, Trend.STEADY)
