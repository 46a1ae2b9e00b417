"""A real browser without a window, told what to do over its own line (the DevTools protocol)."""

import asyncio
import contextlib
import shutil
import subprocess
import time
from base64 import b64decode
from collections.abc import AsyncIterator, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp

from tests.support.inbox import until
from tests.support.needs import need

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
TIMEOUT = 60.0
FLAGS = (
    "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--disable-sync",
    "--disable-3d-apis", "--window-size=1000,600", "--remote-debugging-port=0",
)  # fmt: skip
"""Without 3D a terminal in a page is made of text that can be read."""


class Page:
    """A page that is open."""

    def __init__(self, line: aiohttp.ClientWebSocketResponse) -> None:
        self._line, self._numbers = line, count(1)
        self.answered: list[str] = []
        """The addresses that gave something to the page."""
        self.refused: list[str] = []
        """Why the browser asked for nothing, or got nothing, where the page named an address."""

    async def send_command(self, method: str, **values: Any) -> dict[str, Any]:
        """Have something done, and return what came of it."""
        number = next(self._numbers)
        await self._line.send_json({"id": number, "method": method, "params": values})
        while True:
            received = await self._line.receive_json(timeout=TIMEOUT)
            if received.get("method") == "Network.responseReceived":
                self.answered.append(received["params"]["response"]["url"])
            if received.get("method") == "Network.loadingFailed":
                self.refused.append(received["params"].get("blockedReason", "not by the browser"))
            if received.get("id") == number:
                assert "error" not in received, received
                return dict(received["result"])

    async def evaluate(self, script: str) -> Any:
        """Return the value of an expression in the page; None while a page is being loaded."""
        found = await self.send_command("Runtime.evaluate", expression=script)
        return found["result"].get("value")

    async def until(self, script: str) -> None:
        """Wait until an expression in the page is true."""
        deadline = time.monotonic() + TIMEOUT
        while not await self.evaluate(f"Boolean({script})"):
            assert time.monotonic() < deadline, f"{script}: never true"
            await asyncio.sleep(0.05)

    async def text(self) -> str:
        """Return what the terminal in the page shows."""
        rows = (
            "[...document.querySelectorAll('.xterm-rows > div')].map(e => e.innerText).join('\\n')"
        )
        return str(await self.evaluate(rows)).replace("\xa0", " ")

    async def until_shows(self, *texts: str) -> str:
        """Wait until all of these stand in the terminal."""
        deadline = time.monotonic() + TIMEOUT
        shown = await self.text()
        while not all(text in shown for text in texts):
            assert time.monotonic() < deadline, f"{texts}: never\n{shown}"
            await asyncio.sleep(0.05)
            shown = await self.text()
        return shown

    async def press(self, key: str) -> None:
        """Press a key."""
        await self.send_command("Input.dispatchKeyEvent", type="keyDown", key=key, text=key)
        await self.send_command("Input.dispatchKeyEvent", type="keyUp", key=key)

    async def picture(self) -> bytes:
        """Return the page as a PNG."""
        return b64decode((await self.send_command("Page.captureScreenshot"))["data"])


@contextlib.contextmanager
def start_browser(profile: Path) -> Iterator[str]:
    """Start a browser with a new, empty profile, and give the address of its line."""
    need(CHROMIUM is not None, "Chromium")
    reported = profile / "DevToolsActivePort"
    with subprocess.Popen(
        [CHROMIUM, *FLAGS, f"--user-data-dir={profile}", "about:blank"],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    ) as process:  # fmt: skip
        try:
            until(lambda: reported.exists() and len(reported.read_text().split()) == 2, "a browser")
            yield f"http://127.0.0.1:{reported.read_text().split()[0]}"
        finally:
            process.terminate()
            process.wait(TIMEOUT)


async def _first_page(session: aiohttp.ClientSession, base: str) -> str:
    """Return the address of the page that a browser opens, a moment after it answers."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        pages = await (await session.get(f"{base}/json")).json()
        for page in pages:
            if page["type"] == "page":
                return str(page["webSocketDebuggerUrl"])
        assert time.monotonic() < deadline, pages
        await asyncio.sleep(0.05)


@contextlib.asynccontextmanager
async def open_page(base: str, link: str) -> AsyncIterator[Page]:
    """Open a link in a browser."""
    async with aiohttp.ClientSession() as session:
        address = await _first_page(session, base)
        async with session.ws_connect(address, max_msg_size=0) as line:
            page = Page(line)
            await page.send_command("Network.enable")
            await page.send_command("Emulation.setFocusEmulationEnabled", enabled=True)
            await page.send_command("Page.navigate", url=link)
            yield page
