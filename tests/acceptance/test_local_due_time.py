"""A scheduled function has a due time in a local run, too."""

from pathlib import Path

import pytest

from flowctl import Flow

RECIPE = """
network: due
processors:
  p:
    source: {code: "def f(_, context): return context.due_at.strftime('%z')"}
    sockets: {first: {task: f, cron: "@daily", timezone: Asia/Tokyo, overlap: skip}, second: f, third: f}
  steps: {type: pipeline, steps: [p.second]}
plugs: [p.first -> steps.start, steps.complete -> p.third]
"""


@pytest.mark.slow
def test_the_due_time_of_a_local_run_is_in_the_zone_of_its_schedule(tmp_path: Path) -> None:
    (file := tmp_path / "due.yaml").write_text(RECIPE)
    assert Flow.run_local(file).results["p.third"] == ["+0900"]
