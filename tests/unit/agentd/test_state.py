"""Each call begins in the state that loading left, whatever earlier calls did to the process."""

from typing import Any

import pytest

from tests.unit.executors import printed_text

SEES = """
import decimal, io, locale, os, signal, socket, sys, tempfile, time

def sees(x):
    return {
        "folder": os.getcwd(),
        "variables": dict(os.environ),
        "zone": time.strftime("%z"),
        "mask": os.umask(os.umask(0o77)),
        "handlers": [str(signal.getsignal(n)) for n in (signal.SIGALRM, signal.SIGTERM, signal.SIGINT)],
        "timer": signal.getitimer(signal.ITIMER_REAL),
        "locale": locale.setlocale(locale.LC_ALL),
        "recursion": sys.getrecursionlimit(),
        "streams": [str(sys.stdin), str(sys.stdout), str(sys.stderr)],
        "path": sys.path,
        "arguments": sys.argv,
        "timeout": socket.getdefaulttimeout(),
        "precision": decimal.getcontext().prec,
    }
"""
CHANGES = """
def changes(x):
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
    os.environ["LEFT"] = "behind"
    os.environ["TZ"] = "Asia/Tokyo"
    time.tzset()
    del os.environ["PATH"]
    os.umask(0)
    for number in (signal.SIGALRM, signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    signal.alarm(1000)
    locale.setlocale(locale.LC_ALL, "C")
    sys.setrecursionlimit(333)
    sys.stdin = sys.stdout = sys.stderr = io.StringIO()
    sys.path.insert(0, "/nowhere")
    sys.argv.append("more")
    socket.setdefaulttimeout(0.001)
    decimal.getcontext().prec = 3
    if x == "fails":
        os.environ = {}
        raise ValueError(x)
"""


@pytest.mark.parametrize("x", ["returns", "fails"])
def test_call_state_does_not_leak_into_the_next_call(load: Any, x: str) -> None:
    bench = load(SEES + CHANGES, "sees", "changes")
    before = bench.result("sees")
    for _ in range(2):
        bench.call("changes", x)
    assert bench.result("sees") == before


def test_state_set_up_during_loading_is_kept(load: Any, tmp_path: Any) -> None:
    code = """
import os, signal, sys, decimal
os.chdir("/"); os.environ["MINE"] = "1"; decimal.getcontext().prec = 5
signal.signal(signal.SIGALRM, signal.SIG_IGN); signal.setitimer(signal.ITIMER_REAL, 500, 500)
sys.stdout = open(sys.stdout.fileno(), "w", closefd=False)
class Shop:
    def __init__(self): os.umask(0o27)
    def sees(self, x):
        timer = signal.getitimer(signal.ITIMER_REAL)[1]
        return [os.getcwd(), os.environ.get("MINE"), decimal.getcontext().prec, timer, os.umask(0o27)]
    def changes(self, x):
        os.chdir("/tmp"); del os.environ["MINE"]; decimal.getcontext().prec = 9; os.umask(0)
"""
    bench = load(code, "sees", "changes", module="shop:Shop")
    bench.result("changes")
    assert bench.result("sees") == ["/", "1", 5, 500, 0o27]


def test_a_replaced_stdout_loses_no_text(load: Any) -> None:
    code = """
import io, sys
kept = []
def f(x):
    sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding="utf-8")
    if x == "kept": kept.append(sys.stdout)
    print("tea", x)
"""
    bench = load(code, "f")
    for x in ("kept", "dropped", "again"):
        assert printed_text(bench.call("f", x)) == f"tea {x}\n"


@pytest.mark.slow
def test_leftover_alarm_does_not_interrupt_a_later_call(load: Any) -> None:
    code = """
import signal, time
def sets(x): signal.setitimer(signal.ITIMER_REAL, 0.05)
def sleeps(x): time.sleep(0.2); return "slept"
"""
    bench = load(code, "sets", "sleeps")
    bench.result("sets")
    assert bench.result("sleeps") == "slept"


def test_a_folder_with_loaded_modules_stays_on_the_path(load: Any, tmp_path: Any) -> None:
    (tmp_path / "lib").mkdir()
    (tmp_path / "lib" / "first.py").write_text("def more():\n    import second\n    return 2\n")
    (tmp_path / "lib" / "second.py").write_text("")
    code = f"""
import sys
def loads(x):
    sys.path.insert(0, {str(tmp_path / "lib")!r})
    import first
def uses(x): return [sys.modules["first"].more(), sys.path[-1]]
"""
    bench = load(code, "loads", "uses")
    bench.result("loads")
    assert bench.result("uses") == [2, str(tmp_path / "lib")]
