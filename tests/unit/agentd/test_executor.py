"""The executor, driven over a real socketpair as the worker drives it."""

import ast
import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import agentd
from agentd.execution.frames import Kind, Reader, pack
from agentd.execution.launch import PROGRAM
from agentd.system import linux
from tests.support.inbox import TIMEOUT
from tests.unit.executors import BASE, Bench, printed_text, read_all, yields

# The file


@pytest.mark.parametrize("file", sorted(PROGRAM.parent.glob("*.py")), ids=lambda file: file.name)
@pytest.mark.slow
def test_executor_needs_only_a_bare_old_python(file: Path) -> None:
    tree = ast.parse(file.read_text(), feature_version=(3, 11))
    imported: set[str] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            imported |= {alias.name.partition(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and not node.level:
            name = node.module or ""  # `flowctl.portable` comes with the executor
            imported |= set() if name.startswith("flowctl.portable") else {name.partition(".")[0]}
    assert imported <= {*sys.stdlib_module_names, "annotationlib"}  # that one since Python 3.14


def test_a_worker_that_outlived_an_upgrade_still_starts_executors(tmp_path: Path) -> None:
    """Its code is in memory: the command, the path and the frames of the version that it was."""
    start = (
        "import sys; from importlib.machinery import SourceFileLoader; "
        "del sys.argv[0]; __file__ = sys.argv[0]; sys.path[:] = filter(None, sys.path); "
        "exec(SourceFileLoader('__main__', __file__).get_code('__main__'))"
    )
    ours, theirs = socket.socketpair()
    program, number = (
        str(Path(agentd.__file__).parent / "runtime/executor.py"),
        str(theirs.fileno()),
    )
    command = [BASE, "-s", "-c", start, program, number, str(os.getpid())]
    with ours, subprocess.Popen(command, pass_fds=[theirs.fileno()], cwd=tmp_path) as process:
        theirs.close()
        setup = {"kind": "code", "code": "def f(x):\n    return 2 * x\n", "tasks": ["f"]}
        ours.sendall(pack(Kind.SETUP, setup) + pack(Kind.CALL, {"id": "c", "task": "f"}, b"21"))
        reader, frames = Reader(), []
        while len(frames) < 2:
            frames += reader.feed(ours.recv(1 << 20))
        assert [frame.kind for frame in frames] == [Kind.READY, Kind.DONE]
        assert frames[1].body == b"42"
        ours.sendall(pack(Kind.STOP, {}))
        assert process.wait(TIMEOUT) == 0


# Inputs


def test_function_is_described_and_called_with_one_value(load: Any) -> None:
    bench = load("def double(x):\n    return 2 * x\n", "double")
    assert bench.ready["pid"] == bench.launched.process.pid
    assert bench.ready["tasks"] == [
        {
            "name": "double",
            "module": "processor_code",
            "arguments": [
                {
                    "name": "x",
                    "position": 0,
                    "kind": "POSITIONAL_OR_KEYWORD",
                    "has_default": False,
                }
            ],
            "source": "def double(x):\n    return 2 * x\n",
        }
    ]
    assert bench.result("double", 21) == 42
    assert bench.result("double", [1]) == [1, 1]
    (frame,) = bench.call("double", 1)
    assert frame.head["content_type"] == "application/json"
    assert frame.head["generator"] is False
    assert frame.head["routes"] is None
    assert 0 <= frame.head["duration"] < TIMEOUT, "in seconds"


def test_null_calls_a_function_without_required_parameters_with_none(load: Any) -> None:
    code = "def bare(): return 'ran'\ndef some(x=5): return x\ndef one(x): return [x]\n"
    bench = load(code, "bare", "some", "one")
    assert bench.result("bare", None) == "ran"
    assert bench.result("some", None) == 5
    assert bench.result("one", None) == [None]
    assert bench.failure("bare", 1)["type"] == "TypeError"


def test_named_arguments_are_spread_by_signature(load: Any) -> None:
    code = "def pair(left, /, right, *, scale=1): return [left, right, scale]\n"
    bench = load(code, "pair")
    assert bench.result("pair", {"right": 2, "left": 1}, named=True) == [1, 2, 1]
    assert bench.result("pair", {"left": 1, "right": 2, "scale": 3}, named=True) == [1, 2, 3]
    assert bench.failure("pair", [1, 2], named=True)["type"] == "malformed"
    assert bench.failure("pair", {"left": 1}, named=True)["type"] == "TypeError"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b"", "Expecting value"),
        (b"{", "Expecting property name"),
        (b"[1] 2", "Extra data"),
        (b'{"a": 1, "a": 2}', 'duplicate key "a"'),
        (b"[NaN]", "NaN is not valid JSON"),
        (b"-Infinity", "-Infinity is not valid JSON"),
        (b"\xff\xfe", "utf-8"),
        (b"[" * 200_000, "nested too deeply"),
    ],
    ids=["empty", "cut", "extra", "twice", "nan", "infinity", "bytes", "deep"],
)
def test_an_input_that_is_not_json_is_refused_and_never_run(
    load: Any, body: bytes, expected: str
) -> None:
    bench = load("def f(x): print('ran')\n", "f")
    frames = bench.call("f", body=body)
    assert [frame.kind for frame in frames] == [Kind.FAILED]
    assert frames[0].head["type"] == "malformed"
    assert expected in frames[0].head["message"]


def test_other_content_types_arrive_as_text_and_bytes(load: Any) -> None:
    bench = load("def f(x): return [type(x).__name__, len(x)]\n", "f")
    assert bench.result("f", body=b" [1] ") == ["list", 1]
    assert bench.result("f", body="ä".encode(), content_type="text/plain") == ["str", 1]
    assert bench.result("f", body=b"\xff\x00", content_type="image/png") == ["bytes", 2]
    assert bench.result("f", body=b"[]", content_type="application/json; charset=utf-8") == [
        "list",
        0,
    ]


def test_joined_values_are_each_decoded_by_their_type(load: Any) -> None:
    bench = load(
        "def f(a, b): return [a, list(b)]\ndef g(*all): return list(map(repr, all))\n", "f", "g"
    )
    parts = [["a", "application/json", 3], ["b", "application/octet-stream", 2]]
    assert bench.result("f", body=b"[1]\xff\x00", parts=parts, named=True) == [[1], [255, 0]]
    assert bench.result("g", body=b"[1]\xff\x00", parts=parts, args=True) == [
        "[1]",
        "b'\\xff\\x00'",
    ]
    assert bench.result("g", [1, None], args=True) == ["1", "None"]


def test_input_is_tested_and_forwarded_verbatim(load: Any) -> None:
    code = """
async def big(x): return x["n"] > 9
def spoil(x):
    x["n"] = 100
    return False
def even(x, context): return x["n"] % 2 == 0
"""
    bench = load(code, "big", "spoil", "even")
    tests = {"spoil": "spoil", "big": "big", "even": "even"}
    (frame,) = bench.call("", body=b'{"n": 1e1}', tests=tests)
    assert (frame.head["routes"], frame.body) == (["big", "even"], b'{"n": 1e1}')
    (frame,) = bench.call("", {"n": 3}, tests=tests)
    assert frame.head["routes"] == []
    assert bench.failure("", {}, tests=tests)["type"] == "KeyError"


def test_a_content_type_may_hold_quotes(load: Any) -> None:
    bench, kind = load("def t(x): return True\n", "t"), 'text/plain; charset="utf-8"'
    (frame,) = bench.call("t", body=b"tea", content_type=kind, tests={"all": "t"})
    assert (frame.head["content_type"], frame.head["routes"]) == (kind, ["all"])


def test_routes_are_known_by_their_names(load: Any) -> None:
    code = """
from flowctl import Route
def f(x, routes):
    assert list(routes) == ["big", "small"]
    for name in x: routes[name] = True
    return 1
def g(x): return Route({"r": x}, plugs=["small"])
"""
    bench = load(code, "f", "g")
    (frame,) = bench.call("f", ["small"], plugs=("p.a-q.b",), routes=["big", "small"])
    assert frame.head["routes"] == ["small"]
    failure = bench.failure("f", ["huge"], plugs=("p.a-q.b",), routes=["big", "small"])
    assert failure["message"] == 'there is no route "huge"; the routes of this socket: big, small'
    (frame,) = bench.call("g", 1, plugs=("p.a-q.b",), routes=["big", "small"])
    assert (frame.head["routes"], json.loads(frame.body)) == (["small"], {"r": 1})


# Results


@pytest.mark.slow
def test_results_are_json_or_bytes_and_nothing_else(load: Any) -> None:
    code = """
def f(x):
    return {"nan": float("nan"), "set": {1}, "deep": deep(), "text": "\\ud800", "bytes": b"\\x00"}[x]
def deep():
    value = []
    for _ in range(100000):
        value = [value]
    return value
def big(x): return "x" * (2 << 20)
"""
    bench = load(code, "f", "big")
    for kind in ("nan", "set", "deep", "text"):
        assert bench.failure("f", kind)["type"] == "result", kind
    (frame,) = bench.call("f", "bytes")
    assert (frame.head["content_type"], frame.body) == ("application/octet-stream", b"\x00")
    failure = bench.failure("big")
    assert failure["type"] == "TooLarge"
    assert "1048576" in failure["message"]


def test_a_generator_sends_each_value_and_then_what_it_returns(load: Any) -> None:
    code = """
def count(n):
    for i in range(n):
        print(i)
        yield i
    return "end"
def breaks(n):
    yield 1
    raise ValueError("no")
"""
    bench = load(code, "count", "breaks")
    frames = bench.call("count", 3)
    assert yields(frames) == [(None, 0), (None, 1), (None, 2)]
    assert frames[-1].head["generator"] is True
    assert json.loads(frames[-1].body) == "end"
    kinds = [frame.kind for frame in frames]
    assert kinds == [Kind.OUTPUT, Kind.YIELD] * 3 + [Kind.DONE], "in the order of the code"
    assert bench.failure("breaks", 1)["type"] == "ValueError"


@pytest.mark.parametrize("name", ["email", "itertools"])
@pytest.mark.slow
def test_user_code_does_not_shadow_imported_modules(load: Any, name: str) -> None:
    code = f"import urllib.request, {name}\ndef f(x): return {name}.__name__"
    assert load(code, "f", module=name).result("f") == name


def test_async_functions_share_one_loop(load: Any) -> None:
    code = """
import asyncio
loops = set()
async def wait(x):
    await asyncio.sleep(0)
    loops.add(id(asyncio.get_running_loop()))
    return [x, len(loops)]
async def stream(n):
    for i in range(n):
        await asyncio.sleep(0)
        yield i
async def fails(x):
    raise KeyError(x)
def closes(x):
    asyncio.get_event_loop().close()
"""
    bench = load(code, "wait", "stream", "fails", "closes")
    assert bench.result("wait", 1) == [1, 1]
    assert bench.result("wait", 2) == [2, 1]
    frames = bench.call("stream", 2)
    assert yields(frames) == [(None, 0), (None, 1)]
    assert frames[-1].head["generator"] is True
    failure = bench.failure("fails", "k")
    assert failure["type"] == "KeyError"
    assert "asyncio" not in failure["traceback"]
    assert bench.result("closes") is None
    assert bench.result("wait", 3) == [3, 2], "in a new one"


# What is offered


def test_lone_surrogate_is_emitted_as_json(load: Any) -> None:
    bench = load("def f(x, emit): emit('data', x + chr(0xd83d))\n", "f")
    assert json.loads(bench.call("f", "tea")[0].body) == "tea?"


def test_the_sample_of_the_original_runs_unchanged(load: Any) -> None:
    code = """
def do_something(*args, plugs={}, output={}, **kwargs):
    plugs["store.save"] = {"got": args[0]}
    output["note"] = "seen"
    return "done"
"""
    bench = load(code, "do_something")
    frames = bench.call("do_something", 7, plugs=("parse.rows-store.save",))
    assert yields(frames) == [("store.save", {"got": 7})]
    assert printed_text(frames) == "note: seen\n"
    assert json.loads(frames[-1].body) == "done"
    arguments = {item["name"]: item["has_default"] for item in bench.ready["tasks"][0]["arguments"]}
    assert arguments == {"args": True, "kwargs": True}, "a join waits for none of them"


@pytest.mark.slow
def test_function_with_kwargs_gets_only_explicitly_declared_injections(load: Any) -> None:
    bench = load("def fetch(url, **options): return [url, options]\n", "fetch")
    assert json.loads(bench.call("fetch", "/x")[-1].body) == ["/x", {}]


def test_unknown_plug_or_route_is_an_error(load: Any) -> None:
    code = """
def plug(x, plugs):
    plugs[x] = 1
def route(x, routes):
    assert set(routes) == {"a", "b"} and not any(routes.values())
    routes[x] = True
    return x
"""
    bench = load(code, "plug", "route")
    failure = bench.failure("plug", "c", plugs=("a", "b"))
    assert failure["type"] == "output"
    assert failure["message"] == 'there is no plug "c"; the plugs of this socket: a, b'
    assert bench.call("route", "b", plugs=("a", "b"))[-1].head["routes"] == ["b"]
    assert bench.failure("route", "c", plugs=("a", "b"))["type"] == "output"


def test_a_result_that_names_its_plugs_goes_to_these(load: Any) -> None:
    code = """
class Route:
    def __init__(self, result, plugs): self.result, self.plugs = result, plugs
def once(x): return Route(x, ["a"])
def many(x):
    yield Route(x, ["a", "b"])
"""
    bench = load(code, "once", "many")
    frames = bench.call("once", 1, plugs=("a", "b"))
    assert (json.loads(frames[-1].body), frames[-1].head["routes"]) == (1, ["a"])
    assert yields(bench.call("many", 1, plugs=("a", "b"))) == [("a", 1), ("b", 1)]


def test_context_is_read_only(load: Any) -> None:
    code = """
def read(context, x): return [context.call_id, context.socket, context.attempt, x]
def write(x, *, context): context.attempt = 2
"""
    bench = load(code, "read", "write")
    assert bench.result("read", "v") == ["c1", "p.s", 1, "v"]
    assert [a["name"] for a in bench.ready["tasks"][0]["arguments"]] == ["x"]
    assert bench.failure("write", 1)["type"] == "AttributeError"


# Loading


def test_modules_are_imported_from_the_given_paths_not_from_flowctl(
    benches: Any, tmp_path: Path
) -> None:
    package = tmp_path / "src" / "shop"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("")
    (package / "parse.py").write_text(
        "import sys\n"
        "class Parser:\n"
        "    def __init__(self): self.n = 0\n"
        "    def rows(self, x): self.n += 1; return [x, self.n]\n"
        "def seen(x):\n"
        "    for name in ('agentd', 'flowctl.base.clock', 'msgspec', 'machine', 'executor'):\n"
        "        try: __import__(name)\n"
        "        except ImportError: continue\n"
        "        return name\n"
        "def main(x): return [__name__, sys.stdin.read()]\n"
    )
    where = {"kind": "path", "paths": [str(tmp_path / "src")]}
    bench = benches(**where, module="shop.parse", tasks=["seen", "main"])
    assert bench.next().kind is Kind.READY
    assert bench.result("seen", 1) is None
    assert bench.result("main", 1) == ["shop.parse", ""]
    made = benches(**where, module="shop.parse:Parser", tasks=["rows"])
    ready = made.next()
    assert [a["name"] for a in ready.head["tasks"][0]["arguments"]] == ["x"]
    assert [made.result("rows", 5), made.result("rows", 5)] == [[5, 1], [5, 2]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "kind", "expected"),
    [
        ("def f(:\n", "SyntaxError", "<code of "),
        ("import nowhere_to_be_found\n", "ModuleNotFoundError", "nowhere_to_be_found"),
        ("1 / 0\n", "ZeroDivisionError", "1 / 0"),
        ("import sys\nsys.exit(4)\n", "SystemExit", "4"),
        ("def parse_rows(x): pass\n", "task", 'did you mean "parse_rows"?'),
        ("parse_row = 5\n", "task", '"parse_row" is not a function of module'),
    ],
)
def test_load_failure_reports_the_reason_and_exits(
    benches: Any, code: str, kind: str, expected: str
) -> None:
    bench = benches(code="print('loading')\n" + code, tasks=["parse_row"])
    frame = bench.next()
    if frame.kind is Kind.OUTPUT:
        assert frame.body == b"loading\n"
        frame = bench.next()
    assert frame.kind is Kind.BROKEN
    assert frame.head["type"] == kind
    assert expected in frame.head["message"] + frame.head["traceback"]
    assert str(PROGRAM.parent) not in frame.head["traceback"]
    assert bench.launched.process.wait(TIMEOUT) == 3


def test_an_override_replaces_a_function_and_a_bad_one_fails_its_own_calls_only(load: Any) -> None:
    code = "K = 2\ndef good(x): return x\ndef bad(x): return x\ndef odd(x): return x\n"
    overrides = {
        "good": "def good(x):\n    return K * x\n",
        "bad": "def bad(x:\n",
        "odd": "def other(x): return x\n",
    }
    bench = load(code, "good", "bad", "odd", overrides=overrides)
    assert bench.result("good", 4) == 8
    failure = bench.failure("bad", 4)
    assert failure["type"] == "override"
    assert "SyntaxError" in failure["traceback"]
    assert "does not define it" in bench.failure("odd", 4)["message"]
    assert [task["name"] for task in bench.ready["tasks"]] == ["good", "bad", "odd"]


def test_a_task_that_was_added_later_is_found(load: Any) -> None:
    bench = load("def f(x): return x\ndef g(x): return -x\n", "f")
    assert bench.result("g", 1) == -1
    failure = bench.failure("h", 1)
    assert failure["type"] == "task"


# Failures


def test_failure_reports_the_user_part_of_the_traceback(load: Any) -> None:
    code = """
def f(x):
    try:
        deep(x)
    except KeyError as error:
        raise ValueError("bad row") from error
def deep(x):
    return {}[x]
"""
    failure = load(code, "f").failure("f", "k")
    assert (failure["type"], failure["message"]) == ("ValueError", "bad row")
    text = failure["traceback"]
    assert "return {}[x]" in text
    assert 'raise ValueError("bad row") from error' in text
    assert "direct cause" in text
    assert str(PROGRAM.parent) not in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "kind"),
    [
        ("import sys; sys.exit(3)", "SystemExit"),
        ("raise KeyboardInterrupt", "KeyboardInterrupt"),
        ("return f(x)", "RecursionError"),
        ("raise GeneratorExit", "GeneratorExit"),
        ("raise StopIteration(3)", "StopIteration"),
        ("raise Odd()", "Odd"),
        ("raise Leaves()", "Leaves"),
        (r"raise ValueError('half a \ud83d')", "ValueError"),
        ("raise ValueError('x' * 10**6)", "ValueError"),
    ],
)
def test_any_exception_ends_only_one_call(load: Any, line: str, kind: str) -> None:
    code = f"""
class Odd(Exception):
    def __str__(self): raise RuntimeError("no text")
class Leaves(Exception):
    def __str__(self): raise SystemExit
def f(x):
    if x == "fine": return x
    {line}
"""
    bench = load(code, "f")
    failure = bench.failure("f", "bad")
    assert failure["type"] == kind
    assert len(failure["message"]) <= 8192
    assert len(failure["traceback"]) <= 70_000
    assert bench.result("f", "fine") == "fine"


def test_a_crash_is_explained_on_stderr(load: Any) -> None:
    bench = load("import ctypes\ndef f(x): ctypes.string_at(0)\n", "f")
    with pytest.raises((EOFError, ConnectionError)):
        bench.call("f", 1)
    assert bench.launched.process.wait(TIMEOUT) == -signal.SIGSEGV
    assert b"Segmentation fault" in read_all(bench.launched.stderr)


# Output


def test_prints_belong_to_their_call_and_stream(load: Any) -> None:
    code = """
import logging, sys, threading, warnings
print("at import")
def f(x):
    print("out", x)
    sys.stderr.write("half")
    thread = threading.Thread(target=print, args=("from a thread",))
    thread.start(); thread.join()
    logging.getLogger("mine").warning("logged")
    warnings.warn("warned")
    sys.stdout.buffer.write(b"bytes\\n")
    sys.stdout.reconfigure(line_buffering=True)
    return sys.stdout.isatty()
"""
    bench = load(code, "f")
    frames = bench.call("f", 1)
    assert printed_text(frames) == "out 1\nfrom a thread\nbytes\n"
    stderr = printed_text(frames, "stderr")
    assert stderr.startswith("half")
    assert printed_text(frames, "warning") == "WARNING mine: logged\n"
    assert "UserWarning: warned" in stderr
    assert json.loads(frames[-1].body) is False


def test_output_line_is_sent_before_the_call_ends(load: Any) -> None:
    code = "import threading\ndef f(x):\n    print('now')\n    threading.Event().wait()\n"
    bench = load(code, "f")
    bench.send(Kind.CALL, b"1", id="c1", task="f", content_type="application/json")
    assert bench.next().body == b"now\n"


@pytest.mark.slow
def test_endless_output_costs_little_and_keeps_head_and_tail(load: Any) -> None:
    code = """
def f(n):
    line = "x" * 99
    print("first")
    for _ in range(n): print(line)
    print("last")
"""
    bench = load(code, "f", output_cap=10_000)
    frames = bench.call("f", 300_000)
    text = printed_text(frames)
    assert text.startswith("first\nxxx")
    assert text.endswith("xxx\nlast\n")
    assert len(text) <= 10_000
    (notice,) = [f for f in frames if f.kind is Kind.OUTPUT and f.head["dropped"]]
    assert notice.head["dropped"] == 300_000 * 100 + len("first\nlast\n") - len(text)
    assert len(frames) < 200


@pytest.mark.slow
def test_a_signal_handler_may_raise_while_something_is_printed(load: Any) -> None:
    code = """
import signal
class Late(Exception): pass
def ring(*_): raise Late
signal.signal(signal.SIGALRM, ring)
def f(x):
    print("x", flush=True)  # on a busy machine the signal may come before the next line
    signal.setitimer(signal.ITIMER_REAL, 0.002)
    while True: print("x", flush=True)
"""
    bench = load(code, "f", output_cap=1 << 30)
    for _ in range(100):
        frames = bench.call("f", 1)
        assert frames[-1].head["type"] == "Late"
        assert set(printed_text(frames)) == {"x", "\n"}


def test_library_output_goes_to_the_pipes(load: Any) -> None:
    code = """
import os, subprocess
def f(x):
    os.write(1, b"raw\\n")
    subprocess.check_call(["echo", "child"])
    subprocess.check_call(["echo", "given"], stdout=__import__("sys").stdout)
"""
    bench = load(code, "f")
    assert bench.result("f", 1) is None
    bench.send(Kind.STOP)
    assert read_all(bench.launched.stdout) == b"raw\nchild\ngiven\n"


# Processes


def test_children_do_not_inherit_the_socket(load: Any) -> None:
    code = """
import logging, multiprocessing, os, subprocess, threading
logging.basicConfig()
def square(n): print("child", n); logging.warning("of %s", n); return n * n
def pool(x):
    with multiprocessing.get_context("fork").Pool(2) as pool:
        return sum(pool.map(square, range(x)))
def fork(x):
    pid = os.fork()
    if pid == 0:
        return "the child comes back"
    os.waitpid(pid, 0)
    return "parent"
def fork_in_thread(x):
    got = []
    def work():
        pid = os.fork()
        if pid == 0:
            print("child of a thread")
            os._exit(5)
        got.append(os.waitpid(pid, 0)[1] >> 8)
    thread = threading.Thread(target=work)
    thread.start(); thread.join()
    return got
def fds(x):
    return [fd for fd in os.listdir("/proc/self/fd") if int(fd) > 2 and "socket" in link(fd)]
def link(fd):
    try: return os.readlink("/proc/self/fd/" + fd)
    except OSError: return ""
def inherited(x):
    return subprocess.check_output(["sh", "-c", "ls -l /proc/$$/fd | grep -c socket || true"]).decode()
"""
    bench = load(code, "pool", "fork", "fds", "inherited")
    assert bench.result("pool", 4) == 14
    assert bench.result("fork", 1) == "parent"
    assert bench.result("fork_in_thread", 1) == [5]
    (number,) = bench.result("fds", 1)
    assert int(number) >= 200, "out of the way of whoever closes or reuses low descriptors"
    assert bench.result("inherited", 1).strip() == "0"
    bench.send(Kind.STOP)
    written = read_all(bench.launched.stdout)
    assert b"child 3\n" in written
    assert b"child of a thread\n" in written
    assert b"WARNING:root:of 3\n" in read_all(bench.launched.stderr)


def test_the_environment_is_clean(benches: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FLOWCTL_STATE", "postgresql://me:secret@db/x")
    monkeypatch.setenv("LC_TIME", "C")
    bench = benches(
        env={"TOKEN_OF_USER": "t"},
        code="import os\ndef f(x): return dict(os.environ)\n",
        tasks=["f"],
    )
    assert bench.next().kind is Kind.READY
    seen = bench.result("f", 1)
    assert "secret" not in json.dumps(seen)
    assert (seen["TOKEN_OF_USER"], seen["LC_TIME"]) == ("t", "C")
    assert "HOME" in seen
    assert "PATH" in seen


@pytest.mark.slow
def test_signal_to_the_whole_service_interrupts_no_call(load: Any) -> None:
    code = """
import multiprocessing, subprocess, time
def f(x):
    print("runs")
    time.sleep(0.2)
    program = subprocess.Popen(["sleep", "300"])
    program.terminate()
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(300,))
    child.start()
    child.terminate()
    child.join()
    return [program.wait(), child.exitcode]
"""
    bench = load(code, "f")
    bench.send(Kind.CALL, b"1", id="c1", task="f")
    assert bench.next().kind is Kind.OUTPUT
    bench.launched.process.terminate()
    done = bench.next()
    assert (done.kind, done.body) == (Kind.DONE, b"[-15,-15]")


def test_programs_of_the_environment_can_be_run_by_name(tmp_path: Path) -> None:
    folder = tmp_path / "venv"
    subprocess.run([BASE, "-m", "venv", "--without-pip", str(folder)], check=True)
    (folder / "bin" / "tool").write_text("#!/bin/sh\necho ran\n")
    (folder / "bin" / "tool").chmod(0o755)
    bench = Bench(str(folder / "bin" / "python"), tmp_path)
    code = "import subprocess\ndef f(x): return subprocess.check_output(['tool']).decode()\n"
    bench.send(Kind.SETUP, kind="code", code=code, tasks=["f"])
    assert bench.next().kind is Kind.READY
    assert bench.result("f", 1) == "ran\n"
    bench.close()


@pytest.mark.slow
def test_executor_exits_on_stop_and_on_worker_exit(load: Any) -> None:
    code = "import threading\nthreading.Thread(target=threading.Event().wait).start()\ndef f(x): return x\n"
    stopped = load("def f(x): return x\n", "f")
    stopped.send(Kind.STOP)
    assert stopped.launched.process.wait(TIMEOUT) == 0
    left = load(code, "f")
    left.launched.link.close()
    assert left.launched.process.wait(TIMEOUT) == 0, "a thread of the user does not keep it"


@pytest.mark.slow
def test_executor_exits_with_its_parent_even_while_user_code_runs(tmp_path: Path) -> None:
    script = tmp_path / "worker.py"
    script.write_text(
        "import sys, os, signal\n"
        f"sys.path.insert(0, {str(Path(__file__).resolve().parents[3])!r})\n"
        "from agentd.execution.frames import Kind, Reader, pack\n"
        "from agentd.execution.launch import spawn\n"
        f"launched = spawn({BASE!r}, env={{}}, cwd='/')\n"
        "setup = dict(kind='code', code='def f(x):\\n    print(1)\\n    while True: pass\\n', tasks=['f'])\n"
        "launched.link.sendall(pack(Kind.SETUP, setup) + pack(Kind.CALL, dict(id='c', task='f'), b'1'))\n"
        "reader, frames = Reader(), []\n"
        "while len(frames) < 2: frames += reader.feed(launched.link.recv(9999))\n"
        "print(launched.process.pid, flush=True)\n"
        "os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    done = subprocess.run(
        [sys.executable, script], stdout=subprocess.PIPE, timeout=TIMEOUT, check=False
    )
    pid = int(done.stdout)
    with contextlib.suppress(ProcessLookupError):
        fd = linux.pidfd_open(pid)
        assert select.select([fd], [], [], TIMEOUT)[0], "the kernel ended it"
        os.close(fd)


def test_calls_may_be_queued_and_are_answered_in_order(load: Any) -> None:
    bench = load("def f(x): return x\n", "f")
    frames = b"".join(
        pack(Kind.CALL, {"id": f"c{n}", "task": "f"}, str(n).encode()) for n in range(500)
    )
    bench.launched.link.sendall(frames)
    answers = [bench.next() for _ in range(500)]
    assert [int(answer.body) for answer in answers] == list(range(500))
    assert [answer.head["id"] for answer in answers] == [f"c{n}" for n in range(500)]


def test_decorated_code_runs_without_flowctl_installed(load: Any) -> None:
    bench = load(
        """
from flowctl.authoring import network, plug, processor, socket

@processor
class Store:
    @socket
    def save(self, x): return x

@processor(cpus=2)
class Price:
    @plug(Store.save)
    @plug("store.save", on="error")
    @socket("sum")
    def total(self, x): return x + 1

@network
class Shop:
    price = Price
""",
        "total",
        module="price:Price",
    )
    assert bench.result("total", 1) == 2
