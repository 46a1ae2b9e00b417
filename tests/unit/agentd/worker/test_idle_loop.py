"""The event loop of a real executor runs between calls."""

import json
import socket
from collections.abc import Iterator

import pytest

from tests.support import executor_harness
from tests.support.flows import item, route

CODE = """
import asyncio, socket, sys, threading
connection, kept = [], []

async def connect(port):
    connection[:] = await asyncio.open_connection("127.0.0.1", port)

async def echo(port):
    await connect(port)
    kept.append(asyncio.create_task(answer()))

async def answer():
    connection[1].write(await connection[0].read(4))

async def is_closed(_):
    return connection[0].at_eof()

def block(port):
    with socket.create_connection(("127.0.0.1", port)) as other:
        other.recv(1)
    threading.Event().wait(0.02)
    return is_closed(None)

async def disturb(_):
    async def leave():
        await asyncio.sleep(0.001)
        asyncio.get_running_loop().stop()
        await asyncio.sleep(0.001)
        open("left", "w").close()
        sys.exit(3)
    kept.append(asyncio.create_task(leave()))

def move_to_thread(_):
    loop, runs = asyncio.get_event_loop(), threading.Event()
    loop.call_soon(runs.set)
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return runs.wait()

async def nothing(_):
    pass

def plain(value):
    return value

def rows(request):
    return globals()[request[0]](request[1])
"""


class Stand(executor_harness.Stand):
    code = CODE

    def begin(self, function: str, value: object = None) -> None:
        self.ended.clear()
        self.turn_until(self.crew.pool.serving_executors)
        self.give([item(route(), body=json.dumps([function, value]).encode())])

    def result(self) -> object:
        self.turn_until(lambda: self.ended)
        ((_, outcome),) = self.ended
        assert outcome.failure is None
        return json.loads(outcome.result.body)

    def call(self, function: str, value: object = None) -> object:
        self.begin(function, value)
        return self.result()


@pytest.fixture
def stand(tmp_path) -> Iterator[Stand]:
    made = Stand(tmp_path)
    yield made
    made.crew.close()


@pytest.fixture
def server() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.settimeout(30)
        yield listening


def test_background_task_answers_while_no_call_runs(stand: Stand, server: socket.socket) -> None:
    stand.call("disturb")
    stand.turn_until((stand.folder / "left").exists)
    stand.call("echo", server.getsockname()[1])
    with server.accept()[0] as peer:
        peer.settimeout(30)
        peer.sendall(b"ping")
        assert peer.recv(4) == b"ping"
    assert stand.call("plain", 1) == 1
    assert len(stand.ready) == 1, "the executor stays"


def test_connection_that_ends_during_plain_code_is_noticed(
    stand: Stand, server: socket.socket
) -> None:
    stand.call("connect", server.getsockname()[1])
    with server.accept()[0] as peer:
        assert stand.call("is_closed") is False
        stand.begin("block", server.getsockname()[1])
        with server.accept()[0]:
            peer.shutdown(socket.SHUT_RDWR)
    assert stand.result() is True


@pytest.mark.slow
def test_loop_that_the_code_runs_in_a_thread_is_left_alone(stand: Stand) -> None:
    stand.call("nothing")
    assert stand.call("move_to_thread") is True
    assert stand.call("plain", 1) == 1
    assert len(stand.ready) == 1
