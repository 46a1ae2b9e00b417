"""Commands take turns on hosts, with a shell of this machine in place of `ssh`."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from flowctl.errors import TimedOut
from flowctl.features.hosts.services import addresses, host_turns
from flowctl.features.hosts.services.host_turns import HostLock
from flowctl.features.hosts.services.ssh import Shell
from tests.support.cluster import TIMEOUT, until

Locker = Callable[[str, str], HostLock]


@pytest.fixture
def lock_of(tmp_path: Path) -> Iterator[Locker]:
    """Return locks of an ordinary user, whose start-up file prints something."""
    (tmp_path / "id").write_text("#!/bin/sh\necho 1000\n")
    (tmp_path / "id").chmod(0o755)
    variables = [f"PATH={tmp_path}:/usr/bin:/bin", f"HOME={tmp_path}"]
    shell = Shell(["env", *variables, "sh", "-c", 'printf welcome; eval "$0"'], pytest.fail)
    made: list[HostLock] = []

    def make(path: str, holder: str) -> HostLock:
        made.append(HostLock(shell, path, holder))
        return made[-1]

    yield make
    for lock in made:
        lock.release()


def test_an_installation_has_one_lock_however_it_is_named(lock_of: Locker, tmp_path: Path) -> None:
    first = lock_of("", "ana")
    assert first.acquire() == ""
    names = ("", "~/.local/lib/flowctl/", f"{tmp_path}/.local/lib/flowctl", "~/other")
    assert [lock_of(name, "bo").acquire() for name in names] == ["ana", "ana", "ana", ""]
    assert lock_of("", "ana").acquire() == ""
    first.release()
    assert lock_of("", "bo").acquire() == ""


@pytest.mark.slow
def test_a_waiting_command_holds_no_host(lock_of: Locker, monkeypatch: pytest.MonkeyPatch) -> None:
    first = lock_of("h2", "ana")
    first.acquire()
    locks = {addresses.resolve(name, []): lock_of(name, "bo") for name in ("h1", "h2")}
    reports: list[tuple[str, ...]] = []
    monkeypatch.setattr(host_turns, "TURN_TIMEOUT", 0.0)
    with pytest.raises(TimedOut, match="ana has not ended"):
        host_turns.acquire_all(locks, lambda *_: None)
    monkeypatch.undo()
    third = lock_of("h1", "cy")
    assert third.acquire() == ""
    third.release()
    with ThreadPoolExecutor(1) as pool:
        second = pool.submit(host_turns.acquire_all, locks, lambda *line: reports.append(line))
        until(lambda: reports, "the second command waits")
        first.release()
        second.result(TIMEOUT)
    assert reports == [("h2", "waiting for ana")]
    assert [lock_of(host.name, "cy").acquire() for host in locks] == ["bo", "bo"]


def test_the_lock_of_a_vanished_machine_ends(
    lock_of: Locker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_turns, "SILENCE", 0.2)
    assert lock_of("", "ana").acquire() == ""
    until(lambda: lock_of("", "bo").acquire() == "", "the host ends the lock")
