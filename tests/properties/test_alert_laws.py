"""Alerts: a delay before each of them, no flapping within the band, nothing about what is gone."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowctl.features.alerts.rules.alerts import (
    Key,
    exceeds_limit,
    is_cleared,
    judge,
)
from flowctl.model.cluster.alerts import Rule
from flowctl.planning.rates import DepthHistory, seconds_until_full

RULE = Rule(name="deep", kind="queue", metric="ready", above=100, clear=50, hold=10, quiet=20)
SUBJECT = ("queue", "shop", "q", "ready")
KEY = ("deep", "queue", "shop", "q")
Step = tuple[float, float | None]

STEPS = st.lists(
    st.tuples(st.floats(0.1, 15), st.one_of(st.none(), st.floats(0, 200))), min_size=1, max_size=60
)


def alert_changes(steps: list[Step], rule: Rule = RULE) -> list[tuple[float, str]]:
    """Return when alerts were raised and cleared over some readings, each so long after the one before."""
    raised: frozenset[Key] = frozenset()
    since: dict[Key, float] = {}
    now, found = 0.0, []
    for pause, value in steps:
        now += pause
        verdict = judge([rule], {SUBJECT: value}, raised, since, now)
        since = dict(verdict.since)
        found += [(now, "raised") for _ in verdict.raised]
        found += [(now, "cleared") for _ in verdict.cleared]
        raised = (raised | {key for key, _ in verdict.raised}) - set(verdict.cleared)
    return found


@pytest.mark.slow
@given(STEPS)
def test_raise_and_clear_alternate_with_the_delay_between(steps: list[Step]) -> None:
    found = alert_changes(steps)
    assert [word for _, word in found] == ["raised", "cleared"] * (len(found) // 2) + ["raised"] * (
        len(found) % 2
    )
    for (before, _), (after, word) in pairwise(found):
        assert after - before >= (RULE.quiet if word == "cleared" else RULE.hold)


@pytest.mark.slow
@given(STEPS)
def test_alert_is_raised_only_if_the_condition_held_throughout(steps: list[Step]) -> None:
    moments, now = [], 0.0
    for pause, value in steps:
        now += pause
        moments.append((now, value))
    for at, word in alert_changes(steps):
        timeout = RULE.hold if word == "raised" else RULE.quiet
        lately = [value for moment, value in moments if at - timeout <= moment <= at]
        proper = exceeds_limit if word == "raised" else is_cleared
        assert all(value is not None and proper(RULE, value) for value in lately)


@given(st.lists(st.tuples(st.floats(0.1, 15), st.floats(50.1, 100)), max_size=60))
@pytest.mark.slow
def test_fluctuation_within_the_hysteresis_band_changes_nothing(steps: list[Step]) -> None:
    assert alert_changes(steps) == []
    high: list[Step] = [(1.0, 150.0)] * 12
    assert [word for _, word in alert_changes([*high, *steps])] == ["raised"]


@given(st.floats(0, 200), st.integers(1, 60))
def test_unchanged_condition_is_reported_once(value: float, times: int) -> None:
    assert len(alert_changes([(5.0, value)] * times)) <= 1


def test_alert_clears_at_once_for_removed_objects_and_stays_for_unknown_values() -> None:
    raised = frozenset({KEY})
    assert judge([RULE], {SUBJECT: None}, raised, {}, 1.0).cleared == ()
    assert judge([RULE], {}, raised, {}, 1.0).cleared == (KEY,)
    assert judge([], {SUBJECT: 500.0}, raised, {}, 1.0).cleared == (KEY,)


@given(st.lists(st.integers(0, 50), min_size=1, max_size=40))
def test_a_queue_grows_while_it_is_above_where_it_was_a_minute_ago(levels: list[int]) -> None:
    queue = DepthHistory()
    for number, ready in enumerate(levels):
        queue = queue.add(ready, 5.0 * number)
    lately = levels[-13:]
    assert (queue.growing_since is not None) == (lately[-1] > lately[0])
    assert seconds_until_full(lately[-1], queue.growth, 0) is None
    assert bool(seconds_until_full(lately[-1], queue.growth, 10_000)) == (lately[-1] > lately[0])


@given(st.integers(1, 100))
def test_processor_back_at_full_concurrency_is_healthy(concurrency: int) -> None:
    rule = Rule(name="few", kind="processor", metric="running", below=concurrency)
    assert exceeds_limit(rule, concurrency - 1)
    assert not is_cleared(rule, concurrency - 1)
    assert is_cleared(rule, concurrency)
