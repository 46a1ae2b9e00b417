"""A state that changes all the time causes few lines."""

import sys

import pytest

from flowctl.base.system.progress_lines import ProgressLines


def written(changes_until: int, end: int, delay: float = 0.0) -> list[int]:
    """Offer the number of the second, up to a last one, once a second."""
    lines: list[str] = []
    second = 0
    progress = ProgressLines(lines.append, lambda: second, delay)
    while second < end:
        progress.show(str(min(second, changes_until)))
        second += 1
    return [int(line) for line in lines]


def test_the_pauses_in_a_log_grow_to_a_minute() -> None:
    assert written(300, 300) == [0, 5, 15, 35, 75, 135, 195, 255]


def test_a_state_that_lasts_is_written_once_after_the_pause() -> None:
    assert written(7, 300) == [0, 5, 7]


def test_a_short_wait_can_have_no_line() -> None:
    assert (written(9, 2, delay=2), written(9, 3, delay=2)) == ([], [2])


def test_a_terminal_gets_a_line_every_five_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert written(20, 20) == [0, 5, 10, 15]
