import pytest

from flowctl.planning.backoff import retry_delay


@pytest.mark.parametrize(
    ("attempt", "least"), [(0, 1), (1, 1), (2, 2), (3, 4), (10, 300), (9999, 300)]
)
def test_the_least_delay_doubles_up_to_the_cap(attempt, least):
    assert retry_delay(1.0, 300.0, attempt, 0.0) == least


def test_luck_adds_up_to_a_quarter_and_never_exceeds_the_cap():
    assert retry_delay(1.0, 300.0, 4, 1.0) == 8.5
    assert retry_delay(1.0, 300.0, 1, 0.5) == 1.125
    assert retry_delay(1.0, 8.25, 4, 1.0) == 8.25
