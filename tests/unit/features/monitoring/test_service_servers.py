"""The check of a member's port leaves no error in the log of its server."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from flowctl.features.monitoring.services import servers
from tests.servers.authority import Authority


def test_a_server_can_write_after_the_handshake(tmp_path: Path) -> None:
    def serve() -> None:
        with context.wrap_socket(listener.accept()[0], server_side=True) as connection:
            assert connection.recv(1) == b""  # the client has ended its half, without a reset
            connection.sendall(b"goodbye")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*Authority(tmp_path / "ca").issue("server"))
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        served = pool.submit(serve)
        assert servers._responds("127.0.0.1", listener.getsockname()[1], 30, with_handshake=True)
        served.result()
