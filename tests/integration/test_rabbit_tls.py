"""RabbitMQ over TLS: data that the socket has delivered may still wait inside of the TLS layer."""

import asyncio
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.model.ids import new_id
from tests.support.inbox import consume_into_inbox, depth, outgoing, until
from tests.support.needs import SERVERS, need_program

LARGE = 3_000_000
"""Bytes of a message that takes many records of TLS and many frames."""


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(1 << 16):
        writer.write(data)
        await writer.drain()
    writer.close()
    with suppress(OSError):  # the other end closed it first
        await writer.wait_closed()


@pytest.fixture
def tls_url(rabbit_url: str, tmp_path: Path) -> Iterator[str]:
    """Return the URL of an end of TLS connections that passes their data to the server."""
    need_program("openssl", SERVERS)
    certificate, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2"
    names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
    files = ["-keyout", str(key), "-out", str(certificate)]
    subprocess.run([*command.split(), *names, *files], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    place = urlsplit(rabbit_url)

    connections = []

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(asyncio.current_task())
        there = await asyncio.open_connection("127.0.0.1", place.port)
        await asyncio.gather(_copy(reader, there[1]), _copy(there[0], writer))

    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    opening = asyncio.start_server(accept, "127.0.0.1", 0, ssl=context)
    server = asyncio.run_coroutine_threadsafe(opening, loop).result(60)
    port = server.sockets[0].getsockname()[1]
    user = place.netloc.rpartition("@")[0]
    yield f"amqps://{user}@localhost:{port}{place.path}?cacertfile={certificate}"

    async def end() -> None:
        server.close()
        await asyncio.gather(*connections, return_exceptions=True)

    asyncio.run_coroutine_threadsafe(end(), loop).result(60)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


def test_messages_of_all_sizes_arrive_whole_and_are_acknowledged(tls_url: str) -> None:
    broker, queue = RabbitBroker(tls_url, name="tls"), f"test.{new_id()[:10]}"
    try:
        broker.declare([QueueSpec(name=queue)])
        sizes = [1, 16_384, LARGE, *range(1, 200), 100_000, LARGE, 7]
        bodies = [bytes([size % 251]) * size for size in sizes]
        with consume_into_inbox(broker, queue, prefetch=200) as inbox:
            broker.publish([outgoing(queue, body) for body in bodies[:100]])
            inbox.wait(100)
            inbox.ack_all()
            broker.publish([outgoing(queue, body) for body in bodies[100:]])
            inbox.wait(len(bodies))
            inbox.ack_all()
            until(lambda: depth(broker, queue).unacked == 0)
        assert [one.message.body for one in inbox.all] == bodies
        assert depth(broker, queue).ready == 0
    finally:
        broker.delete(queue, if_empty=False)
        broker.close()
