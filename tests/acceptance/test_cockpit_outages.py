"""A cockpit over real servers that go away and come back while somebody looks."""

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import Settings, load
from flowctl.services.control import Control, open_control
from flowctl.services.networks import recipe_reading, recipes
from flowctl.services.queues import queues
from flowctl.tui.app import Cockpit, CockpitOptions
from flowctl.tui.core.background_reads import Link
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import screen, stores
from tests.support.screen import Screen, StillClock

QUEUE = "shop.parse.do"


@pytest.fixture
def settings(
    tmp_path: Path, postgres_server: PostgresServer, rabbit_server: RabbitServer
) -> Iterator[Settings]:
    """Servers that hold the network `shop`, with three messages in a queue."""
    environ = {
        "FLOWCTL_HOME": str(tmp_path / "home"),
        "FLOWCTL_STATE": postgres_server.database(),
        "FLOWCTL_BROKER": rabbit_server.url,
    }
    made = load(environ)
    made.paths.make()
    with open_control(made, name="test") as control:
        _fill(control)
        yield made


def _fill(control: Control) -> None:
    control.store.migrate()
    recipe = recipe_reading.from_values(screen.shop(), "test")
    recipes.apply(control, recipes.plan(control, recipe))
    flows = control.store.flows
    queues.declare(control, queues.specs_of(flows.sockets(), flows.plugs()))
    control.broker.publish([stores.outgoing(f"m{n}", QUEUE, origin="") for n in range(3)])


def test_open_cockpit_survives_server_outages(
    settings: Settings, postgres_server: PostgresServer, rabbit_server: RabbitServer
) -> None:
    async def apart(act: object) -> None:
        await asyncio.to_thread(act)  # type: ignore[arg-type]

    async def play(shown: Screen) -> None:
        def row() -> str:
            return next((line for line in shown.lines() if QUEUE in line), "")

        await shown.press("6")
        await shown.until(lambda: re.search(r"\b3\b", row()), "three messages")
        assert "connected" in shown.lines()[0]

        await apart(rabbit_server.stop)
        await shown.until(lambda: "?" in row(), "numbers that nobody knows")
        await apart(rabbit_server.start)
        await shown.until(lambda: re.search(r"\b3\b", row()), "the broker is back")

        await apart(postgres_server.stop)
        await shown.until(
            lambda: shown.main_screen.view.link() is Link.LOST, "the database is lost"
        )
        await shown.until_shows("disconnected, ")
        assert re.search(r"\b3\b", row()), "rows stay"
        await shown.press(*":purge", "enter")
        await shown.until_shows("changes are disabled")
        await shown.press("^")
        await shown.until(
            lambda: shown.main_screen.view.link() is Link.LOST, "a view opened meanwhile"
        )
        assert "disconnected" in shown.lines()[0]

        await apart(postgres_server.start)
        await shown.until_shows("3 processors")
        await shown.until(lambda: shown.main_screen.view.link() is Link.CONNECTED, "it is back")
        await shown.press("P")
        await shown.until(
            lambda: [notice for notice in shown.main_screen.notices if "paused" in notice.text],
            "changes go through",
        )

    async def run() -> None:
        app = Cockpit(settings, CockpitOptions(), environ={"TERM": "xterm-256color"})
        async with app.run_test(size=(140, 30)) as pilot:
            await play(Screen(app, pilot, StillClock()))

    asyncio.run(run())
