"""The figures of the documents are those of the run on record, and what is not met is explained."""

import json
import re
from pathlib import Path

import pytest

from tests.bench.report import LIMITS, PAGES, ROOT, limits, with_tables

RECORD = json.loads((ROOT / "docs" / "speed.json").read_text())


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_tables_match_the_recorded_figures(page: Path) -> None:
    assert with_tables(page.read_text(), RECORD) == page.read_text(), "run: make figures"


def test_every_missed_goal_explains_its_limiting_factor() -> None:
    assert all(limits(LIMITS.read_text(), RECORD).values())


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_pages_have_no_goals_and_no_dates_of_runs(page: Path) -> None:
    assert re.findall(r"\bgoals?\b|\bmet\b|\b20\d\d-\d\d-\d\d \d\d:\d\d;", page.read_text()) == []
