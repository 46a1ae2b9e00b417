"""Changes of the process are noted, so that calls that change nothing cost no system calls."""

from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind

CODE = """
import locale, os, pickle, posix, signal, socket, sys, time

def changes(how):
    if how == "chdir": os.chdir("/")
    if how == "fchdir": os.fchdir(os.open("/", os.O_RDONLY))
    if how == "umask": os.umask(0o11)
    if how == "signal": signal.signal(signal.SIGUSR1, signal.SIG_IGN)
    if how == "alarm": signal.alarm(1000)
    if how == "timer": signal.setitimer(signal.ITIMER_REAL, 1000)
    if how == "variable": os.environ["LEFT"] = "behind"
    if how == "no variable": del os.environ["PATH"]
    if how == "recursion": sys.setrecursionlimit(333)
    if how == "timeout": socket.setdefaulttimeout(1)
    if how == "locale": locale.setlocale(locale.LC_ALL, "C.UTF-8")
    if how == "unnoted": posix.chdir("/")

def sees(x):
    handler, timer = signal.getsignal(signal.SIGUSR1), signal.getitimer(signal.ITIMER_REAL)
    others = [socket.getdefaulttimeout(), sys.getrecursionlimit(), locale.setlocale(locale.LC_ALL)]
    return [os.getcwd(), posix.umask(posix.umask(0o77)), dict(os.environ), str(handler), *timer, *others]

def sleeps(x): time.sleep(0.01)
def passes(x): return [os.chdir in os.supports_fd, pickle.loads(pickle.dumps(os.chdir)) is os.chdir]
"""


NOTED = ["chdir", "fchdir", "umask", "signal", "alarm", "timer", "variable", "no variable"]


@pytest.mark.slow
@pytest.mark.parametrize("how", [*NOTED, "recursion", "timeout", "locale"])
def test_the_next_call_sees_no_change(load: Any, how: str) -> None:
    bench = load(CODE, "changes", "sees")
    before = bench.result("sees")
    for _ in range(3):
        bench.call("changes", how)
        assert bench.result("sees") == before


def test_a_change_by_a_module_that_was_imported_before_is_noted(
    benches: Any, tmp_path: Path
) -> None:
    """As in environments whose `sitecustomize` imports `locale`."""
    (tmp_path / "sitecustomize.py").write_text("import locale")
    rare = "import sys\nsys.modules['flowctl_executor.state'].INTERVAL = 1000\n"
    bench = benches(
        {"PYTHONPATH": str(tmp_path)}, code=rare + CODE, tasks=["changes", "sees", "sleeps"]
    )
    assert bench.next().kind is Kind.READY
    before = bench.result("sees")
    bench.call("changes", "locale")
    assert bench.result("sees") == before


def test_changes_that_nothing_notes_are_undone_a_moment_later(load: Any) -> None:
    bench = load(CODE, "changes", "sees", "sleeps")
    before = bench.result("sees")
    bench.call("changes", "unnoted")
    bench.result("sleeps")
    assert bench.result("sees") == before


def test_wrapped_functions_stay_compatible(load: Any) -> None:
    assert load(CODE, "passes").result("passes") == [True, True]
