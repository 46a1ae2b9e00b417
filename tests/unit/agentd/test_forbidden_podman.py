"""An agent whose unit forbids podman reports that, and does not offer containers."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.needs import need

USER = "import os; os.geteuid = lambda: 1000; "
"""Whoever runs this test, it is about agents without root."""
SHOW = "from agentd.host.resources import measure_host as m; from pathlib import Path; "
SHOW += "r = m(Path('/')); print(repr(r.container_engine), repr(r.forbidden_engine))"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "variable", "is_restricted", "shown"),
    [
        ("podman", "", False, "'podman' ''"),
        ("podman", "", True, "'' 'podman'"),
        ("podman", "CONTAINER_HOST", True, "'podman' ''"),
        ("docker", "", True, "'docker' ''"),
    ],
)
def test_agent_reports_its_container_engine(
    tmp_path: Path, program: str, variable: str, is_restricted: bool, shown: str
) -> None:
    setpriv = shutil.which("setpriv")
    need(setpriv is not None, "setpriv")
    engine = tmp_path / program
    engine.write_text("#!/bin/sh\n")
    engine.chmod(0o755)
    environ = {"PATH": str(tmp_path), "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    restriction = [str(setpriv), "--no-new-privs"] if is_restricted else []
    done = subprocess.run(
        [*restriction, sys.executable, "-c", USER + SHOW],
        env=environ | ({variable: "unix:///run/podman.sock"} if variable else {}),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout.strip() == shown, done.stderr
