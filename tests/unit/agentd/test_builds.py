"""Building aside, alone, in bounded time, with a log."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from agentd.provisioning.builds import (
    BuildLog,
    build_lock,
    is_locked,
    run,
    staging_folder,
    tool_environment,
    unfinished_builds,
)
from flowctl.base.clock import SystemClock
from flowctl.errors import BuildFailed
from tests.support.inbox import TIMEOUT

CLOCK = SystemClock()


@pytest.fixture
def log(tmp_path: Path) -> BuildLog:
    log = BuildLog(tmp_path / "build.log", ["hunter2"])
    log.begin("test", CLOCK)
    return log


def test_folder_is_created_atomically(tmp_path: Path) -> None:
    with staging_folder(tmp_path / "good") as work:
        (work / "file").write_text("x")
        assert not (tmp_path / "good").exists()
    assert (tmp_path / "good" / "file").read_text() == "x"
    with pytest.raises(RuntimeError), staging_folder(tmp_path / "bad"):
        raise RuntimeError
    assert [path.name for path in tmp_path.iterdir()] == ["good"]


def test_failed_disk_write_leaves_no_build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    full = tmp_path / "bin" / "sync"
    full.parent.mkdir()
    full.write_text("#!/bin/sh\nexit 1\n")
    full.chmod(0o755)
    monkeypatch.setenv("PATH", str(full.parent), prepend=os.pathsep)
    with (
        pytest.raises(OSError, match="the build cannot be written to disk"),
        staging_folder(tmp_path / "x"),
    ):
        pass
    assert [path.name for path in tmp_path.iterdir()] == ["bin"]


def test_one_builder_builds_and_the_others_wait(tmp_path: Path) -> None:
    target = tmp_path / "x"
    with build_lock(target, clock=CLOCK):
        assert is_locked(target)
        with (
            pytest.raises(BuildFailed, match="has been building"),
            build_lock(target, clock=CLOCK, wait=0.0),
        ):
            pass
    assert not is_locked(target)
    assert not is_locked(tmp_path / "never")


def test_lock_of_a_killed_builder_is_released_and_its_files_are_removed(tmp_path: Path) -> None:
    target = tmp_path / "x"
    code = (
        "import os, sys, signal\nfrom pathlib import Path\n"
        "from agentd.provisioning.builds import build_lock, staging_folder\nfrom flowctl.base.clock import SystemClock\n"
        f"with build_lock(Path({str(target)!r}), clock=SystemClock()), staging_folder(Path({str(target)!r})):\n"
        "    os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    root = Path(__file__).resolve().parents[3]
    subprocess.run([sys.executable, "-c", code], check=False, timeout=TIMEOUT, cwd=root)
    assert len(list(unfinished_builds(tmp_path))) == 1
    with build_lock(target, clock=CLOCK):
        assert list(unfinished_builds(tmp_path)) == []


def test_program_output_is_logged_and_its_tail_is_reported(log: BuildLog) -> None:
    script = "for i in 1 2 3 4 5 6 7 8 9 10; do echo line $i hunter2; done; exit 3"
    with pytest.raises(BuildFailed) as caught:
        run(["sh", "-c", script], "the script", log=log, timeout=TIMEOUT)
    assert "the script failed: line 10 ***\nline 3 ***" in str(caught.value)
    assert str(caught.value).endswith("line 10 ***")
    assert caught.value.log == str(log.path)
    text = log.path.read_text()
    assert "line 1 ***" in text
    assert "hunter2" not in text
    assert run(["echo", "hello"], "echo", log=log, timeout=TIMEOUT) == "hello\n"


def test_a_program_that_hangs_is_ended_with_its_children(log: BuildLog) -> None:
    with pytest.raises(BuildFailed, match=r"took longer than 0\.2 s"):
        run(["sh", "-c", "sleep 300 & sleep 300"], "the script", log=log, timeout=0.2)


def test_missing_program_is_reported(log: BuildLog) -> None:
    with pytest.raises(BuildFailed, match="tool cannot be run: it is not installed on this host"):
        run(["/nowhere/tool"], "the tool", log=log, timeout=1)


def test_tools_see_no_credentials(monkeypatch: pytest.MonkeyPatch, log: BuildLog) -> None:
    monkeypatch.setenv("FLOWCTL_STATE", "postgresql://me:secret@db/x")
    monkeypatch.setenv("HTTPS_PROXY", "http://proxy:3128")
    seen = tool_environment()
    assert "FLOWCTL_STATE" not in seen
    assert seen["HTTPS_PROXY"] == "http://proxy:3128"
    assert seen["PATH"] == os.environ["PATH"]
    assert "secret" not in run(["env"], "env", log=log, timeout=TIMEOUT)


def test_long_log_is_restarted(log: BuildLog) -> None:
    log.write("x" * (1 << 20))
    log.begin("again", CLOCK)
    assert log.path.stat().st_size < 200


def test_program_with_endless_output_is_terminated(
    log: BuildLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agentd.provisioning.builds.MAX_OUTPUT", 1 << 20)
    with pytest.raises(BuildFailed, match="more than 1 MiB"):
        run(["yes", "x" * 1000], "it", log=log, timeout=TIMEOUT)


def test_failure_truncates_an_endless_line(log: BuildLog) -> None:
    command = [sys.executable, "-c", "print('x' * 10**6 + 'hunter2'); exit(1)"]
    with pytest.raises(BuildFailed) as caught:
        run(command, "it", log=log, timeout=TIMEOUT)
    assert str(caught.value).endswith("xxx***")
    assert len(str(caught.value)) < 10_000
