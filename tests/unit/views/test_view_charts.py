"""Charts have the size that was asked for, whatever the values, and show what they were given."""

import doctest
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from flowctl.model.cluster.charts import Chart, Series, Unit
from flowctl.model.networks.releases import ReleaseMark
from flowctl.output.render.basics import charts
from tests.support.stores import NOON

VALUES = st.lists(st.none() | st.floats(0, 1e12, allow_nan=False), max_size=50)


def test_docstring_examples_pass() -> None:
    failed, tried = doctest.testmod(charts)
    assert tried > 5
    assert not failed


def chart_of(*values: charts.Values, unit: Unit = Unit.NUMBER, name: str = "waiting") -> Chart:
    series = tuple(Series(f"s{n}", tuple(one)) for n, one in enumerate(values))
    return Chart(name=name, unit=unit, begin=NOON, end=NOON + timedelta(minutes=2), series=series)


def released(chart: Chart, *seconds: int) -> Chart:
    marks = (
        ReleaseMark(NOON + timedelta(seconds=at), "shop", n) for n, at in enumerate(seconds, 7)
    )
    return replace(chart, releases=tuple(marks))


def test_a_release_is_marked_at_its_time_with_its_version() -> None:
    chart = released(chart_of([0, 0]), 60)

    _, top, *_, axis = (row.text for row in charts.draw(chart, 62, 6))

    assert axis.index("↑shop@7") == top.index("┊") == 2 + 30
    assert axis.count(":") == 4, "the times at both ends remain, and none is half covered"
    assert "^shop@7" in charts.draw(chart, 62, 6, ascii_only=True)[-1].text


def test_close_releases_and_one_after_the_last_sample_keep_their_marks() -> None:
    chart = released(chart_of([0, 0]), 58, 60, 62, 125)

    axis = charts.draw(chart, 62, 6)[-1].text

    assert "shop@7↑↑↑shop@9" in axis
    assert axis.endswith("shop@10↑")


@pytest.mark.parametrize("height", [1, 2, 4])
def test_sparklines_have_the_marks_of_releases(height: int) -> None:
    chart = released(chart_of([1, 2]), 60)

    for lines in (charts.draw(chart, 24, height), charts.stack([chart] * 2, 24, height)):
        (marked,) = (row.text for row in lines if "↑" in row.text)
        has_own_line = marked.strip() == "↑@7"
        assert has_own_line or "@" not in marked, "a label would cover values"
        assert has_own_line or len(lines) == height


@pytest.mark.slow
@given(
    values=st.lists(st.lists(st.none() | st.floats(-1e299, 1e299), max_size=20), max_size=3),
    unit=st.sampled_from(Unit), width=st.integers(0, 60), height=st.integers(0, 14),
)  # fmt: skip
def test_charts_fill_their_place_exactly(
    values: list[charts.Values], unit: Unit, width: int, height: int
) -> None:
    chart = released(chart_of(*values, unit=unit), 0, 50, 55, 130)
    for lines in (charts.draw(chart, width, height), charts.stack([chart] * 2, width, height)):
        assert [len(line.text) for line in lines] == [width] * height


@given(values=VALUES, width=st.integers(1, 60), plain=st.booleans())
def test_a_sparkline_and_a_gauge_fit(values: charts.Values, width: int, plain: bool) -> None:
    assert len(charts.sparkline(values, width, ascii_only=plain)) == width
    assert len(charts.gauge(len(values), 50, width, ascii_only=plain)) == width


def test_few_values_fill_the_width_between_axes_with_units_and_times() -> None:
    legend, *plot, times = (
        line.text for line in charts.draw(chart_of([0, 0.1, 0.2], unit=Unit.SECONDS), 30, 5)
    )
    assert legend.rstrip() == "━ s0 200ms"
    assert (plot[0][:6], plot[-1][:7]) == ("200ms┤", "    0┤⣀")
    assert [row[-1] for row in plot] == ["⠉", " ", " "]
    assert times.split() == [f"{at.astimezone():%T}" for at in (NOON, NOON + timedelta(minutes=2))]


def test_negative_numbers_are_below_zero() -> None:
    rows = [line.text for line in charts.draw(chart_of([-2, None, 2]), 23, 5, ascii_only=True)]
    assert rows[1:4] == [
        " 2+               #####",
        "  |                    ",
        "-2+#####               ",
    ]


def test_few_lines_hold_sparklines_and_series_of_zeros_give_way() -> None:
    found = [chart_of([1, 2], [0, 0]), chart_of([4, 8], unit=Unit.PER_SECOND)]
    assert [line.text for line in charts.stack(found, 11, 2)] == ["s0 ▅▅██   2", "s0 ▅▅██ 8/s"]


def test_no_data_draws_nothing() -> None:
    assert charts.sparkline([None, None]) == "  "
    assert "".join(line.text.strip() for line in charts.draw(chart_of(), 20, 3)) == "no data yet"
