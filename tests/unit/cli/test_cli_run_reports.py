"""What `show run` and `wait` report about runs that are large, have failed or are stuck."""

from __future__ import annotations

import re

import pytest

from flowctl import LocalFlow
from tests.advice import run_command
from tests.scoped_app import BROKEN, PLANS, entry, flow, work

__all__ = ["flow"]
pytestmark = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)


def test_show_run_keeps_its_summary_on_the_screen(flow: LocalFlow) -> None:
    BROKEN.add("item 39")
    later = work.options(delay="1h")
    PLANS["many"] = lambda: (
        work.map([f"item {n}" for n in range(40)], on_failure="keep") | later.s("end")
    )
    run = entry.send("many").id
    code, text = run_command(flow._control, ["show", "run", run])
    assert code == 0
    assert len(text.splitlines()) < 40
    assert re.search(r"tasks\.work +failed", text)
    assert re.search(rf"\d+ more calls: flowctl trace {run[:12]}", text)
    assert re.search(r"running: +0\n", text)
    assert (
        run_command(flow._control, ["show", "run", run, "-o", "json"])[1].count("tasks.work") > 40
    )
