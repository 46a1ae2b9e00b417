"""What is known of values that arrive again."""

from typing import Any

import pytest

from flowctl.state.calls import join_values


@pytest.mark.parametrize("looks", range(4))
def test_call_that_ends_concurrently_is_still_found(
    looks: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It ends after so many looks at the database, and then its values are gone."""
    left = iter(range(looks, -9, -1))

    def look_up(_database: Any, query: str, _looks: Any) -> list[tuple[Any, ...]]:
        is_over = next(left) <= 0
        if "FROM firing" in query and not is_over:
            return [("c1", 0, "s", "k", "a", b'{"id": "m", "run_id": "r", "body": ""}')]
        return [("c1",)] if "FROM call" in query and is_over else []

    monkeypatch.setattr(join_values, "look_up", look_up)
    database: Any = None
    assert "c1" in join_values.find_answered(database, ["c1"])
