"""Waiting tells for what, and ends in time."""

import pytest

from flowctl.errors import TimedOut
from flowctl.services.waiting import ConditionState, until


class Steps:
    """A clock that moves a second at each look."""

    def __init__(self) -> None:
        self.moment = 0.0

    def monotonic(self) -> float:
        self.moment += 1
        return self.moment

    def now(self) -> None:
        raise AssertionError("nobody asks for the date")


def test_each_new_status_message_is_reported_once() -> None:
    looks = iter(
        [
            *[ConditionState(False, "a")] * 2,
            *[ConditionState(False, "b")] * 30,
            ConditionState(True, "c"),
        ]
    )
    reported: list[str] = []
    assert until(lambda: next(looks), Steps(), on_change=reported.append, longest=0.0) == "c"  # type: ignore[arg-type]
    assert reported == ["a", "b"]


def test_last_status_message_is_the_timeout_reason() -> None:
    with pytest.raises(TimedOut, match="after 3 s: parse is starting"):
        until(lambda: ConditionState(False, "parse is starting"), Steps(), timeout=3, longest=0.0)  # type: ignore[arg-type]
