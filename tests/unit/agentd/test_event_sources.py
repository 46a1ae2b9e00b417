import signal
import sys
import threading
from pathlib import Path
from queue import SimpleQueue

import pytest

from agentd.host import processes
from agentd.machine.daemon_actions import BuildEnvironment
from agentd.machine.inputs import BuildFailure, Built, BuiltEnvironment, Key, Version
from agentd.supervisor.event_sources import (
    BUILDS_AT_ONCE,
    Builders,
    ProcessEnded,
    QueueItem,
    SignalReceived,
    StatusFileChanged,
    Watcher,
)
from agentd.system import linux
from agentd.worker.call.status_file import notify_agent
from flowctl.errors import BuildFailed
from flowctl.model.cluster.placement import Assignment
from tests.support.agent_transcript import make_assignment
from tests.support.inbox import TIMEOUT

KEY = Key("shop", "parse.deploy1")
ORDER = BuildEnvironment(KEY, Version(1, 0), make_assignment())
SITE = BuiltEnvironment(python="/env/bin/python")


def _order(build: object) -> object:
    events: SimpleQueue[QueueItem] = SimpleQueue()
    Builders(build, events).build(ORDER)  # type: ignore[arg-type]
    answer = events.get(timeout=TIMEOUT)
    for thread in threading.enumerate():
        if thread.name.startswith("build "):
            thread.join(TIMEOUT)
    return answer


def test_build_returns_its_site() -> None:
    assert _order(lambda _: SITE) == Built(KEY, Version(1, 0), SITE)


def test_failed_build_returns_reason_remedy_and_log() -> None:
    def build(_: Assignment) -> BuiltEnvironment:
        raise BuildFailed("pip ended with code 1", log="/logs/b.log", remedy="see the index")

    reason = "build: pip ended with code 1\nsee the index\nlog: /logs/b.log"
    assert _order(build) == BuildFailure(KEY, Version(1, 0), reason)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_unexpected_build_error_is_also_returned() -> None:
    def build(_: Assignment) -> BuiltEnvironment:
        raise ZeroDivisionError

    answer = _order(build)
    assert isinstance(answer, BuildFailure)
    assert "unexpected error" in answer.reason


def test_concurrent_builds_are_limited() -> None:
    events: SimpleQueue[QueueItem] = SimpleQueue()
    entered, go = threading.Semaphore(0), threading.Event()
    running: list[int] = []
    most: list[int] = []

    def build(_: Assignment) -> BuiltEnvironment:
        running.append(1)
        most.append(len(running))
        entered.release()
        go.wait(TIMEOUT)
        running.pop()
        return SITE

    builders = Builders(build, events)
    for _ in range(5):
        builders.build(ORDER)
    for _ in range(BUILDS_AT_ONCE):
        assert entered.acquire(timeout=TIMEOUT)
    go.set()
    for _ in range(5):
        events.get(timeout=TIMEOUT)
    assert max(most) == BUILDS_AT_ONCE


def test_exits_and_signals_arrive_in_one_queue(tmp_path: Path) -> None:
    events: SimpleQueue[QueueItem] = SimpleQueue()
    watcher = Watcher(events)
    before = signal.getsignal(signal.SIGUSR1)
    watcher.watch_signals(signal.SIGUSR1)
    watcher.start()
    try:
        pid = processes.spawn([sys.executable, "-S", "-c", ""], {}, tmp_path / "log")
        pidfd = linux.pidfd_open(pid)
        watcher.watch(pidfd, KEY)
        assert events.get(timeout=TIMEOUT) == ProcessEnded(KEY)
        assert processes.reap(pidfd) == 0
        handler = signal.signal(
            signal.SIGHUP, lambda *_: None
        )  # has nothing to do with the watcher
        signal.raise_signal(signal.SIGHUP)
        signal.signal(signal.SIGHUP, handler)
        signal.raise_signal(signal.SIGUSR1)
        assert events.get(timeout=TIMEOUT) == SignalReceived(signal.SIGUSR1)
        assert events.empty()
    finally:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGUSR1, before)


def test_worker_wakeup_works_with_or_without_a_listener(tmp_path: Path) -> None:
    status, results = tmp_path / "agentd-a1" / "w.status", SimpleQueue[QueueItem]()
    notify_agent(str(status))
    for _ in range(2):  # the pipe of an earlier life is used again
        watcher = Watcher(results)
        watcher.watch_pipe(tmp_path / "agentd-a1.bell")
        watcher.start()
    notify_agent(str(status))
    assert results.get(timeout=TIMEOUT) == StatusFileChanged()
