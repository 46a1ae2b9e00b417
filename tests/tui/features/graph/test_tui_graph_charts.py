"""The charts below the graph end at the numbers of the selected card."""

from flowctl.features.graph.views.selection_panels import _ending_with
from flowctl.features.monitoring.rules.live import ProcessorLive
from flowctl.model.calls.waits import JOIN, Wait
from flowctl.model.cluster.charts import Chart, Series, Unit
from tests.support.stores import NOON


def test_held_calls_wait_at_the_end_of_a_chart_as_in_its_samples() -> None:
    waits = tuple(
        Wait(network="shop", socket="tasks.fetch", reason=reason, count=count)
        for reason, count in (("limit", 170), (JOIN, 9))
    )
    series = Series("waiting", (180, 175))
    chart = Chart(name="waiting", unit=Unit.NUMBER, begin=NOON, end=NOON, series=(series,))
    shown = _ending_with(chart, ProcessorLive(waiting=2, waits=waits))
    assert shown.series[0].values == (180, 172)
