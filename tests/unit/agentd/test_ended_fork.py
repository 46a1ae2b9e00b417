"""A forked worker that ends at once leaves no process that its agent could wait for."""

import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from agentd.machine.daemon_actions import RecordIdle, StartWorker
from agentd.machine.inputs import BuiltEnvironment, Key, StartFailed, Version
from agentd.supervisor import worker_processes
from agentd.supervisor.preloaded_process import SpareWorker
from agentd.supervisor.worker_processes import WorkerProcesses
from flowctl.base.config.settings import load
from tests.support.agent_transcript import make_assignment

KEY, NAME = Key("shop", "parse.deploy1"), "h1.shop.parse.worker.1"


class Preloaded:
    """Forks workers that have ended before their agent looks at them."""

    def __init__(self, *_: Any) -> None: ...

    def prepare(self) -> None: ...

    def fork(self, _agent: str, python: str, _log: str) -> SpareWorker:
        ours, theirs = socket.socketpair()
        theirs.close()
        with subprocess.Popen([sys.executable, "-S", "-c", ""]) as ended:
            return SpareWorker(ended.pid, "token", python, ours)


def test_the_agent_starts_it_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker_processes, "PreloadedProcess", Preloaded)
    settings = load({"FLOWCTL_HOME": str(tmp_path), "HOME": str(tmp_path)})
    workers = WorkerProcesses(settings, "h1", program=(), environ={}, preloaded=("fork",))
    workers.record_idle(RecordIdle(KEY, NAME, served="v1"))
    order = StartWorker(
        key=KEY, name=NAME, version=Version(1, 0), environment=BuiltEnvironment(python="python3"),
        assignment=make_assignment(), restarts=0,
    )  # fmt: skip
    assert workers.start(order) == StartFailed(KEY, "the worker ended while it started")
    assert not list(workers.folder.glob("*.worker")), "it is not registered any more"
