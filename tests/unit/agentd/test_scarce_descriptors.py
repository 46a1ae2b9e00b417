"""Starts of executors that fail because descriptors are scarce: none of them must stay open."""

import os
import resource
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from agentd.containers.launch import ContainedExecutor
from agentd.containers.waiting import StartFailed
from agentd.execution.launch import spawn
from agentd.worker.executors.process import Permits


class FailingContainer:
    """A container that the engine does not start."""

    def connection(self) -> None:
        raise StartFailed("no such image")

    def close(self) -> None: ...


def _permits() -> None:
    permits = Permits()
    permits.hand_over()
    permits.close()


def _executor() -> None:
    started = spawn(sys.executable, env={}, cwd="/")
    started.reap()
    _close(started)


def _start_contained() -> None:
    container: Any = FailingContainer()
    started = ContainedExecutor(container, env={}, permits=0)
    started._starter.join()
    _close(started)


def _close(started: Any) -> None:
    with closing(started.link):
        os.close(started.stdout)
        os.close(started.stderr)


def _open() -> set[Path]:
    listed = list(Path("/proc/self/fd").iterdir())
    return {number for number in listed if number.exists()}  # not that of the list itself


@pytest.mark.parametrize("start", [_permits, _executor, _start_contained])
def test_a_failed_start_leaves_no_descriptor_open(start: Callable[[], None]) -> None:
    before, (soft, hard) = _open(), resource.getrlimit(resource.RLIMIT_NOFILE)
    failures = 0
    for limit in range(3, soft):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            start()
            break
        except OSError:
            failures += 1
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert _open() == before
    assert failures
