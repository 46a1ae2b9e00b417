"""The API and the cockpit in a browser with a certificate."""

import asyncio
import os
import ssl
import subprocess
import sys
from pathlib import Path

import aiohttp
import pytest
import requests

from flowctl.model.cluster.access import Role
from tests.support.needs import SERVERS, need_program
from tests.support.screen import TIMEOUT, Home
from tests.tui.test_tui_shared_web import serve_cockpits, token
from tests.tui.test_tui_web import read_until


@pytest.fixture
def files(tmp_path: Path) -> tuple[str, str]:
    """A certificate for 127.0.0.1 and its key."""
    need_program("openssl", SERVERS)
    certificate, key = str(tmp_path / "cert.pem"), str(tmp_path / "key.pem")
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2"
        " -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(
        [*command.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True
    )
    return certificate, key


@pytest.mark.slow
def test_the_cockpit_uses_secure_cookies_and_websockets(home: Home, files: tuple[str, str]) -> None:
    certificate, key = files
    secret = token(home, "ana", Role.VIEWER)

    async def visit(base: str) -> None:
        assert base.startswith("https://")
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=certificate))
        jar = aiohttp.CookieJar(unsafe=True)
        async with aiohttp.ClientSession(cookie_jar=jar, connector=connector) as session:
            await session.post(f"{base}/login", data={"token": secret})
            (cookie,) = session.cookie_jar
            assert cookie["secure"]
            async with session.ws_connect(f"{base}/ws", headers={"Origin": base}) as line:
                connection = line.get_extra_info("socket")
                await read_until(line, "shop")
            while connection.fileno() >= 0:  # the session does not wait for the end of TLS
                await asyncio.sleep(0.001)

    with serve_cockpits(home, "--certificate", certificate, "--key", key) as base:
        asyncio.run(visit(base))


@pytest.mark.slow
def test_the_api_uses_a_certificate(home: Home, files: tuple[str, str]) -> None:
    certificate, key = files
    env = {**os.environ, "FLOWCTL_HOME": str(home.folder)}
    line = [sys.executable, "-m", "flowctl", "serve", "--port", "0"]
    options = ["--certificate", certificate, "--key", key]
    with subprocess.Popen([*line, *options], env=env, stderr=subprocess.PIPE, text=True) as server:
        assert server.stderr is not None
        try:
            address = server.stderr.readline().removeprefix("serving ").strip()
            assert address.startswith("https://")
            answer = requests.get(f"{address}/health", verify=certificate, timeout=TIMEOUT)
            assert answer.json() == {"status": "ok"}
        finally:
            server.terminate()
            server.wait(TIMEOUT)
    wrong = subprocess.run(
        [*line, "--certificate", key, "--key", key], env=env, capture_output=True, text=True,
        timeout=TIMEOUT,
    )  # fmt: skip
    assert (wrong.returncode, "cannot use the certificate" in wrong.stderr) == (2, True), wrong
