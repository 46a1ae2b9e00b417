"""Healthy work resumes within seconds after each fault and release, and no order is lost."""

from pathlib import Path

from tests.chaos import recoveries


def test_one_round_of_faults_and_releases_meets_its_goals(tmp_path: Path) -> None:
    report = recoveries.run("embedded", tmp_path, seed=1)
    assert not report.problems, "\n".join(report.lines())
    assert report.seconds.keys() == recoveries.GOALS.keys()
