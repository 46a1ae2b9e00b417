"""The cockpit in a browser: on this machine only, with a link that is good once."""

import asyncio
import contextlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest

from tests.support import browser
from tests.support.screen import TIMEOUT, Home


@contextlib.contextmanager
def serve_cockpit(home: Home, command: str = ":flows") -> Iterator[str]:
    """Serve the cockpit of a home, and give its link."""
    env = {**os.environ, "FLOWCTL_HOME": str(home.folder)}
    line = [sys.executable, "-m", "flowctl", "ui", "--serve", "-c", command]
    with subprocess.Popen(
        line, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()
            process.wait(TIMEOUT)


async def read_until(line: aiohttp.ClientWebSocketResponse, text: str) -> str:
    """Read what the cockpit paints until a text has come."""
    seen = ""
    while text not in seen:
        message = await line.receive(timeout=TIMEOUT)
        assert message.type in (aiohttp.WSMsgType.BINARY, aiohttp.WSMsgType.TEXT), seen
        if isinstance(message.data, bytes):
            seen += re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", message.data.decode(errors="replace"))
    return seen


@pytest.mark.slow
def test_link_works_once_and_opens_the_cockpit(home: Home) -> None:
    async def visit(link: str) -> None:
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/\?token=\S{32}", link)
        base = link.partition("/?")[0]
        async with aiohttp.ClientSession() as stranger:
            for path in ("/", "/?token=wrong", "/ws", "/static/js/textual.js"):
                assert (await stranger.get(base + path)).status == 403, path
            odd = {
                "Cookie": f"flowctl-{base.rpartition(':')[2]}=\N{LATIN SMALL LETTER E WITH ACUTE}"
            }
            assert (await stranger.get(base, headers=odd)).status == 403
        jar = aiohttp.CookieJar(unsafe=True)
        async with aiohttp.ClientSession(cookie_jar=jar) as browser:
            page = await browser.get(link)
            assert page.status == 200
            assert "default-src 'self'" in page.headers["Content-Security-Policy"]
            assert "://" not in (await page.text()).replace("ws://", ""), "nothing of elsewhere"
            elsewhere = {"Origin": "http://evil.example"}
            assert (await browser.get(base, headers=elsewhere)).status == 403
            assert (await browser.get(base, headers={"Host": "evil.example"})).status == 403
            async with browser.ws_connect(f"{base}/ws?width=80&height=24") as line:
                await read_until(line, "shop")
                await line.send_json(["stdin", "^"])
                await read_until(line, "mail")
        async with aiohttp.ClientSession() as late:
            assert (await late.get(link)).status == 403

    with serve_cockpit(home) as link:
        asyncio.run(visit(link))


@pytest.mark.slow("browser")
def test_browser_shows_the_cockpit_without_external_requests(home: Home, tmp_path: Path) -> None:

    async def visit(base: str, link: str) -> None:
        async with browser.open_page(base, link) as page:
            await page.until_shows("1 network", "shop")
            await page.press("^")
            await page.until_shows("3 processors", "mail")
            assert {urlsplit(item).hostname for item in page.answered} == {"127.0.0.1"}
            assert page.refused == []
            assert (await page.picture()).startswith(b"\x89PNG")

    with serve_cockpit(home) as link, browser.start_browser(tmp_path / "profile") as base:
        asyncio.run(visit(base, link))
