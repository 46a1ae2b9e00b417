"""Workers that are forked look to an agent like those that it starts as programs."""

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from agentd.__main__ import PRELOADED
from agentd.execution.fork_requests import SpareKind
from agentd.host import processes
from agentd.supervisor import preloaded_process
from agentd.supervisor.preloaded_process import PreloadedProcess
from tests.support.cluster import has_ended, until


@pytest.fixture
def preloaded(tmp_path: Path) -> Iterator[PreloadedProcess]:
    """A process without work: the assignments of its workers are pipes, which they wait for."""
    environment = {
        "PATH": os.environ["PATH"], "FLOWCTL_HOME": str(tmp_path / "home"),
        "PYTHONPATH": str(Path(processes.__file__).parent.parent),
    }  # fmt: skip
    made = PreloadedProcess(PRELOADED, environment)
    made.prepare()
    yield made
    made.close()


def test_a_forked_worker_is_found_by_its_token_and_its_assignment(
    preloaded: PreloadedProcess, tmp_path: Path
) -> None:
    folder, log = tmp_path / "run", tmp_path / "logs" / "worker.log"
    folder.mkdir()
    assignment = folder / "worker.json"
    os.mkfifo(assignment)
    spare = until(lambda: preloaded.fork("h1", SpareKind()), "the modules are imported")
    pid, worker = spare.pid, psutil.Process(spare.pid)
    assert processes.has_token(pid, spare.token)
    assert not processes.has_token(pid, spare.token[:-1])
    assert not list(processes.scan(folder))
    spare.begin(assignment, log)
    until(lambda: (pid, assignment) in processes.scan(folder), "it shows its assignment")
    assert processes.has_token(pid, spare.token)
    assert os.getsid(pid) == pid
    assert [word for word in worker.parent().cmdline() if word][-1] == "agentd.worker.preloaded"
    until(lambda: open_for_writing(assignment), "it reads its assignment")
    until(lambda: has_ended(worker), "it ends without one")
    assert "invalid assignment file" in log.read_text()


def test_a_dismissed_spare_ends_with_its_executor(preloaded: PreloadedProcess) -> None:
    spare = until(
        lambda: preloaded.fork("h1", SpareKind(sys.executable)), "the modules are imported"
    )
    worker = psutil.Process(spare.pid)
    (executor,) = until(worker.children, "it starts an executor")
    assert not spare.has_ended()
    spare.dismiss()
    until(lambda: has_ended(worker) and has_ended(executor), "both end")


def test_a_worker_that_its_agent_does_not_know_ends(
    preloaded: PreloadedProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    until(lambda: preloaded.fork("h1", SpareKind()), "the modules are imported").dismiss()
    request_fork, forked = preloaded._request_fork, []

    def fail(*arguments: Any) -> int:
        forked.append(psutil.Process(request_fork(*arguments)))
        raise TimeoutError

    monkeypatch.setattr(preloaded, "_request_fork", fail)
    assert preloaded.fork("h1", SpareKind()) is None
    until(lambda: has_ended(forked[0]), "it ends")
    monkeypatch.undo()
    preloaded.prepare()
    until(lambda: preloaded.fork("h1", SpareKind()), "another process forks").dismiss()


def test_the_exit_code_of_a_forked_worker_is_known_once(
    preloaded: PreloadedProcess, tmp_path: Path
) -> None:
    log = tmp_path / "worker.log"
    failing = until(lambda: preloaded.fork("h1", SpareKind(), str(log)), "the modules are imported")
    killed = preloaded.fork("h1", SpareKind(), str(log))
    assert killed
    workers = [psutil.Process(failing.pid), psutil.Process(killed.pid)]
    failing.begin(tmp_path / "missing.json", log)
    workers[1].kill()
    until(lambda: all(map(has_ended, workers)), "both end")
    killed.dismiss()
    assert preloaded.exit_code(killed.pid) == -signal.SIGKILL
    assert preloaded.exit_code(failing.pid) == 1
    assert preloaded.exit_code(failing.pid) is None


def test_workers_are_forked_from_the_files_that_are_installed_now(
    preloaded: PreloadedProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    def parent_of_next_worker() -> int:
        preloaded.prepare()
        spare = until(lambda: preloaded.fork("h1", SpareKind()), "the modules are imported")
        with spare.line:
            return psutil.Process(spare.pid).ppid()

    first = parent_of_next_worker()
    assert parent_of_next_worker() == first
    monkeypatch.setattr(preloaded_process, "_installation", lambda: (1, 1))
    assert parent_of_next_worker() != first


def test_no_worker_waits_for_a_process_that_cannot_load(caplog: pytest.LogCaptureFixture) -> None:
    broken = PreloadedProcess([sys.executable, "-S", "-c", ""], {})
    broken.prepare()
    until(lambda: not broken.is_loading(), "it ends")
    broken.prepare()
    assert not broken.is_loading(), "it is not started again at once"
    assert broken.fork("h1", SpareKind()) is None
    assert "so they start as new programs" in caplog.text


def open_for_writing(pipe: Path) -> bool:
    """Open and close a pipe if another process reads it."""
    try:
        os.close(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK))
    except OSError:
        return False
    return True
