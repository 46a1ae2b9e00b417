"""People log in to the cockpit in a browser with their account, with which it then connects."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest

from flowctl.model.cluster.access import Role
from flowctl.services.access import accounts
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import Cluster
from tests.support.screen import Home, StillClock, shop
from tests.tui.test_tui_shared_web import log_in, serve_cockpits, window
from tests.tui.test_tui_web import read_until


@pytest.fixture
def management(shared_rabbit: RabbitServer) -> Iterator[str]:
    """The URL at which accounts of RabbitMQ are changed."""
    yield shared_rabbit.manage()
    shared_rabbit.unmanage()


@pytest.fixture
def home(rabbit_url: str, postgres_migrated_url: str, tmp_path: Path) -> Iterator[Home]:
    """The networks `shop` and `secret` on servers; no daemons run."""
    cluster = Cluster(tmp_path / "home", state=postgres_migrated_url, broker=rabbit_url)
    with cluster.control() as control:
        control.store.migrate()
        made = Home(cluster.home, control, StillClock())
        made.apply(shop())
        made.apply(shop(["hidden"]) | {"network": "secret"})
        yield made


def test_an_account_opens_a_cockpit_with_its_rights(home: Home, management: str) -> None:
    control = home.control

    def password(name: str, role: Role, *networks: str) -> str:
        context = accounts.add(control, accounts.new(control, name, role, networks), management)
        return urlsplit(context.state).password or ""

    secret = password("browserana", Role.OPERATOR, "shop")
    daemon = password("browserhost", Role.AGENT)

    async def visit(base: str) -> None:
        async with aiohttp.ClientSession() as stranger:
            for given in (
                {"name": "browserana", "password": "wrong"},
                {"name": "nobody", "password": secret},
                {"name": "browserhost", "password": daemon},
            ):
                assert (await stranger.post(f"{base}/login", data=given)).status == 403, given
        async with (
            log_in(base, name="browserana", password=secret) as session,
            window(session, base) as line,
        ):
            seen = await read_until(line, "shop")
            await line.send_json(["stdin", "^"])
            seen += await read_until(line, "mail")
            await line.send_json(["stdin", "P"])
            seen += await read_until(line, "paused")
            assert "hidden" not in seen
            assert [entry.who for entry in control.store.journal.entries(who="browserana")]
            accounts.delete(control, "browserana", management)
            await line.until_closed()

    web = accounts.add(control, accounts.new(control, "browserapi", Role.API), management)
    try:
        with serve_cockpits(home, FLOWCTL_STATE=web.state, FLOWCTL_BROKER=web.broker) as base:
            asyncio.run(visit(base))
    finally:
        for name in ("browserhost", "browserapi"):
            accounts.delete(control, name, management)
