"""What was started is found again by pid and start time, and a stranger never signalled."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import msgspec
import pytest

from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import load
from flowctl.errors import Conflict, TimedOut
from flowctl.services.control import open_control
from flowctl.services.daemons import local_daemons


@pytest.fixture
def sleeper() -> Iterator[local_daemons.Member]:
    """A process of ours that does nothing."""
    child = subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"])
    yield local_daemons.Member(
        name="a1",
        program="agentd",
        pid=child.pid,
        started=local_daemons.start_of(child.pid),
        log="/none",
    )
    child.kill()
    child.wait()


def test_a_member_is_alive_while_its_process_is(sleeper: local_daemons.Member) -> None:
    assert local_daemons.is_alive(sleeper)
    os.kill(sleeper.pid, signal.SIGKILL)
    os.waitid(os.P_PID, sleeper.pid, os.WEXITED | os.WNOWAIT)
    assert not local_daemons.is_alive(sleeper), "a zombie does not run"


def test_process_with_a_reused_pid_is_not_a_member(sleeper: local_daemons.Member) -> None:
    stranger = msgspec.structs.replace(sleeper, started="1")
    local_daemons.signal_member(stranger, signal.SIGKILL)
    assert local_daemons.is_alive(sleeper)


def test_a_member_without_a_start_time_is_never_alive() -> None:
    nobody = local_daemons.Member(name="a", program="agentd", pid=2**22 + 1, started="", log="")
    assert not local_daemons.is_alive(nobody)


def test_stopping_ends_members_and_forgets_them(
    sleeper: local_daemons.Member, tmp_path: Path
) -> None:
    paths = load({"FLOWCTL_HOME": str(tmp_path)}).paths
    paths.make()
    local_daemons.record_file(paths).write_bytes(msgspec.json.encode([sleeper]))
    assert local_daemons.alive(paths) == [sleeper]
    assert local_daemons.stop(paths, [sleeper], SystemClock()) == []
    assert not local_daemons.is_alive(sleeper)
    assert local_daemons.recorded_daemons(paths) == []


def test_running_member_stays_recorded_when_another_is_stopped(
    sleeper: local_daemons.Member, tmp_path: Path
) -> None:
    paths = load({"FLOWCTL_HOME": str(tmp_path)}).paths
    paths.make()
    gone = msgspec.structs.replace(sleeper, name="a2", pid=2**22 + 1)
    local_daemons.record_file(paths).write_bytes(msgspec.json.encode([sleeper, gone]))
    local_daemons.stop(paths, [gone], SystemClock())
    assert local_daemons.alive(paths) == [sleeper]


@pytest.mark.parametrize(
    ("agents", "concurrency", "is_refused"),
    [((), 0, False), (("a1",), 8, False), (("a1", "a2"), 0, True), ((), 4, True)],
)
def test_running_daemons_with_other_options_are_a_conflict(
    sleeper: local_daemons.Member,
    tmp_path: Path,
    agents: tuple[str, ...],
    concurrency: int,
    is_refused: bool,
) -> None:
    paths = load({"FLOWCTL_HOME": str(tmp_path)}).paths
    paths.make()
    local_daemons.check_same_options(paths, agents, concurrency)
    offering = msgspec.structs.replace(sleeper, options=("--name", "a1", "--cpus", "8"))
    local_daemons.record_file(paths).write_bytes(msgspec.json.encode([offering]))
    with pytest.raises(Conflict) if is_refused else nullcontext():
        local_daemons.check_same_options(paths, agents, concurrency)


def test_the_daemons_of_another_context_are_left_alone(
    sleeper: local_daemons.Member, tmp_path: Path
) -> None:
    environ = {"FLOWCTL_HOME": str(tmp_path)}
    paths = load(environ).paths
    paths.make()
    paths.config.write_text(
        '[contexts.prod]\nstate = "postgresql://me@db/flow"\nbroker = "amqp://me@mq/"\n'
    )
    local = msgspec.structs.replace(sleeper, logins=("", ""))
    local_daemons.record_file(paths).write_bytes(msgspec.json.encode([local]))
    local_daemons.check_same_cluster(load(environ, {"context": "default"}))
    local_daemons.check_same_cluster(load(environ | {"FLOWCTL_CONTEXT": "prod"}))
    with pytest.raises(Conflict, match="do not belong to context prod"):
        local_daemons.check_same_cluster(load(environ, {"context": "prod"}))


def test_damaged_record_is_ignored(tmp_path: Path) -> None:
    paths = load({"FLOWCTL_HOME": str(tmp_path)}).paths
    paths.make()
    local_daemons.record_file(paths).write_text("{")
    assert local_daemons.recorded_daemons(paths) == []


def test_last_output_of_a_daemon(tmp_path: Path, sleeper: local_daemons.Member) -> None:
    log = tmp_path / "a.log"
    log.write_text("first\nwhy it ended\n\n")
    assert (
        local_daemons.last_words(msgspec.structs.replace(sleeper, log=str(log))) == "why it ended"
    )
    assert local_daemons.last_words(sleeper) == "it wrote no log"


def test_start_timeout_suggests_doctor(sleeper: local_daemons.Member, tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        with pytest.raises(TimedOut, match="agent a1 is not running yet") as late:
            local_daemons.await_ready(control, [sleeper], timeout=0.01)
    assert late.value.remedy.startswith("flowctl doctor")


@pytest.mark.slow
def test_the_daemons_import_nothing_of_the_folder_that_they_are_started_in(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path / "home")})
    (tmp_path / "queue.py").write_text("raise SystemExit('code of a flow')\n")
    monkeypatch.chdir(tmp_path)
    members = local_daemons.start(
        settings, local_daemons.StartRequest(agents=("a1",)), detached=True
    )
    try:
        with open_control(settings, name="test") as control:
            control.store.migrate()
            assert local_daemons.await_ready(control, members) == "ready"
    finally:
        local_daemons.stop(settings.paths, members, SystemClock())


DRAINING = """
import pathlib, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGINT})
print(flush=True)
received = []
while signal.SIGINT not in received:
    pathlib.Path(sys.argv[1]).touch()
    if found := signal.sigtimedwait({signal.SIGTERM, signal.SIGINT}, 0.01):
        received.append(found.si_signo)
print(*received)
"""
"""An agent that waits for a call, and prints the signals that it received."""


@pytest.mark.slow
def test_an_agent_with_heartbeats_is_awaited_and_signalled_again_only_by_force(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_daemons, "GRACE", 0.9)
    paths = load({"FLOWCTL_HOME": str(tmp_path)}).paths
    paths.make()

    def press_ctrl_c() -> None:
        raise KeyboardInterrupt

    command = [sys.executable, "-c", DRAINING, str(paths.run / "agentd-a1.alive")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout is not None
        child.stdout.readline()
        started = local_daemons.start_of(child.pid)
        agent = local_daemons.Member(
            name="a1", program="agentd", pid=child.pid, started=started, log=""
        )
        try:
            for _ in range(2):
                with pytest.raises(KeyboardInterrupt):
                    local_daemons.stop(paths, [agent], SystemClock(), on_wait=press_ctrl_c)
        finally:
            assert local_daemons.stop(paths, [agent], SystemClock(), force=True) == []
        assert child.stdout.read().split() == ["15", "2"]
