"""Processes without HOME, of a user that is not in /etc/passwd, as containers start them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.needs import need

pytestmark = pytest.mark.slow("systemd")

BIN = Path(sys.executable).parent
PROGRAMS = {
    "flowctl": [str(BIN / "flowctl"), "info"],
    "agentd": [str(BIN / "agentd")],
    "schedulerd": [str(BIN / "schedulerd")],
    "python": [sys.executable, "-c", "from flowctl import Flow\nwith Flow('x') as f: f.a.b(1)"],
}


def run(words: list[str], **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a program as user 12345, who has no name."""
    nameless = ["unshare", "--user", "--map-user=12345"]
    try:
        can = subprocess.run([*nameless, "true"], capture_output=True, check=False).returncode == 0
    except FileNotFoundError:
        can = False
    need(can, "the right to run unshare --user", "")
    hidden = ("HOME", "USER", "LOGNAME", "XDG_", "FLOWCTL_")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(hidden)}
    return subprocess.run(
        [*nameless, *words], env=kept | variables, capture_output=True, text=True, check=False,
        timeout=120,
    )  # fmt: skip


@pytest.mark.parametrize("program", PROGRAMS)
def test_missing_home_error_names_the_variable(program: str) -> None:
    done = run(PROGRAMS[program])
    assert done.returncode != 0
    sentence = next(line for line in done.stderr.splitlines() if "user 12345" in line)
    assert "FLOWCTL_HOME" in sentence
    assert ("Traceback" in done.stderr) is (program == "python")


def test_flowctl_home_alone_is_sufficient(tmp_path: Path) -> None:
    done = run(PROGRAMS["flowctl"], FLOWCTL_HOME=str(tmp_path / "home"))
    assert (done.returncode, done.stderr) == (0, "")
    assert str(tmp_path / "home") in done.stdout
