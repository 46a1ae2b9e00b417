"""Executors of another user: real processes, which need root."""

import json
import os
import pwd
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind, Reader, pack
from agentd.execution.launch import Launched, kill_group, spawn
from agentd.execution.os_user import (
    OsUser,
    check_access,
    find_user,
    make_scratch,
    remove_scratch,
    share,
    task_users,
)
from flowctl.base.config.settings import load
from flowctl.base.daemons.hardening import keep_capabilities
from flowctl.errors import Denied, Misconfigured
from flowctl.model.cluster.task_users import TaskUsers
from tests.support.fleets import processor
from tests.support.inbox import TIMEOUT
from tests.support.pythons import reachable_python

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="missing the rights of root")
NOBODY = "nobody"
ROOT = Path(__file__).parents[4]


def user_for(run_as: str, allowed: list[str], *, is_required: bool = False) -> OsUser | None:
    users = TaskUsers(allowed=tuple(allowed), is_required=is_required)
    return find_user(processor(run_as=run_as).spec, users)


@contextmanager
def executor(user: OsUser, code: str) -> Iterator[tuple[Launched, Any]]:
    """Run one function as another user; yield the executor and the result."""
    scratch = make_scratch(user, "test")
    launched = spawn(reachable_python(user), env={"SHOP": "1"}, cwd=scratch, user=user)
    try:
        launched.link.settimeout(TIMEOUT)
        setup = {"kind": "code", "code": code, "tasks": ["f"], "scratch": str(scratch)}
        call = pack(Kind.CALL, {"id": "c", "task": "f"}, str(os.getpid()).encode())
        launched.link.sendall(pack(Kind.SETUP, setup) + call)
        reader, answer = Reader(), None
        while answer is None:
            data = launched.link.recv(65536)
            assert data, os.read(launched.stderr, 65536)
            for frame in reader.feed(data):
                assert frame.kind in (Kind.READY, Kind.DONE), frame
                answer = json.loads(frame.body) if frame.kind is Kind.DONE else None
        yield launched, answer
    finally:
        assert kill_group(launched.process.pid, launched.token)
        launched.process.wait(TIMEOUT)
        launched.link.close()
        os.close(launched.stdout)
        os.close(launched.stderr)
        remove_scratch("test")
        assert not scratch.exists()


CODE = """
import os, subprocess

def refused(act):
    try:
        act()
    except OSError as error:
        return type(error).__name__
    return "allowed"

def f(parent):
    descriptors = [os.readlink(f"/proc/self/fd/{n}") for n in os.listdir("/proc/self/fd")
                   if os.path.lexists(f"/proc/self/fd/{n}")]
    subprocess.run("echo printed > /dev/stdout", shell=True, check=True)
    with open("file", "w") as file:
        file.write("x")
    status = open("/proc/self/status").read().split("Cap")
    return {
        "ids": [os.getresuid(), os.getresgid(), sorted(os.getgroups())],
        "capabilities": [int(part.split()[1], 16) for part in status[1:5]],
        "environment": {name: os.environ.get(name) for name in ("USER", "HOME", "SHOP")},
        "environ of the worker": refused(lambda: open(f"/proc/{parent}/environ").read()),
        "memory of the worker": refused(lambda: open(f"/proc/{parent}/mem").read(1)),
        "signal to the worker": refused(lambda: os.kill(parent, 0)),
        "files": [path for path in descriptors if path.startswith("/") and path != "/dev/null"],
    }
"""


@pytest.mark.slow("systemd")
@needs_root
def test_code_runs_as_the_user_and_sees_nothing_of_the_worker() -> None:
    user = user_for(NOBODY, [NOBODY])
    assert user is not None
    entry = pwd.getpwnam(NOBODY)
    with executor(user, CODE) as (launched, answer):
        assert os.read(launched.stdout, 100) == b"printed\n"
    uid, gid = entry.pw_uid, entry.pw_gid
    assert answer["ids"] == [[uid] * 3, [gid] * 3, sorted(os.getgrouplist(NOBODY, gid))]
    assert answer["capabilities"][:3] == [0, 0, 0]
    assert answer["environment"] == {"USER": NOBODY, "HOME": entry.pw_dir, "SHOP": "1"}
    assert {answer[f"{what} of the worker"] for what in ("environ", "memory")} == {
        "PermissionError"
    }
    assert answer["signal to the worker"] == "PermissionError"
    assert [path for path in answer["files"] if not path.startswith("/proc/")] == []


def run_from(user: str, *options: str) -> Any:
    """Run code as nobody, started by a process of another user with these capabilities."""
    own = pwd.getpwnam(user)
    nobody = OsUser(NOBODY, 0, 0, (), "/", "")
    python = reachable_python(replace(nobody, uid=own.pw_uid, gid=own.pw_gid))
    packages = [str(ROOT), *(path for path in sys.path if path.endswith("site-packages"))]
    script = f"from {__name__} import main; main()"
    done = subprocess.run(
        ["setpriv", f"--reuid={user}", f"--regid={own.pw_gid}", "--clear-groups", *options,
         python, "-c", script],
        env={"PATH": os.defpath, "PYTHONPATH": os.pathsep.join(packages)},
        capture_output=True, text=True, check=False, cwd="/",
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def main() -> None:
    """Print what code sees that runs as nobody, then without `run_as`; or why it cannot."""
    keep_capabilities()
    try:
        user = user_for(NOBODY, [NOBODY])
    except Denied as error:
        print(json.dumps(error.message))
        return
    assert user is not None
    with executor(user, CODE) as (_, answer):
        others = subprocess.run(["cat", "/proc/self/status"], capture_output=True, check=True)
    print(json.dumps([answer, others.stdout.decode()]))


@pytest.mark.slow("systemd")
@needs_root
@pytest.mark.skipif(not shutil.which("setpriv"), reason="setpriv is not installed")
def test_an_agent_with_capabilities_passes_none_of_them_on() -> None:
    names = ["chown", "dac_override", "kill", "setgid", "setuid", "sys_ptrace"]
    given = ",".join(f"+{name}" for name in names)
    answer, others = run_from("daemon", f"--inh-caps={given}", f"--ambient-caps={given}")
    assert answer["ids"][0] == [pwd.getpwnam(NOBODY).pw_uid] * 3
    assert answer["capabilities"][1:3] == [0, 0]
    assert "CapEff:\t0000000000000000" in others
    assert answer["memory of the worker"] == "PermissionError"
    report = run_from("daemon")
    assert report.startswith('run_as: the agent may not run code as "nobody": it lacks CAP_CHOWN, ')


@pytest.mark.slow("systemd")
@needs_root
def test_allowed_run_as_users() -> None:
    own = pwd.getpwuid(os.geteuid()).pw_name
    assert user_for("", []) is None
    assert user_for(own, []) is None
    with pytest.raises(Denied, match='user "nobody" is not allowed on this host') as raised:
        user_for(NOBODY, [])
    assert "`allowed_users`" in raised.value.remedy
    with pytest.raises(Denied, match='this host has no user "no-such-user"'):
        user_for("no-such-user", ["no-such-user"])


def test_a_host_that_requires_run_as_runs_nothing_as_its_agent(tmp_path: Path) -> None:
    own = pwd.getpwuid(os.geteuid()).pw_name
    with pytest.raises(Denied, match=r"run_as is required on this host \(allowed: orders\)"):
        user_for("", ["orders"], is_required=True)
    with pytest.raises(Denied, match="is not allowed on this host"):
        user_for(own, ["orders"], is_required=True)
    for allowed in ("", f"orders {own}", "root"):
        variables = {"FLOWCTL_REQUIRE_RUN_AS": "true", "FLOWCTL_ALLOWED_USERS": allowed}
        with pytest.raises(Misconfigured, match="needs allowed_users"):
            task_users(load({"FLOWCTL_HOME": str(tmp_path), **variables}))


@pytest.mark.slow("systemd")
@needs_root
def test_closed_folders_are_named(tmp_path: Path) -> None:
    user = user_for(NOBODY, [NOBODY])
    assert user is not None
    closed = tmp_path / "closed"
    (closed / "bin").mkdir(parents=True)
    closed.chmod(0o700)
    with pytest.raises(Denied, match='user "nobody" cannot enter'):
        check_access(user, [str(closed / "bin" / "python")])


def test_only_the_parts_of_the_cache_that_are_used_are_opened(tmp_path: Path) -> None:
    cache = tmp_path / "cache"
    for name in ("used", "other"):
        (cache / "venvs" / name / "bin").mkdir(parents=True)
        (cache / "venvs" / name / "bin" / "python").touch(0o700)
        (cache / "venvs" / name / "module.py").touch(0o600)
    for folder in (cache, *cache.rglob("*")):
        if folder.is_dir():
            folder.chmod(0o700)
    share(cache, [str(cache / "venvs" / "used" / "bin" / "python"), "/usr/bin"])

    def mode(path: str) -> int:
        return stat.S_IMODE((cache / path).stat().st_mode)

    assert (mode("."), mode("venvs"), mode("venvs/used"), mode("venvs/other")) == (
        0o711, 0o711, 0o755, 0o700,
    )  # fmt: skip
    assert (mode("venvs/used/bin/python"), mode("venvs/used/module.py")) == (0o755, 0o644)


def test_a_folder_of_another_user_is_not_used(tmp_path: Path) -> None:
    user = OsUser(NOBODY, os.geteuid(), os.getegid(), (), "/", "")
    place = make_scratch(user, "squatted").parent
    remove_scratch("squatted")
    place.symlink_to(tmp_path)
    before = tmp_path.stat().st_mode
    try:
        with pytest.raises(Denied, match="belongs to another user"):
            make_scratch(user, "squatted")
    finally:
        place.unlink()
    assert tmp_path.stat().st_mode == before
