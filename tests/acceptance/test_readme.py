"""The first flow of the README prints what the README shows."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster_fixtures import start_cluster
from tests.support.pages import FENCE, ROOT


def test_the_first_flow_runs_as_shown(request: pytest.FixtureRequest, tmp_path: Path) -> None:
    (kind, code), (_, session) = FENCE.findall((ROOT / "README.md").read_text())
    assert kind == "python"
    folder = tmp_path / "first"
    folder.mkdir()
    (folder / "shop.py").write_text(code)
    (start, _), *steps = re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", session, re.MULTILINE)
    assert start == "flowctl up -d"
    assert sum(bool(expected) for _, expected in steps) == 2
    cluster = start_cluster(request, home=tmp_path / "home")
    env = {**cluster.env, "PATH": f"{Path(sys.executable).parent}:{cluster.env['PATH']}"}
    for command, expected in steps:
        done = subprocess.run(
            ["sh", "-c", command], cwd=folder, env=env, text=True, capture_output=True,
            check=False, timeout=120,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        assert not expected or done.stdout == expected
