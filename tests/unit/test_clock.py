"""A deadline bounds every wait below it, whatever that wait would allow itself."""

from math import inf

from flowctl.base.clock import LEAST, time_left, until_deadline, within


def test_wait_without_a_deadline_uses_its_own_timeout() -> None:
    assert until_deadline() == inf
    with within(None):
        assert time_left(30.0) == 30.0


def test_earliest_deadline_applies_and_ends_with_its_scope() -> None:
    with within(10.0):
        with within(1000.0):
            assert LEAST < time_left(30.0) <= 10.0
        with within(0.0):
            assert until_deadline() == 0.0
            assert time_left(30.0) == LEAST, "a healthy server has time to answer"
        assert until_deadline() > 0.0
    assert until_deadline() == inf
