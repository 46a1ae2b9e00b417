"""The listening socket of the API."""

import asyncio
import socket

from flowctl.api.server import _listen


def test_responses_are_sent_without_delay() -> None:
    """With Nagle's algorithm, the body of a response waits 40 ms for the client's acknowledgement."""

    async def option() -> int:
        accepted: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        def on_connection(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            found = writer.get_extra_info("socket")
            accepted.set_result(found.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
            writer.close()

        listener = _listen("127.0.0.1", 0)
        async with await asyncio.start_server(on_connection, sock=listener):
            _, writer = await asyncio.open_connection(*listener.getsockname()[:2])
            writer.close()
            await writer.wait_closed()
            return await accepted

    assert asyncio.run(option()) == 1
