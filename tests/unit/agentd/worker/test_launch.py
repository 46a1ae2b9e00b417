"""Starting executors with clean hands, and ending them with all they left."""

import os
import select
import sys
from pathlib import Path

import pytest

from agentd.execution.frames import Kind, Reader, pack
from agentd.execution.launch import Launched, clean_environment, find_group, kill_group, spawn
from agentd.system import linux
from tests.support.inbox import TIMEOUT, until

BASE = getattr(sys, "_base_executable", sys.executable)


def test_only_allowed_variables_are_inherited() -> None:
    environ = {"PATH": "/bin", "LC_ALL": "C", "FLOWCTL_BROKER": "amqp://a:b@c", "AWS_SECRET": "s"}
    assert clean_environment(environ) == {"PATH": "/bin", "LC_ALL": "C"}


def close(launched: Launched) -> None:
    launched.process.wait(TIMEOUT)
    launched.link.close()
    os.close(launched.stdout)
    os.close(launched.stderr)


def start(code: str, folder: Path) -> tuple[Launched, str]:
    """Start an executor and return it with what its one call returned."""
    launched = spawn(BASE, env={}, cwd=folder)
    launched.link.settimeout(TIMEOUT)
    setup = {"kind": "code", "code": code, "tasks": ["f"]}
    launched.link.sendall(pack(Kind.SETUP, setup) + pack(Kind.CALL, {"id": "c", "task": "f"}, b"1"))
    reader = Reader()
    while True:
        for frame in reader.feed(launched.link.recv(65536)):
            if frame.kind is Kind.DONE:
                return launched, frame.body.decode()
            assert frame.kind is Kind.READY, frame


def test_an_executor_leads_a_session_in_its_folder(tmp_path: Path) -> None:
    code = "import os\ndef f(x): return [os.getsid(0) == os.getpid(), os.getcwd()]\n"
    launched, answer = start(code, tmp_path)
    assert answer == f'[true,"{tmp_path}"]'
    assert kill_group(launched.process.pid, launched.token)
    close(launched)


def test_the_program_runs_as_a_script_does_but_from_its_bytecode(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text("import sys\nprint(__name__, __file__, sys.argv[0], '' in sys.path)\n")
    launched = spawn(BASE, env={}, cwd=tmp_path, program=program)
    launched.process.wait(TIMEOUT)
    seen = os.read(launched.stdout, 4096).decode()
    assert seen.split() == ["__main__", str(program), str(program), "False"]
    assert list(tmp_path.glob("__pycache__/program.*.pyc"))
    close(launched)


def test_missing_interpreter_leaks_no_descriptor(tmp_path: Path) -> None:
    before = len(list(Path("/proc/self/fd").iterdir()))
    with pytest.raises(FileNotFoundError):
        spawn("/nowhere/python", env={}, cwd=tmp_path)
    # Something of an earlier test may be closed meanwhile.
    assert len(list(Path("/proc/self/fd").iterdir())) <= before


def test_all_descendants_are_terminated_even_outside_the_session(tmp_path: Path) -> None:
    code = """
import os, subprocess, time
def f(x):
    plain = subprocess.Popen(["sleep", "300"])
    away = subprocess.Popen(["setsid", "sleep", "300"])
    read, write = os.pipe()
    if os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            os.write(write, str(os.getpid()).encode())
            time.sleep(300)
        os._exit(0)
    daemon = int(os.read(read, 20))
    os.wait3(0)
    return [plain.pid, away.pid, daemon]
"""
    launched, answer = start(code, tmp_path)
    pids = [int(item) for item in answer.strip("[]").split(",")]
    # For a moment after it has become another program, a process shows no environment.
    until(lambda: set(pids) < find_group(launched.process.pid, launched.token), "all are seen")
    handles = [linux.pidfd_open(pid) for pid in pids]
    assert kill_group(launched.process.pid, launched.token)
    for handle in handles:
        assert select.select([handle], [], [], TIMEOUT)[0]
        os.close(handle)
    close(launched)


def test_unrelated_process_with_a_reused_pid_is_not_touched() -> None:
    assert find_group(1, "no such token") == set()
