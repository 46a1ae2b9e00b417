"""The roster with real processes: start, find again, let go; strangers are never touched."""

import os
import select
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import psutil
import pytest

from agentd.execution.launch import is_marked
from agentd.host import processes
from agentd.host.processes import Identity
from agentd.machine.daemon_actions import StartWorker
from agentd.machine.inputs import (
    Adopted,
    BuiltEnvironment,
    Key,
    Started,
    StartFailed,
    Version,
    WorkerGone,
)
from agentd.supervisor.worker_processes import UNKNOWN_VERSION, WorkerProcesses
from agentd.supervisor.worker_registry import RegistryEntry, WorkerRegistry
from flowctl.base.config.settings import Settings, load
from flowctl.base.system import wakeup
from tests.support.agent_transcript import make_assignment
from tests.support.inbox import TIMEOUT, until

STAND_IN = str(Path(__file__).with_name("fake_worker.py"))
KEY = Key("shop", "parse.deploy1")
NAME = "h1.shop.parse.worker.1"


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return load({"FLOWCTL_HOME": str(tmp_path), "HOME": str(tmp_path)})


@pytest.fixture
def new(settings: Settings) -> Iterator[Callable[..., WorkerProcesses]]:
    rosters = []

    def make(manner: str = "calm", python: str = sys.executable) -> WorkerProcesses:
        worker_processes = WorkerProcesses(
            settings, "h1", program=(python, "-S", STAND_IN, manner), environ=dict(os.environ)
        )
        rosters.append(worker_processes)
        return worker_processes

    yield make
    for _pid, _path in processes.scan(rosters[0].folder):
        os.kill(_pid, signal.SIGKILL)
    for worker_processes in rosters:
        for process in worker_processes._processes.values():
            select.select([process.pidfd], [], [], TIMEOUT)
            processes.reap(process.pidfd)


def _order(name: str = NAME) -> StartWorker:
    return StartWorker(
        key=KEY,
        name=name,
        version=Version(1, 0),
        environment=BuiltEnvironment(python=sys.executable, commit="c0ffee"),
        assignment=make_assignment(),
        restarts=4,
    )


def _start(worker_processes: WorkerProcesses) -> int:
    started = worker_processes.start(_order())
    assert isinstance(started, Started), started
    return started.pid


def _await_report(worker_processes: WorkerProcesses) -> None:
    until(lambda: NAME in worker_processes.read_reports(), "a report")


def _serves(worker_processes: WorkerProcesses) -> int:
    """Start a worker and wait for its report: for a moment after a spawn, a process has no name."""
    pid = _start(worker_processes)
    _await_report(worker_processes)
    return pid


def _await_end(worker_processes: WorkerProcesses) -> None:
    assert select.select([worker_processes.pidfd(KEY)], [], [], TIMEOUT)[0]


def test_worker_lifecycle_from_start_to_exit(
    new: Callable[..., WorkerProcesses], settings: Settings
) -> None:
    worker_processes = new()
    pid = _start(worker_processes)
    _await_report(worker_processes)
    report = worker_processes.read_reports()[NAME]
    assert (report.pid, report.executors) == (pid, 2)
    worker_processes.drain(KEY)
    _await_end(worker_processes)
    exited = worker_processes.reap(KEY)
    assert (exited.code, exited.tail) == (0, f"stand-in for {NAME}")
    assert list(worker_processes.folder.iterdir()) == []
    worker_processes.drain(KEY)


def test_crash_is_reported_with_the_last_output(new: Callable[..., WorkerProcesses]) -> None:
    worker_processes = new("crash")
    _start(worker_processes)
    _await_end(worker_processes)
    exited = worker_processes.reap(KEY)
    assert exited.code == 3
    assert exited.tail.endswith("boom")


def test_restarted_agent_adopts_the_worker(new: Callable[..., WorkerProcesses]) -> None:
    pid = _serves(new())
    worker_processes = new()
    (found,) = worker_processes.recover()
    assert found == Adopted(
        key=KEY,
        name=NAME,
        pid=pid,
        version=Version(1, 0),
        environment=_order().environment,
        restarts=4,
    )
    worker_processes.kill(KEY)
    _await_end(worker_processes)


def test_worker_spawned_but_not_recorded_is_found_by_its_token(
    new: Callable[..., WorkerProcesses],
) -> None:
    worker_processes = new()
    pid = _serves(worker_processes)
    journal = WorkerRegistry(worker_processes.folder)
    (entry,) = journal.read()
    journal.write(msgspec.structs.replace(entry, identity=None))
    (found,) = new().recover()
    assert isinstance(found, Adopted)
    assert found.pid == pid
    (again,) = journal.read()
    assert again.identity == entry.identity


def test_a_worker_whose_record_is_lost_is_found_and_of_unknown_version(
    new: Callable[..., WorkerProcesses],
) -> None:
    worker_processes = new()
    pid = _serves(worker_processes)
    WorkerRegistry(worker_processes.folder).delete(NAME)
    (found,) = new().recover()
    assert isinstance(found, Adopted)
    assert (found.pid, found.version, found.environment) == (pid, UNKNOWN_VERSION, None)


def test_worker_that_exited_meanwhile_is_reported_as_dead(
    new: Callable[..., WorkerProcesses],
) -> None:
    worker_processes = new()
    pid = _start(worker_processes)
    os.kill(pid, signal.SIGKILL)
    _await_end(worker_processes)
    assert list(new().recover()) == [WorkerGone(KEY, NAME)]
    assert list(new().recover()) == []
    assert list(worker_processes.folder.iterdir()) == []


@pytest.mark.parametrize("foreign", ["pid", "boot", "token"])
def test_unrelated_process_is_never_touched(
    new: Callable[..., WorkerProcesses], foreign: str
) -> None:
    """Journal entries that name a living process which is not our worker."""
    worker_processes = new()
    with subprocess.Popen(
        [sys.executable, "-S", "-c", "input()"], stdin=subprocess.PIPE
    ) as stranger:
        identity = processes.identify(stranger.pid)
        assert identity is not None
        seen = {
            "pid": Identity(identity.boot_id, identity.pid, identity.started - 1),
            "boot": Identity("another boot", identity.pid, identity.started),
            "token": identity,
        }[foreign]
        WorkerRegistry(worker_processes.folder).write(
            RegistryEntry(
                name=NAME,
                key=KEY,
                token="t",
                version=Version(1, 0),
                environment=None,
                identity=seen,
            )
        )
        assert list(worker_processes.recover()) == [WorkerGone(KEY, NAME)]
        worker_processes.kill(KEY)
        assert stranger.poll() is None
        stranger.communicate(b"\n", timeout=TIMEOUT)
        assert stranger.returncode == 0


def test_a_start_that_fails_leaves_nothing(new: Callable[..., WorkerProcesses]) -> None:
    worker_processes = new(python="/no/such/python")
    answer = worker_processes.start(_order())
    assert isinstance(answer, StartFailed)
    assert "No such file" in answer.reason
    assert list(worker_processes.folder.iterdir()) == []


def test_secrets_stay_in_private_files_and_environments(
    new: Callable[..., WorkerProcesses],
) -> None:
    worker_processes = new()
    pid = _start(worker_processes)
    _await_report(worker_processes)
    environment = Path(f"/proc/{pid}/environ").read_bytes().decode().split("\0")
    names = {line.partition("=")[0] for line in environment}
    assert {"FLOWCTL_STATE", "FLOWCTL_BROKER", "PATH"} <= names
    assert "NOTIFY_SOCKET" not in names
    assert "VIRTUAL_ENV" not in names
    for path in worker_processes.folder.glob("*.json"):
        assert path.stat().st_mode & 0o077 == 0
    assert worker_processes.folder.stat().st_mode & 0o077 == 0


@pytest.mark.slow
def test_thirty_workers_leave_no_descriptor_and_no_zombie(
    new: Callable[..., WorkerProcesses],
) -> None:
    worker_processes = new("crash")
    before = processes.count_descriptors()
    for _ in range(30):
        pid = _start(worker_processes)
        _await_end(worker_processes)
        worker_processes.reap(KEY)
        assert not Path(f"/proc/{pid}").exists()
    # Something of an earlier test may be closed meanwhile.
    assert processes.count_descriptors() <= before


def test_workers_are_woken_through_their_wakeup_pipes(new: Callable[..., WorkerProcesses]) -> None:
    worker_processes = new()
    _start(worker_processes)
    worker_processes.notify_workers()  # nobody listens yet
    identity = msgspec.json.decode((worker_processes.folder / f"{NAME}.json").read_bytes())
    wakeup_pipe = wakeup.open_pipe(Path(identity["bell"]))
    assert not select.select([wakeup_pipe], [], [], 0)[0]
    worker_processes.notify_workers()
    assert select.select([wakeup_pipe], [], [], TIMEOUT)[0]
    wakeup.drain(wakeup_pipe)
    assert not select.select([wakeup_pipe], [], [], 0)[0]
    os.close(wakeup_pipe)
    worker_processes.kill(KEY)
    _await_end(worker_processes)
    worker_processes.reap(KEY)
    assert not Path(identity["bell"]).exists()


def test_failure_to_write_a_heartbeat_is_detected(
    new: Callable[..., WorkerProcesses], settings: Settings
) -> None:
    worker_processes = new()
    assert worker_processes.renew_heartbeat()
    alive = settings.paths.run / "agentd-h1.alive"
    assert alive.stat().st_size > 0
    alive.unlink()
    alive.mkdir()
    assert not worker_processes.renew_heartbeat()


def test_only_processes_left_by_a_killed_worker_are_terminated(
    new: Callable[..., WorkerProcesses],
) -> None:
    worker_processes = new("parent")
    pid = _start(worker_processes)
    _await_report(worker_processes)
    (entry,) = WorkerRegistry(worker_processes.folder).read()
    family = {p for p in psutil.pids() if is_marked(p, entry.token)}
    assert len(family) == 1
    scratch = worker_processes.folder / f"{NAME}.scratch"
    scratch.mkdir()
    (scratch / "file").write_text("x")
    other = {"FLOWCTL_EXECUTOR": "another token"}
    with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, env=other) as stranger:
        os.kill(pid, signal.SIGKILL)
        _await_end(worker_processes)
        worker_processes.reap(KEY)
        until(lambda: not any(processes.identify(member) for member in family), "they end")
        assert stranger.poll() is None
    assert list(worker_processes.folder.iterdir()) == []
