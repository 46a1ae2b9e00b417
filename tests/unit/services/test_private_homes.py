"""The temporary home of a killed process does not stay."""

import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from flowctl.services.local.private_instances import private_home

KILLED = """
import os
from flowctl.services.local.private_instances import private_home
with private_home(), private_home(keep=True) as kept:
    kept.paths.make()
    os.kill(os.getpid(), 9)
"""


def test_a_new_home_removes_only_those_of_killed_processes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (folder := tmp_path / "temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(folder))
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    with private_home():
        (used,) = folder.iterdir()
        assert (
            subprocess.run([sys.executable, "-c", KILLED], check=False).returncode
            == -signal.SIGKILL
        )
        (kept,) = (logs.parent for logs in folder.glob("*/logs"))
        (killed,) = {*folder.iterdir()} - {used, kept}
        with private_home():
            assert (used.exists(), kept.exists(), killed.exists()) == (True, True, False)
    assert [*folder.iterdir()] == [kept]
