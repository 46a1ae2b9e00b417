"""Past times in words: `yesterday 03:10` and `2 h ago`."""

from datetime import UTC, datetime, timedelta

import pytest

from flowctl.errors import InvalidInput
from flowctl.recipe.syntax.times import moment

NOW = datetime(2026, 11, 5, 12, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "age"),
    [("2 h ago", {"hours": 2}), ("1h 30m ago", {"minutes": 90}), ("10m ago", {"minutes": 10})],
)
def test_an_age_may_contain_spaces(text: str, age: dict[str, int]) -> None:
    assert moment(text, NOW) == NOW - timedelta(**age)


def test_yesterday_is_the_day_before_in_local_time() -> None:
    day = NOW.astimezone().date() - timedelta(days=1)
    expected = datetime(day.year, day.month, day.day, 3, 10).astimezone()
    assert moment("yesterday 03:10", NOW) == expected
    end = moment("yesterday 03:10", NOW, is_end=True)
    assert end == expected + timedelta(minutes=1, microseconds=-1)


@pytest.mark.parametrize("text", ["yesterday", "yesterday noon", "yesterday 25:00", "two h ago"])
def test_other_words_are_refused(text: str) -> None:
    with pytest.raises(InvalidInput, match="invalid"):
        moment(text, NOW)
