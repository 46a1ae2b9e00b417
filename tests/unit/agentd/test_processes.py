import os
import select
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from agentd.host import processes
from agentd.host.processes import Identity
from agentd.system import linux
from tests.support.inbox import TIMEOUT, until

SLEEP = [sys.executable, "-S", "-c", "import time; print('up', flush=True); time.sleep(100)"]


def _spawn(tmp_path: Path, *command: str) -> int:
    return processes.spawn(list(command), {"PATH": "/bin"}, tmp_path / "logs" / "w.log")


def _end(pidfd: int) -> int | None:
    assert select.select([pidfd], [], [], TIMEOUT)[0], "did not end"
    return processes.reap(pidfd)


def _sleep(tmp_path: Path, *words: str) -> int:
    """Start a process that sleeps, and wait until it has really begun."""
    pid = _spawn(tmp_path, *SLEEP, *words)
    until(lambda: "up" in (tmp_path / "logs" / "w.log").read_text(), "it begins")
    return pid


@pytest.fixture
def sleeper(tmp_path: Path) -> Iterator[int]:
    pid = _sleep(tmp_path, "t1")
    yield pid
    pidfd = linux.pidfd_open(pid)
    processes.send(pidfd, signal.SIGKILL)
    assert _end(pidfd) == -signal.SIGKILL


def test_process_identity_matches_only_that_process(sleeper: int) -> None:
    identity = processes.identify(sleeper)
    assert identity is not None
    assert identity.boot_id == processes.boot_id()
    pidfd = processes.open_pidfd(identity)
    assert pidfd is not None
    os.close(pidfd)
    assert processes.open_pidfd(Identity(identity.boot_id, sleeper, identity.started + 1)) is None


def test_a_token_is_found_among_the_arguments(sleeper: int) -> None:
    assert processes.has_token(sleeper, "t1") is True
    assert processes.has_token(sleeper, "t") is False
    assert processes.has_token(2**22 + 1, "t1") is None


def test_process_leads_a_new_session(sleeper: int) -> None:
    assert os.getsid(sleeper) == sleeper


def test_unused_pid_matches_no_process() -> None:
    assert processes.identify(2**22 + 1) is None
    assert processes.open_pidfd(Identity(processes.boot_id(), 2**22 + 1, 1)) is None


def test_unreaped_zombie_does_not_count_as_alive(tmp_path: Path) -> None:
    pid = _spawn(tmp_path, "/bin/true")
    pidfd = linux.pidfd_open(pid)
    assert select.select([pidfd], [], [], TIMEOUT)[0]
    assert processes.identify(pid) is None
    processes.send(pidfd, signal.SIGKILL)
    assert processes.reap(pidfd) == 0
    with pytest.raises(ChildProcessError):
        os.waitpid(pid, os.WNOHANG)


@pytest.mark.parametrize(("code", "expected"), [("raise SystemExit(3)", 3), ("os.abort()", -6)])
def test_exit_status_is_reported(tmp_path: Path, code: str, expected: int) -> None:
    pid = _spawn(tmp_path, sys.executable, "-S", "-c", f"import os; {code}")
    assert _end(linux.pidfd_open(pid)) == expected


def test_foreign_process_has_no_exit_status(sleeper: int) -> None:
    pidfd = linux.pidfd_open(os.getppid())
    assert processes.reap(pidfd) is None


def test_output_goes_to_a_private_log(tmp_path: Path) -> None:
    for text in ("one", "two"):
        pid = _spawn(tmp_path, "/bin/sh", "-c", f"echo {text}; echo err >&2")
        assert _end(linux.pidfd_open(pid)) == 0
    log = tmp_path / "logs" / "w.log"
    assert log.read_text() == "one\nerr\ntwo\nerr\n"
    assert log.stat().st_mode & 0o077 == 0


def test_start_failure_is_reported(tmp_path: Path) -> None:
    with pytest.raises(OSError, match="No such file"):
        _spawn(tmp_path, "/no/such/program")


def test_descriptors_do_not_leak(tmp_path: Path) -> None:
    before = processes.count_descriptors()
    for _ in range(20):
        assert _end(linux.pidfd_open(_spawn(tmp_path, "/bin/true"))) == 0
    # Something of an earlier test may be closed meanwhile.
    assert processes.count_descriptors() <= before


def test_scan_finds_only_processes_whose_last_argument_is_in_the_folder(tmp_path: Path) -> None:
    folder = tmp_path / "agent"
    path = folder / "w.json"
    pid = _sleep(tmp_path, str(path))
    pidfd = linux.pidfd_open(pid)
    assert list(processes.scan(folder)) == [(pid, path)]
    assert list(processes.scan(tmp_path)) == []
    processes.send(pidfd, signal.SIGKILL)
    assert _end(pidfd) == -9


def test_a_portable_build_of_python_starts_and_ends_processes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("os.pidfd_open", "os.P_PIDFD", "os.posix_spawn", "signal.pidfd_send_signal"):
        monkeypatch.delattr(name, raising=False)
    identity = processes.identify(_sleep(tmp_path))
    assert identity is not None
    pidfd = processes.open_pidfd(identity)
    assert pidfd is not None
    processes.send(pidfd, signal.SIGTERM)
    assert _end(pidfd) == -signal.SIGTERM


def test_the_exit_code_outlasts_the_start_of_other_programs(tmp_path: Path) -> None:
    pidfd = linux.pidfd_open(_spawn(tmp_path, "/bin/false"))
    assert select.select([pidfd], [], [], TIMEOUT)[0]
    assert _end(linux.pidfd_open(_spawn(tmp_path, "/bin/true"))) == 0
    assert processes.reap(pidfd) == 1
