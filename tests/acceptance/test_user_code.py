"""User code does its worst: every way to fail is a recorded failure, and the worker goes on."""

from collections.abc import Iterator

import psutil
import pytest

from flowctl.model.calls.calls import Call
from flowctl.model.states import CallStatus, DeploymentStatus, ProcessorStatus
from tests.acceptance.network_driver import Stage, stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

MISCHIEF = '''
import asyncio, ctypes, math, os, sys, threading, time

def raises(n):
    raise ValueError(f"no {n}")

def segfaults(n):
    ctypes.string_at(0)

def leaves(n):
    os._exit(3)

def exits(n):
    sys.exit("enough")

def loops(n):
    while True:
        pass

def prints(n):
    for _ in range(200):
        print("x" * (1 << 20))
    print("the end")
    return n

def floods(n):
    """Past sys.stdout, straight to the descriptor."""
    for _ in range(200):
        os.write(1, b"y" * (1 << 20))
    return n

def nan(n):
    return math.nan

def odd(n):
    return {1, 2}

def deep(n):
    value = []
    for _ in range(100_000):
        value = [value]
    return value

def eats(n):
    return len(bytearray(1 << 31))

def forks(n):
    if os.fork() == 0:
        time.sleep(600)
    return n

def abandons(n):
    """The shell ends first: what it started has no parent any more."""
    return int(os.popen("sleep 0.1 > /dev/null & echo $!").read())

def closes(n):
    os.closerange(0, 1024)
    return n

def threads(n):
    threading.Thread(target=time.sleep, args=(600,)).start()
    return n

async def waits(n):
    await asyncio.sleep(0.01)
    return n + 1

def fine(n):
    return n
'''
NAMES = (
    "raises", "segfaults", "leaves", "exits", "prints", "floods", "nan", "odd", "deep",
    "eats", "forks", "abandons", "closes", "threads", "waits", "fine",
)  # fmt: skip


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=16)


@pytest.fixture(scope="module")
def net(cluster: Cluster) -> Iterator[Stage]:
    with stage(cluster, "code") as made:
        # Only what never ends has a short limit: the others may take long on a busy machine.
        processors = {
            "a": made.code_processor(MISCHIEF, *NAMES, timeout="5m", memory="1G", concurrency=2),
            "late": made.code_processor(MISCHIEF, "loops", "fine", timeout="4s"),
        }
        made.apply(processors)
        workers = {name: made.pids(name) for name in processors}
        yield made
        assert {name: made.pids(name) for name in processors} == workers, "user code took one down"


def outcome(net: Stage, socket: str) -> Call:
    processor = "late" if socket == "loops" else "a"
    (call,) = net.wait_for_end(net.send(f"{processor}.{socket}", [7])).values()
    assert net.values(net.send(f"{processor}.fine", [1])) == [1]
    return call


@pytest.mark.parametrize(
    ("socket", "kind", "message", "attempt"),
    [
        ("raises", "ValueError", "no 7", 1),
        ("segfaults", "killed", "the executor was ended by SIGSEGV", 3),
        ("leaves", "killed", "the executor exited with 3 during the call", 3),
        ("exits", "SystemExit", "enough", 1),
        ("loops", "timeout", "it ran longer than 4 s", 1),
        ("nan", "result", "the result cannot be sent as JSON", 1),
        ("odd", "result", "the result cannot be sent as JSON", 1),
        # Before "deep": memory that an earlier call has left gives it a second attempt.
        ("eats", "MemoryError", "", 1),
        ("deep", "result", "the result cannot be sent as JSON", 1),
        ("closes", "killed", "", 3),
    ],
)
def test_failure_keeps_its_original_error_type(
    net: Stage, socket: str, kind: str, message: str, attempt: int
) -> None:
    call = outcome(net, socket)
    assert call.status is CallStatus.FAILED
    assert call.failure is not None
    assert (call.failure.type, call.attempt) == (kind, attempt)
    assert message in call.failure.message
    dead = until(
        lambda: net.control.store.traffic.parked.messages(f"code.{call.socket}.dead", 50),
        "a dead letter",
    )
    assert [(m.id, m.reason[: len(kind)]) for m in dead] == [(call.id, kind)]


def test_a_traceback_shows_the_line_of_the_user(net: Stage) -> None:
    failed = net.cluster.invoke("-n", net.name, "call", "a.raises", "8")
    assert (failed.returncode, failed.stdout) == (1, "")
    assert 'raise ValueError(f"no {n}")' in failed.stderr
    assert "executor.py" not in failed.stderr
    assert "a.raises failed: ValueError: no 8" in failed.stderr
    assert "no 8" in net.command("errors", "a", "--full")


def test_200_megabytes_of_output_are_truncated_with_a_notice(net: Stage) -> None:
    call = outcome(net, "prints")
    assert call.status is CallStatus.FINISHED
    printed = net.control.store.traffic.calls.get(call.id).output
    assert 60_000 < len(printed) < 200_000
    assert "omitted" in printed
    assert "omitted" in net.command("show", "call", call.id)
    assert outcome(net, "floods").status is CallStatus.FINISHED


@pytest.mark.parametrize(("socket", "result"), [("waits", 8), ("forks", 7), ("threads", 7)])
def test_unusual_user_code_succeeds(net: Stage, socket: str, result: int) -> None:
    assert net.value(outcome(net, socket).id) == result


def test_abandoned_child_processes_leave_no_zombies(net: Stage) -> None:
    (pid,) = net.values(net.send("a.abandons", [7]))
    until(lambda: not psutil.pid_exists(pid), "somebody lets it go")


def test_non_json_value_is_rejected_before_sending(net: Stage) -> None:
    refused = net.cluster.invoke("-n", net.name, "send", "a.fine", "{'a': 1}")
    assert (refused.returncode, refused.stdout) == (2, "")
    assert "not JSON" in refused.stderr


def test_import_error_consumes_no_message(cluster: Cluster) -> None:
    with stage(cluster, "imports") as net:
        file = net.write(
            {"a": net.code_processor("import nothing_of_this_name\ndef f(n):\n    return n", "f")}
        )
        refused = cluster.invoke("apply", str(file), "-y", "--wait", "--timeout", "120s")
        assert refused.returncode == 5, refused.stderr
        assert "No module named 'nothing_of_this_name'" in refused.stderr
        ids = net.send("a.f", [1, 2, 3])

        def error() -> str:
            (found,) = net.control.store.fleet.deployments("imports")
            return found.reason if found.status is DeploymentStatus.ERROR else ""

        assert "Traceback" in until(error, "the deployment is in error")
        broken = net.until_processor(
            "a", lambda a: a.status is ProcessorStatus.ERROR, "is in error"
        )
        assert "nothing_of_this_name" in broken.error
        assert "ModuleNotFoundError" in net.command("ls", "deployments")
        why = net.command("why", "a")
        assert "No module named 'nothing_of_this_name'" in why
        assert cluster.invoke("status").returncode == 8
        assert net.ready("a.f") == 3
        net.apply({"a": net.code_processor("def f(n):\n    return n * 2", "f")})
        assert net.values(ids) == [2, 4, 6]
        assert {call.attempt for call in net.calls("a.f")} == {1}


def test_a_function_that_is_missing_is_named(cluster: Cluster) -> None:
    with stage(cluster, "missing") as net:
        (cluster.home / "lib_missing.py").write_text("def rows(n): return n\ndel rows\n")
        source = {"path": str(cluster.home), "module": "lib_missing"}
        file = net.write({"a": {"source": source, "sockets": {"rows": "rows"}}})
        refused = cluster.invoke("apply", str(file), "-y", "--wait", "--timeout", "120s")
        assert refused.returncode == 5
        assert '"rows" is not in module lib_missing' in refused.stderr


def test_code_change_keeps_queued_messages(cluster: Cluster) -> None:
    with stage(cluster, "change") as net:
        net.apply({"a": net.code_processor("def f(n):\n    return [n, 1]", "f")})
        before = net.send("a.f", [0, 1])
        assert net.values(before) == [[0, 1], [1, 1]]
        net.apply({"a": net.code_processor("def f(n):\n    return [n, 2]", "f")})
        assert net.values(net.send("a.f", [2])) == [[2, 2]]
        plan = net.command(
            "plan", str(net.write({"a": net.code_processor("def f(n):\n    return [n, 2]", "f")}))
        )
        assert "change" in plan
