"""The cockpit for several users in browsers, each with the rights of an API token."""

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import aiohttp
import pytest

from flowctl.model.cluster.access import Role
from flowctl.services.access import tokens
from tests.support import browser
from tests.support.screen import TIMEOUT, Home, shop
from tests.tui.test_tui_web import read_until

OPTIONS = ("--host", "127.0.0.1", "--port", "0")


@contextlib.contextmanager
def serve_cockpits(home: Home, *options: str, **variables: str) -> Iterator[str]:
    """Serve cockpits for all users, and give the address."""
    env = {**os.environ, "FLOWCTL_HOME": str(home.folder), **variables}
    line = [sys.executable, "-m", "flowctl", "ui", "--serve", *OPTIONS, "-c", ":flows", *options]
    with subprocess.Popen(
        line, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline().strip().rstrip("/")
        finally:
            process.terminate()
            process.wait(TIMEOUT)


@pytest.fixture
def two(home: Home) -> Home:
    """A home with the networks `shop` and `secret`."""
    home.apply(shop(["hidden"]) | {"network": "secret"})
    return home


def token(home: Home, name: str, role: Role, *networks: str) -> str:
    return tokens.add(home.control, name, role, networks)[1]


@contextlib.asynccontextmanager
async def log_in(base: str, **given: str) -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as session:
        answer = await session.post(f"{base}/login", data=given)
        assert (answer.status, "terminal" in await answer.text()) == (200, True)
        yield session


class Window:
    """A WebSocket that is read all the time, as in a browser: only then are pings answered."""

    def __init__(self, line: aiohttp.ClientWebSocketResponse) -> None:
        self.send_json = line.send_json
        self._messages: asyncio.Queue[aiohttp.WSMessage] = asyncio.Queue()
        self.reading = asyncio.create_task(self._read(line))

    async def _read(self, line: aiohttp.ClientWebSocketResponse) -> None:
        while not line.closed:
            self._messages.put_nowait(await line.receive())

    async def until_closed(self) -> None:
        await asyncio.wait_for(asyncio.shield(self.reading), TIMEOUT)

    async def receive(self, timeout: float) -> aiohttp.WSMessage:
        return await asyncio.wait_for(self._messages.get(), timeout)


@contextlib.asynccontextmanager
async def window(session: aiohttp.ClientSession, base: str) -> AsyncIterator[Window]:
    headers = {"Origin": base}
    async with session.ws_connect(f"{base}/ws?width=100&height=30", headers=headers) as line:
        opened = Window(line)
        yield opened
    await opened.reading


@pytest.mark.slow
def test_only_a_token_opens_a_cockpit(two: Home) -> None:
    secret = token(two, "ana", Role.VIEWER)

    async def visit(base: str) -> None:
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as stranger:
            page = await stranger.get(base)
            assert 'action="/login"' in await page.text()
            refused = await stranger.post(f"{base}/login", data={"token": "flowctl_wrong"})
            assert (refused.status, "not valid" in await refused.text()) == (403, True)
            for path in ("/ws", "/static/js/textual.js", "/download/1"):
                headers = {"Origin": base}
                assert (await stranger.get(base + path, headers=headers)).status == 401, path
            elsewhere = {"Origin": "http://evil.example"}
            answer = await stranger.post(f"{base}/login", data={"token": secret}, headers=elsewhere)
            assert answer.status == 403
        async with log_in(base, token=secret) as session:
            (cookie,) = session.cookie_jar
            assert (cookie["httponly"], cookie["samesite"]) == (True, "Strict")
            for origin in ({}, elsewhere):
                assert (await session.get(f"{base}/ws", headers=origin)).status == 403
            assert (await session.post(f"{base}/logout", headers={"Origin": base})).status == 200
            assert 'action="/login"' in await (await session.get(base)).text()

    with serve_cockpits(two) as base:
        asyncio.run(visit(base))


@pytest.mark.slow
def test_each_user_has_the_rights_of_the_token(two: Home) -> None:
    ana, bo = token(two, "ana", Role.VIEWER, "shop"), token(two, "bo", Role.OPERATOR)

    async def visit(base: str) -> None:
        async with (
            log_in(base, token=ana) as one, log_in(base, token=bo) as other,
            window(one, base) as limited, window(other, base) as full,
        ):  # fmt: skip
            await read_until(full, "secret")
            seen = await read_until(limited, "shop")
            await limited.send_json(["stdin", "^"])
            seen += await read_until(limited, "mail")
            await limited.send_json(["stdin", "P"])
            seen += await read_until(limited, "read-only")
            await limited.send_json(["stdin", ":status\r"])
            seen += await read_until(limited, "not available in a browser")
            assert "secret" not in seen
            assert "hidden" not in seen
            await full.send_json(["stdin", "^"])
            await read_until(full, "hidden")
            await full.send_json(["stdin", "P"])
            await read_until(full, "paused")
        (entry,) = [
            entry for entry in two.control.store.journal.entries() if entry.action == "pause"
        ]
        assert entry.who == "bo (token)"

    with serve_cockpits(two) as base:
        asyncio.run(visit(base))


@pytest.mark.slow
def test_a_deleted_token_ends_its_windows(two: Home) -> None:
    ana, bo = token(two, "ana", Role.VIEWER), token(two, "bo", Role.VIEWER)

    async def visit(base: str) -> None:
        async with (
            log_in(base, token=ana) as one, log_in(base, token=bo) as other,
            window(one, base) as gone, window(other, base) as kept,
        ):  # fmt: skip
            await read_until(gone, "shop")
            await read_until(kept, "shop")
            tokens.delete(two.control, "ana")
            await gone.until_closed()
            assert 'action="/login"' in await (await one.get(base)).text()
            await kept.send_json(["stdin", "^"])
            await read_until(kept, "mail")

    with serve_cockpits(two) as base:
        asyncio.run(visit(base))


@pytest.mark.slow
def test_other_hosts_need_tls(home: Home) -> None:
    env = {**os.environ, "FLOWCTL_HOME": str(home.folder)}
    line = [sys.executable, "-m", "flowctl", "ui", "--serve", "--host", "0.0.0.0", "--port", "0"]
    done = subprocess.run(line, env=env, capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == 2
    assert "--certificate" in done.stderr


@pytest.mark.slow("browser")
def test_a_browser_logs_in_and_shows_the_cockpit(two: Home, tmp_path: Path) -> None:
    secret = token(two, "ana", Role.VIEWER, "shop")

    async def visit(base: str, address: str) -> None:
        async with browser.open_page(base, address) as page:
            await page.until("document.querySelector('#token')")
            await page.evaluate(
                f"document.querySelector('#token').value = '{secret}';"
                "document.querySelector('form').requestSubmit()"
            )
            await page.until_shows("1 network", "shop")
            await page.press("^")
            await page.until_shows("3 processors", "mail")
            assert page.refused == []

    with serve_cockpits(two) as address, browser.start_browser(tmp_path / "profile") as base:
        asyncio.run(visit(base, address))
