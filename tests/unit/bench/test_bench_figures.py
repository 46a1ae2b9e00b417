"""A run keeps what it found, whatever fails."""

import re
from pathlib import Path

import pytest

from tests.bench.figures import Figures, Notes, collect, format_figure
from tests.bench.goals import verdicts
from tests.bench.names import CELERY, CELERY_REDIS, HUEY, OURS
from tests.bench.report import limits, with_tables
from tests.bench.tables import all_tables


def fails() -> float:
    raise TimeoutError("the worker did not come\nand more")


def test_failed_measurement_keeps_the_others(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    notes = Notes(tmp_path / "notes", "race")
    for value in (1.0, 9.0, 3.0):
        notes.take("ours/one", lambda value=value: value)
    notes.take("ours", lambda: {"p50": 2.0})
    notes.take("ours/two", fails)
    assert collect(tmp_path / "notes") == Figures(
        {"race/ours/one": 3.0, "race/ours/p50": 2.0},
        {"race/ours/two": "TimeoutError: the worker did not come"},
        {"race/ours/one": [1.0, 9.0, 3.0]},
    )
    assert "ours/two: FAILED" in capsys.readouterr().err


def test_part_without_output_has_no_figures(tmp_path: Path) -> None:
    assert collect(tmp_path / "notes") == Figures({}, {})


def sample_record(**figures: float) -> dict[str, object]:
    return {
        "date": "2026-11-24 05:00", "machine": "two cpus, 8 GB", "code": "commit a1", "minutes": 3.0,
        "options": {"rounds": 1, "seconds": 3.0}, "figures": figures,
        "parts": {"race": {"seconds": 180, "others, % of all cpus": 4.0}},
        "failures": {"backlog/the part": "RuntimeError: it ended with 1"},
    }  # fmt: skip


def test_a_goal_is_met_not_met_or_not_measured() -> None:
    figures = Figures({f"race/{OURS}/one": 3000.0, f"race/{CELERY}/one": 100.0}, {})
    words = {verdict.goal.number: verdict.word for verdict in verdicts(figures)}
    assert words["1a"] == "**not met**"
    assert words["1b"] == "met"
    assert words["1d"] == "not measured"


def test_documents_keep_their_prose_and_get_updated_tables() -> None:
    page = "Before.\n<!-- bench: hops -->\nold\n<!-- end -->\nBetween.\n<!-- bench: machine -->\n<!-- end -->\n"
    found = with_tables(page, sample_record(**{f"race/{OURS}/one": 4321.0}))
    assert "Before." in found
    assert "Between." in found
    assert "old" not in found
    assert f"| {OURS} | 4,300 " in found
    assert "backlog/the part" in found
    assert with_tables(found, sample_record(**{f"race/{OURS}/one": 4321.0})) == found


def test_the_headline_marks_the_best_system_of_each_figure() -> None:
    figures = {f"headline/{OURS}/one": 900.0, f"headline/{HUEY}/one": 100.0}
    figures |= {f"headline/{OURS}/trip": 3.0, f"headline/{HUEY}/trip": 2.0}
    table = with_tables("<!-- bench: main -->\n<!-- end -->", sample_record(**figures))
    assert re.findall(r"\*\*(.*?)\*\*", table) == ["2.0", "900"]


def test_systems_with_the_same_printed_figure_are_both_the_best() -> None:
    figures = {f"heavy/{OURS}/memory": 504.0, f"heavy/{CELERY_REDIS}/memory": 498.0}
    table = with_tables("<!-- bench: main -->\n<!-- end -->", sample_record(**figures))
    assert table.count("**500**") == 2


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (8614.2, "8,600"),
        (99.7, "100"),
        (2.0, "2.0"),
        (0.000724, "0.00072"),
        (0.0, "0"),
        (1999, "1,999"),
    ],
)
def test_measured_values_have_two_digits_and_counts_are_exact(value: float, text: str) -> None:
    assert format_figure(value) == text


def test_a_page_for_sizing_omits_rows_that_the_output_has() -> None:
    record = sample_record(**{"workers/start/s": 81.0, "workers/idle/transactions/s": 66.0})
    page = with_tables("<!-- bench: workers -->\n<!-- end -->", record)
    assert re.findall(r"\| (\d+) ", page) == ["200", "81"]
    assert "| 66 " in all_tables(record)["workers"]


def test_requests_must_not_grow_with_the_number_of_tasks() -> None:
    def is_met(one: int, sixty: int) -> bool:
        figures = Figures({"tasks/1/requests": one, "tasks/60/requests": sixty}, {})
        return next(item.is_met for item in verdicts(figures) if item.goal.number == "21e")

    assert is_met(0, 0)
    assert not is_met(20, 79)


def test_the_spread_is_half_the_range_of_the_rounds() -> None:
    name = f"headline/{OURS}/one"
    record = sample_record(**{name: 1000.0}) | {"samples": {name: [900.0, 1000.0, 1300.0]}}
    assert "**1,000** ±20%" in with_tables("<!-- bench: spread -->\n<!-- end -->", record)


def test_a_speedup_is_above_one_for_a_higher_rate_and_for_a_shorter_time() -> None:
    figures = {f"race/{OURS}/one": 900.0, f"race/{CELERY}/one": 100.0}
    figures |= {f"race/{OURS}/p50": 4.0, f"race/{CELERY}/p50": 2.0}
    table = with_tables("<!-- bench: further -->\n<!-- end -->", sample_record(**figures))
    assert f"| {CELERY} | 0.50 | 9.0 | - |" in re.sub(" +", " ", table)


def test_missed_goal_needs_an_explanation() -> None:
    run = sample_record(**{f"race/{OURS}/one": 10.0, f"race/{OURS}/p99": 100.0})
    assert limits("- **1a** Two\n  cpus.\n- **2a** None.\n", run) == {"1a": "Two cpus.", "3b": ""}
    assert limits("- **1a, 3b** Two cpus.\n", run) == {"1a": "Two cpus.", "3b": "Two cpus."}
