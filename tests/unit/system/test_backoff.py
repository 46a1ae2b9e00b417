import pytest

from flowctl.base.system.backoff import Backoff


@pytest.mark.parametrize(
    ("attempt", "delay"), [(0, 1), (1, 1), (2, 2), (3, 4), (10, 300), (9999, 300)]
)
def test_the_delay_doubles_up_to_the_cap(attempt: int, delay: float) -> None:
    assert Backoff(1.0, 300.0).delay(attempt) == delay


def test_the_factor_sets_the_growth() -> None:
    assert [Backoff(2.0, 5.0, factor=1.5).delay(attempt) for attempt in (1, 2, 3, 4)] == [
        2,
        3,
        4.5,
        5,
    ]
