"""The end of a private home whose agent was killed."""

import json
import signal
import subprocess
import sys
from pathlib import Path

from flowctl.services.local.private_instances import end_workers


def test_only_workers_of_this_home_are_killed(tmp_path: Path) -> None:
    (folder := tmp_path / "agentd-local").mkdir()
    command = [sys.executable, "-uc", "import sys; print('started'); sys.stdin.read()"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with (
        subprocess.Popen([*command, folder / "own.status"], **pipes) as own,
        subprocess.Popen(command, **pipes) as other,
    ):
        # Popen returns before the kernel shows the arguments of the new program.
        assert own.stdout.readline() == other.stdout.readline() == b"started\n"
        (folder / "own.status").write_text(json.dumps({"pid": own.pid}))
        (folder / "reused.status").write_text(json.dumps({"pid": other.pid}))
        (folder / "cut.status").write_text("{")
        end_workers(tmp_path)
        assert own.wait(30) == -signal.SIGKILL
    assert other.returncode == 0
