"""Moving from cluster to cluster while the cockpit is open."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import load
from flowctl.errors import Misconfigured
from flowctl.features.monitoring.text.clusters import clusters
from flowctl.features.monitoring.views import clusters as clusters_view
from flowctl.services.access import contexts
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import recipe_reading, recipes
from flowctl.tui.commands.switch_context import in_shell
from flowctl.tui.core.background_reads import Link
from tests.servers.ports import free_port
from tests.support import screen
from tests.support.screen import Home, Screen


@pytest.fixture
def named(home: Home, tmp_path: Path) -> Home:
    """The cluster of the test, another one as `prod` and, to look at, as `look`, and a dead one."""
    with screen.home(tmp_path / "other") as other:
        other.apply({**screen.shop(("first", "second")), "network": "mill"})
    there = str(tmp_path / "other")
    contexts.add(home.settings, Context("prod", home=there, production=True, theme="light"))
    contexts.add(home.settings, Context("look", home=there, readonly=True))
    port = free_port()
    dead = f"postgresql://nobody@127.0.0.1:{port}/none"
    contexts.add(home.settings, Context("dead", state=dead, broker=f"amqp://127.0.0.1:{port}/"))
    return home


@pytest.mark.slow
def test_an_environment_shows_and_changes_only_its_copies(home: Home) -> None:
    staging = home.control.in_environment("staging")
    recipe = recipe_reading.from_values(screen.shop(("first", "second")), "test")
    recipes.apply(staging, recipes.plan(staging, recipe))
    home.settings = replace(home.settings, environment_name="staging")

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("2 processors")
        assert "environment staging" in screen.lines()[0]
        await screen.press("P")
        await screen.until_shows("first is paused")

    home.play(play)
    paused = [
        processor.address
        for processor in processors.list_processors(home.control)
        if processor.requested_status == "paused"
    ]
    assert paused == ["shop--staging/first"]


@pytest.mark.slow
def test_user_switches_to_another_cluster_and_back(named: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("+")
        assert screen.main_screen.stage
        await screen.press("at")
        await screen.until_shows("Choose a cluster or a network")
        assert "production" in screen.text
        left = screen.app.threads
        await screen.type("prod")
        await screen.press("enter")
        await screen.until_shows("2 processors")
        assert "! prod" in screen.lines()[0]
        assert screen.app.color_theme.name == "light"
        assert not screen.main_screen.stage
        await screen.until(lambda: all(not thread.alive for thread in left.shutdown()), "they left")

        await screen.press("K")
        await screen.until_shows("type prod to confirm")
        assert "$ flowctl --context prod stop mill/first" in screen.text
        await screen.press("y", "enter")
        await screen.until_shows("the name does not match: nothing was done")
        assert processors.find(named.control, "shop/mail").requested_status == "running"
        await screen.type("prod")
        await screen.press("enter")
        await screen.until_shows("mill/first is stopped")

        await screen.type(":ctx look")
        await screen.press("enter")
        await screen.until_shows("read-only")
        await screen.press("P")
        await screen.until_shows("read-only mode: changes are disabled")
        await screen.type(":ctx default")
        await screen.press("enter")
        await screen.until_shows("3 processors")
        assert "look" not in screen.lines()[0]
        await screen.type(":ctx nowhere")
        await screen.press("enter")
        await screen.until_shows('unknown context "nowhere"')
        assert "3 processors" in screen.text

    named.play(play, size=(120, 30))


@pytest.mark.slow
def test_unreachable_cluster_is_reported_and_can_be_left(named: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.type(":ctx dead")
        await screen.press("enter")
        await screen.until(lambda: screen.main_screen.view.link() is Link.LOST, "it is told")
        assert "disconnected" in screen.lines()[0]
        assert "3 processors" not in screen.text
        await screen.type(":ctx default")
        await screen.press("enter")
        await screen.until_shows("3 processors")

    named.play(play, size=(120, 30))


@pytest.mark.slow
def test_context_that_fails_to_open_is_reported_and_retried(home: Home) -> None:
    broken = True

    @contextmanager
    def opener() -> Iterator[Control]:
        if broken:
            raise Misconfigured("no driver for this database")
        with open_control(home.settings, clock=home.clock) as control:
            yield control

    async def play(screen: Screen) -> None:
        nonlocal broken
        await screen.press("^")
        await screen.until_shows("no driver for this database")
        assert screen.main_screen.view.link() is Link.FAILED
        await screen.press("z")
        await screen.until(
            lambda: [notice for notice in screen.main_screen.notices if "no driver" in notice.text],
            "the undo",
        )
        broken = False
        screen.main_screen.view.read_again()
        await screen.until_shows("3 processors")

    home.play(play, opener=opener, size=(140, 30), ready=False)


def test_copied_commands_name_their_target_cluster(named: Home) -> None:
    environ = {"FLOWCTL_CONFIG": str(named.settings.paths.config)}
    prod = load(environ, {"context": "prod"})
    assert in_shell("flowctl queue purge q -y", prod) == (
        "flowctl --context prod queue purge q --confirm prod"
    )
    assert in_shell("flowctl ls queues", load(environ | {"FLOWCTL_CONTEXT": "prod"})) == (
        "flowctl ls queues"
    )
    assert in_shell("less notes", prod) == "less notes"


@pytest.mark.slow
def test_readings_of_many_clusters_share_a_drawing(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = 60
    sections = (f'[contexts.c{number}]\nhome = "{home.folder}"\n' for number in range(count))
    home.settings.paths.config.write_text("".join(sections))
    answered = []

    def recorded(rows, now):
        answered.append(sum(row.overview is not None for row in rows))
        return clusters(rows, now)

    monkeypatch.setattr(clusters_view, "clusters", recorded)
    monkeypatch.setattr(clusters_view, "_DRAWING_DELAY", 1.0)  # also enough on a busy machine

    async def play(screen: Screen) -> None:
        await screen.type(":clusters")
        await screen.press("enter")
        await screen.until(lambda: max(answered, default=0) > count, "all readings")

    home.play(play)
    assert len(set(answered)) < count / 2


@pytest.mark.slow
def test_all_clusters_are_listed_and_an_unreachable_one_blocks_no_other(named: Home) -> None:
    async def play(screen: Screen) -> None:
        def row(name: str) -> str:
            return next((line for line in screen.content()[1:] if line.startswith(f" {name} ")), "")

        await screen.type(":clusters")
        await screen.press("enter")
        await screen.until(lambda: "no active scheduler" in row("default"), "this one")
        await screen.until(lambda: "no active scheduler" in row("prod"), "another one")
        await screen.until(lambda: "unreachable" in row("dead"), "the dead one")
        assert "Connection refused" in row("dead")
        await screen.until(lambda: screen.main_screen.view.target(), "a row under the cursor")
        await screen.press("j", "enter")
        await screen.until(lambda: screen.main_screen.view.view_name == "overview", "its overview")
        await screen.until_shows("! prod")
        await screen.until_shows("mill/first")

    named.play(play, size=(140, 30))


@pytest.mark.slow
def test_the_list_of_clusters_names_a_configuration_that_cannot_be_read(named: Home) -> None:
    async def play(screen: Screen) -> None:
        named.settings.paths.config.write_text("[contexts")
        await screen.type(":clusters")
        await screen.press("enter")
        await screen.until(lambda: "remove the file" in "".join(screen.content()), "the error")

    named.play(play, size=(200, 30))
