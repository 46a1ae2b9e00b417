"""A change has the same effect, warnings and notes through the command line, the client and the cockpit."""

import logging
from collections.abc import Callable, Iterator
from io import StringIO
from pathlib import Path

import pytest

from flowctl.client import Flow
from flowctl.model.networks.flow import SocketSpec
from flowctl.recipe.editing import draft as drafted
from flowctl.services.editing import drafts
from flowctl.services.networks import network_edits, recipe_reading, recipes
from flowctl.tui.app import CockpitOptions
from tests.support import screen, stores
from tests.support.command import Command
from tests.support.editors import save_in_editor
from tests.support.screen import Home, Screen

QUEUE = "shop.parse.old.dead"
RECIPE = """\
version: 1
network: shop
processors:
  parse:
    source: {code: "from yaml import do"}
    sockets: {do: do}
  store:
    source: {code: "def do(x): return x"}
    concurrency: 3
    sockets: {do: do}
"""
"""It removes a socket with a dead letter, and imports a package that it does not require."""


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with screen.home(tmp_path / "home") as home:
        home.apply(screen.shop(("parse", "store")))
        old = network_edits.with_socket("parse", SocketSpec(name="old", task="do"))
        network_edits.carry_out(home.control, network_edits.edit(home.control, "shop", old))
        stores.enqueue(home.control, [stores.outgoing("a", QUEUE)])
        yield home


def command_line(home: Home, file: Path) -> str:
    return Command(home.folder).ok("apply", "-y", str(file)).err


def client(home: Home, file: Path) -> str:
    logger, handler = logging.getLogger("flowctl"), logging.StreamHandler(log := StringIO())
    logger.addHandler(handler)
    try:
        with Flow(state=home.settings.state, broker=home.settings.broker) as flow:
            assert flow.apply(file)
    finally:
        logger.removeHandler(handler)
    return log.getvalue()


def cockpit_command(home: Home, file: Path) -> str:
    texts = []

    async def play(shown: Screen) -> None:
        shown.main_screen.command_line.run(f"apply -y {file}")
        await shown.until_shows("network shop applied")
        texts.append(shown.text)

    home.play(play, size=(240, 30), wishes=CockpitOptions(shell={"apply": ""}))
    return "\n".join(texts)


def cockpit_edit(home: Home, file: Path) -> str:
    texts = []

    async def play(shown: Screen) -> None:
        save_in_editor(shown, lambda _text: file.read_text())
        shown.main_screen.command_line.run("flows")
        await shown.until(lambda: shown.main_screen.view.view_name == "networks", "the networks")
        await shown.until(shown.main_screen.view.target, "a network")
        await shown.press("e")
        await shown.until_shows("Apply this plan?")
        texts.append(shown.text)
        await shown.press("y")
        await shown.until_shows("network shop edited")
        texts.append(shown.text)

    home.play(play, size=(240, 40))
    return "\n".join(texts)


def cockpit_draft(home: Home, file: Path) -> str:
    control, (recipe,) = home.control.for_user("cockpit"), recipe_reading.read(str(file))
    draft = drafted.begin(*recipes.present(control, "shop"))
    planned = drafts.plan(control, drafts.edit(draft, "edit", lambda _spec: recipe.spec))
    return "\n".join((*planned.warnings, drafts.apply(control, planned)))


@pytest.mark.slow
@pytest.mark.parametrize(
    "interface", [command_line, client, cockpit_command, cockpit_edit, cockpit_draft]
)
def test_all_interfaces_apply_alike(
    home: Home, tmp_path: Path, interface: Callable[[Home, Path], str]
) -> None:
    file = tmp_path / "shop.yaml"
    file.write_text(RECIPE)
    _, revision = recipes.present(home.control, "shop")
    output = interface(home, file)
    assert recipes.present(home.control, "shop") == (
        recipe_reading.read(str(file))[0].spec,
        revision + 1,
    )
    assert "parse imports yaml" in output
    assert f"1 message left in {QUEUE}: flowctl queue move" in output
