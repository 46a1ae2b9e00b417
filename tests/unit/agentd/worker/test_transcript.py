"""What a call prints, in its record and in the log of its worker."""

import re

import pytest

from agentd.worker.call.transcript import MAX_LOGGED, MAX_RECORDED, Transcript


def test_lines_are_logged_when_they_are_complete() -> None:
    made = Transcript()
    assert made.take("stdout", "one\ntw") == ["one"]
    assert made.take("stderr", "\r10%\r20%") == []
    assert made.take("stdout", "o\n") == ["two"]
    assert made.finish() == ["20%"]
    assert made.text() == "one\ntwo\n20%"


def test_a_progress_bar_does_not_fill_the_record() -> None:
    made = Transcript()
    for n in range(5_000):
        made.take("stderr", f"\r{n:5d}|{'#' * 80}")
    assert made.take("stdout", "\nsaved 12 rows\n") == ["", "saved 12 rows"]
    assert made.finish() == [f" 4999|{'#' * 80}"]
    assert len(made.text()) < 200


@pytest.mark.slow
def test_the_beginning_and_the_end_are_kept() -> None:
    made, logged = Transcript(), []
    count = 4 * MAX_LOGGED // 100
    for n in range(count):
        logged += made.take("stdout", f"{n:099d}\n")
    logged += made.finish()
    for lines, most in ((made.text().splitlines(), MAX_RECORDED), (logged, MAX_LOGGED)):
        assert (int(lines[0]), int(lines[-1])) == (0, count - 1)
        (note,) = [line for line in lines if not line.isdecimal()]
        missing = int(re.sub(r"\D", "", note))
        assert missing + 100 * (len(lines) - 1) == 100 * count, "it says how much is missing"
        assert most * 0.98 < 100 * len(lines) < most * 1.02


def test_a_line_without_an_end_is_cut_too() -> None:
    made = Transcript()
    for _ in range(100):
        made.take("stdout", "x" * 10_000)
    made.take("stdout", "\nthe end\n")
    made.finish()
    assert MAX_RECORDED - 100 < len(made.text()) < MAX_RECORDED + 100
    assert made.text().endswith("x\nthe end\n")
    assert "characters omitted" in made.text()
