"""The command behind `make simulate`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulation.series import SERIES


@pytest.mark.slow
def test_the_command_runs_a_flow_of_each_series():
    counts = [word for name in SERIES for word in (f"--{name}", "1")]
    done = subprocess.run(
        [sys.executable, "-m", "tests.simulation", *counts, "--first", "4", "--jobs", "1"],
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stderr == ""
    assert done.stdout.count(" 0 failed") == len(SERIES), done.stdout
