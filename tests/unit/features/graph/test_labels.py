"""What is written, and that it fits."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from flowctl.base.text.short_numbers import rate
from flowctl.features.graph.drawing.cards import card_rows, headline
from flowctl.features.graph.drawing.labels import Level, plain, plug_texts, span
from flowctl.features.monitoring.rules.live import PlugLive, ProcessorLive
from flowctl.model.summaries import Trend

GROWING = PlugLive(
    depth=1205, waiting=1204, in_rate=340.0, out_rate=335.2, trend=Trend.GROWING, limit=5000
)
CALM = ProcessorLive(
    desired=3, running=3, status="running", utilisation=0.5, rate=14.0, seconds=0.002, history=(0, 7, 14)
)  # fmt: skip


@pytest.mark.parametrize(
    ("level", "widths", "expected"),
    [
        (Level.RATE, [6], ["335/s"]),
        (Level.SHORT, [12], ["1.2k waiting"]),
        (Level.SHORT, [9, 14], ["335/s", "1.2k waiting ▲"]),
        (Level.FULL, [17, 20, 20], ["in 340, out 335/s", "1.2k waiting ▲", "full in 13m11s"]),
        (Level.FULL, [38], ["335/s, 1.2k waiting ▲, full in 13m11s"]),
    ],
)
def test_plug_shows_what_fits(level: Level, widths: list[int], expected: list[str]) -> None:
    assert plug_texts(GROWING, level, widths) == expected


def test_shrinking_queue_shows_time_until_empty() -> None:
    numbers = PlugLive(depth=600, waiting=600, in_rate=1.0, out_rate=11.0, trend=Trend.SHRINKING)
    assert plug_texts(numbers, Level.FULL, [20] * 3)[1:] == ["600 waiting ▼", "empty in 1m"]


@pytest.mark.parametrize(
    "numbers", [PlugLive(), PlugLive(depth=0, out_rate=0.0), PlugLive(depth=2, in_progress=2)]
)
def test_idle_plug_has_no_label(numbers: PlugLive) -> None:
    assert plug_texts(numbers, Level.FULL, [20, 20]) == ["", ""]


def card(numbers: ProcessorLive, width: int, height: int) -> list[str]:
    return ["".join(text for text, _ in row) for row in card_rows(numbers, width, height)]


def test_card_shows_state_traffic_and_load() -> None:
    assert card(CALM, 18, 3) == ["● 3 running", "⠤⠤⠜⠉⠉   14/s   2ms", "■■■■····  50% busy"]


def test_troubles_replace_the_load_and_then_the_chart() -> None:
    numbers = replace(CALM, dead_letters=19, incomplete=120, delayed=1)
    assert card(numbers, 20, 3) == ["● 3 running", "✗ 19 dead letters", "◌ 120 incomplete +1"]
    assert card(numbers, 20, 6)[2:] == [
        "14 calls/s       2ms", "✗ 19 dead letters", "◌ 120 incomplete", "◇ 1 delayed",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "● 3 running"),
        ({"running": 2}, "● 2 of 3 running"),
        ({"utilisation": 0.97}, "▲ 3 of 3 busy"),
        ({"limiting": "slow"}, "▲ bottleneck"),
        ({"status": "paused", "limiting": "stuck", "waiting": 5}, "‖ paused"),
        ({"hold_labels": ("gate closed", "closed")}, "‖ gate closed"),
        ({"status": "error"}, "✗ cannot start"),
        ({"failures": 2}, "✗ 2 just failed"),
        ({"failures": 2, "dead_letters": 1}, "✗ 1 dead letter"),
        ({"retrying": 4}, "↻ 4 retrying"),
        ({"rate_limit": 5.0, "is_rate_limited": True, "limiting": "rate"}, "▲ rate limit 5/s"),
    ],
)
def test_smallest_card_shows_what_matters_most(changes: dict[str, object], expected: str) -> None:
    assert headline(replace(CALM, **changes)).row(20)[0][0] == expected


COUNTS, RATES = st.integers(0, 10**12), st.none() | st.floats(0, 1e9)


@pytest.mark.slow
@given(
    st.builds(
        ProcessorLive, desired=COUNTS, running=COUNTS, utilisation=st.floats(0, 1), rate=RATES, seconds=RATES,
        history=st.lists(st.floats(0, 1e9)).map(tuple), dead_letters=COUNTS, incomplete=COUNTS, delayed=COUNTS,
    ),
    st.integers(1, 30),
    st.integers(2, 7),
)  # fmt: skip
def test_no_number_changes_the_size_of_a_card(
    numbers: ProcessorLive, width: int, height: int
) -> None:
    rows = card(numbers, width, height)
    assert len(rows) == height
    assert max(map(len, rows)) <= width
    assert "?" not in plain("".join(rows))


def test_times_and_rates_are_short() -> None:
    assert [span(0.2), span(59.6), span(3600)] == ["0s", "1m", "1h"]
    assert [rate(0), rate(0.004), rate(9.94), rate(9.96)] == ["0", "0.00", "9.9", "10"]
