"""A process that forks: what parent and child write lasts, and neither harms the other's connections."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import psutil
import pytest

from flowctl import Flow
from flowctl.broker.base import Broken, Delivery, QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.broker.replies import reply_message
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.values import Value
from flowctl.model.ids import new_id
from flowctl.model.states import CallStatus
from flowctl.state.store import Store, open_store
from tests.support.inbox import TIMEOUT
from tests.support.stores import finished_commit

ROOT = Path(__file__).parents[2]

# `fork` is called in C as well: uWSGI does so, and runs none of Python's hooks.
_BEGIN = """
import ctypes, faulthandler, os, signal, sys, threading, time
from pathlib import Path
from flowctl.services.control import open_control
from flowctl.base.config.settings import load
from tests.support.stores import finished_commit, outgoing

faulthandler.enable()
faulthandler.register(signal.SIGUSR1)
way, queue = sys.argv[1:]
done, told = os.pipe(), os.pipe()

def others():
    # Whether each other thread sleeps, and how often it has done so.
    tasks = Path("/proc/self/task").iterdir()
    others = [task for task in tasks if int(task.name) != threading.get_native_id()]
    texts = [(task / "status").read_text() for task in others]
    return [("(sleeping)" in text, text.partition("voluntary")[2]) for text in texts]

def fork_in_c():
    # A child hangs if another thread waits for the interpreter during the fork: end it, and fork again.
    while True:
        before, (verdict, judge) = others(), os.pipe()
        if (child := ctypes.PyDLL(None).fork()) == 0:
            os.read(verdict, 1)
            return child
        if all(sleeps for sleeps, _ in before) and others() == before:
            os.write(judge, b"x")
            return child
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)

fork = fork_in_c if way == "c" else os.fork

def write(control, name):
    control.store.traffic.recorder.commit([finished_commit(name)])
    control.broker.publish([outgoing(name, queue)])

"""


def _run(code: str, *arguments: str) -> str:
    process = subprocess.Popen(
        [sys.executable, "-W", "ignore::DeprecationWarning", "-c", _BEGIN + code, *arguments],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    )
    try:
        stdout, complaints = process.communicate(timeout=TIMEOUT)
    except subprocess.TimeoutExpired:
        hung = [*psutil.Process(process.pid).children(recursive=True), psutil.Process(process.pid)]
        for item in hung:
            item.send_signal(signal.SIGUSR1)  # it writes where it is
        psutil.wait_procs(hung, timeout=2)
        for item in hung:
            item.kill()
        stdout, complaints = process.communicate()
    assert process.returncode == 0, complaints
    return stdout


@pytest.fixture(params=["embedded", "servers"])
def store(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Store]:
    """An empty store; its URL and that of a broker are in the environment."""
    state, broker = f"sqlite:///{tmp_path}/state.db", f"embedded:///{tmp_path}/broker.db"
    if request.param == "servers":
        state = request.getfixturevalue("postgres_migrated_url")
        broker = request.getfixturevalue("rabbit_url")
    for name, value in (("HOME", str(tmp_path)), ("STATE", state), ("BROKER", broker)):
        monkeypatch.setenv(f"FLOWCTL_{name}", value)
    opened = open_store(state)
    opened.migrate()
    # Nobody else has the files open: whoever closes a file of SQLite last removes its log.
    opened.close()
    yield opened
    opened.close()


@pytest.fixture
def queue(store: Store) -> str:
    """A queue at the broker of the test."""
    name = f"forks.{new_id()}"
    broker = open_broker(os.environ["FLOWCTL_BROKER"])
    broker.declare([QueueSpec(name=name)])
    broker.close()
    return name


def _recorded_ids(store: Store) -> set[str]:
    calls, _ = store.traffic.calls.page(CallFilter(limit=100_000))
    return {str(call.id) for call in calls}


def _is_there(store: Store, queue: str, *names: str) -> None:
    assert _recorded_ids(store) == set(names)
    broker = open_broker(os.environ["FLOWCTL_BROKER"])
    try:
        assert {message.id for message in broker.peek(queue)} == set(names)
    finally:
        broker.close()


_PARENT_ENDS_FIRST = """
with open_control(load()) as control:
    write(control, "before")
    if (child := fork()) == 0:
        write(control, "child")
        os.write(done[1], b"x")
        os.read(told[0], 1)
        write(control, "child, alone")
        sys.exit()
    os.read(done[0], 1)
    write(control, "parent")
os.write(told[1], b"x")
assert os.waitpid(child, 0)[1] == 0
"""


@pytest.mark.parametrize("way", ["python", "c"])
def test_child_writes_outlive_the_parent(store: Store, queue: str, way: str) -> None:
    _run(_PARENT_ENDS_FIRST, way, queue)
    _is_there(store, queue, "before", "child", "parent", "child, alone")


_CHILD_ENDS_FIRST = """
import psutil

def lines():
    return {(each.laddr, each.raddr) for each in psutil.Process().net_connections("tcp") if each.raddr}

with open_control(load()) as control:
    write(control, "before")
    mine = lines()
    for n in range(3):
        if (child := fork()) == 0:
            if n == 0:
                sys.exit(len(lines()))  # closes all, having used nothing
            write(control, f"child {n}")
            sys.exit(len(lines() & mine))
        assert os.waitpid(child, 0)[1] == 0
        write(control, f"parent {n}")
        assert lines() == mine  # not connected again
"""


def test_child_exit_keeps_parent_connections_open(store: Store, queue: str) -> None:
    _run(_CHILD_ENDS_FIRST, "python", queue)
    _is_there(store, queue, "before", "parent 0", "child 1", "parent 1", "child 2", "parent 2")


_BUSY = """
import itertools
names = itertools.count()
ending = threading.Event()

def work(control):
    while not ending.is_set():
        write(control, f"parent {next(names)}")

with open_control(load()) as control:
    if way == "connected":
        write(control, "first")
    threads = [threading.Thread(target=work, args=(control,), daemon=True) for _ in range(4)]
    for thread in threads:
        thread.start()
    children = []
    for n in range(20):
        if (child := fork()) == 0:
            write(control, f"child {n}")
            os._exit(0)
        children.append(child)
    assert [os.waitpid(child, 0)[1] for child in children] == [0] * 20
    ending.set()
    for thread in threads:
        thread.join()
    print(next(names))
"""


def test_active_threads_during_a_fork_do_not_hang_the_child(store: Store, queue: str) -> None:
    # The C library hangs in a child that was forked while another thread looked up a host.
    is_remote = os.environ["FLOWCTL_BROKER"].startswith("amqp")
    parent = int(_run(_BUSY, "connected" if is_remote else "cold", queue))
    names = {f"child {n}" for n in range(20)} | {f"parent {n}" for n in range(parent)}
    names |= {"first"} if is_remote else set()
    assert _recorded_ids(store) == names
    broker = open_broker(os.environ["FLOWCTL_BROKER"])
    try:
        assert broker.depth([queue])[queue].ready == len(names)
    finally:
        broker.close()


_CALLS = """
from flowctl import Flow

with Flow(queue) as flow:
    assert flow.price.total(1, timeout=60) == [1]
    mine = flow.price.total.send(2)
    begun = flow.price.total.map([9, 9], timeout=60)
    children = []
    for n in range(3):
        if (child := fork()) == 0:
            assert flow.price.total(n, timeout=60) == [n]
            assert mine.result(60) == [2]
            assert list(begun) == [[9], [9]]
            assert list(flow.price.total.map(range(5), timeout=60)) == [[n] for n in range(5)]
            sys.exit()
        children.append(child)
    assert flow.price.total(3, timeout=60) == [3]
    assert list(begun) == [[9], [9]]
    ends = [os.waitpid(child, 0)[1] for child in children]
    assert ends == [0] * 3, ends
    assert flow.price.total(4, timeout=60) == [4]
"""
_SHOP = """
version: 1
network: {name}
processors:
  price:
    source: {{code: "def total(x): return [x]"}}
    sockets: {{total: total}}
"""


@pytest.fixture
def shop(store: Store, tmp_path: Path) -> Iterator[str]:
    """A network whose worker is in this process; it records a call where no answer is awaited, and nines."""
    name = f"forks_{new_id()}"
    recipe = tmp_path / "shop.yaml"
    recipe.write_text(_SHOP.format(name=name))
    with Flow(name) as flow:
        flow.apply(recipe)

    def work(deliveries: Sequence[Delivery | Broken]) -> None:
        for delivery in deliveries:
            assert isinstance(delivery, Delivery)
            message, body = delivery.message, b"[" + delivery.message.body + b"]"
            if not message.reply_to or body == b"[9]":
                store.traffic.recorder.commit([finished_commit(message.id, result=body)])
            if message.reply_to:
                done = CallStatus.FINISHED
                answer = Answer(
                    id=message.id, socket="price.total", status=done, result=Value(body)
                )
                broker.send_replies([reply_message(message, answer)])

    queue = f"{name}.price.total"
    broker = open_broker(os.environ["FLOWCTL_BROKER"])
    try:
        broker.declare([QueueSpec(name=queue)])
        broker.consume([queue], prefetch=100, on_delivery=work)
        yield name
    finally:
        broker.close()


@pytest.mark.parametrize("way", ["python", "c"])
def test_child_calls_and_receives_its_own_replies(shop: str, way: str) -> None:
    _run(_CALLS, way, shop)


_MANY_LOCKS = """
from flowctl import Flow

def fill_stack():
    together.wait()
    eval("[" * 150 + "]" * 150)

with Flow(queue) as flow:
    assert list(flow.price.total.map([1, 2], timeout=60)) == [[1], [2]]  # starts threads
    if (child := fork()) == 0:
        # Python sorts waiting threads into a few hundred lists, by the address of the lock.
        locks = [threading.Lock() for _ in range(1000)]
        for lock in locks:
            lock.acquire()
            lock.acquire(timeout=0.0001)

        # The new threads get the stacks of the parent's threads.
        together = threading.Barrier(4)
        threads = [threading.Thread(target=fill_stack) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

        for lock in locks:
            lock.release()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
"""


@pytest.mark.parametrize("store", ["embedded"], indirect=True)
def test_child_of_a_fork_in_c_forgets_the_waiting_threads_of_its_parent(shop: str) -> None:
    _run(_MANY_LOCKS, "c", shop)
