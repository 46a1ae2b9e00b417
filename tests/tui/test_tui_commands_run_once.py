"""A command that is typed after a colon runs once, whatever is looked at afterwards."""

import asyncio
import json
from pathlib import Path
from queue import Queue

import aiohttp
import pytest

from flowctl.cli.command_list import COMMANDS
from flowctl.output.render.basics.tones import Tone
from flowctl.services.queues import queues
from flowctl.tui.app import CockpitOptions
from flowctl.tui.core.background_reads import FeedReading
from flowctl.tui.core.programs import Execution, answer
from tests.support.screen import TIMEOUT, Home, Screen
from tests.tui.test_tui_web import read_until, serve_cockpit

SHELL = CockpitOptions(shell=dict.fromkeys(COMMANDS, ""))
QUEUE = "shop.parse.do"


def count_sent(home: Home) -> int:
    """Return how many messages wait for the socket that the tests send to."""
    return queues.count_waiting(home.control, [QUEUE]).get(QUEUE, 0)


async def enter(screen: Screen, line: str) -> None:
    """Type a line after a colon and wait until its output is shown."""
    await screen.type(f":{line}")
    await screen.press("enter")
    await screen.until(lambda: screen.main_screen.view.reading.at, f"the output of {line}")
    await screen.until_shows("ended at")


async def output_again(screen: Screen, expected: str) -> None:
    """Wait until the output is shown that the command had when it ran."""
    await screen.until(lambda: screen.main_screen.view.view_name == "output", "the output")
    await screen.until_shows(expected)


@pytest.mark.slow
def test_navigating_back_never_reruns_a_command(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await enter(screen, "send parse.do 5")
        assert count_sent(home) == 1
        (call,) = screen.main_screen.view.reading.value
        for _ in range(2):
            await screen.press("[")
            await screen.until(
                lambda: screen.main_screen.view.view_name == "overview", "the overview"
            )
            await screen.press("]")
            await output_again(screen, call)
        for keys in (["`", "`"], ["6", "["], ["6", "`"]):
            await screen.press(*keys)
            await output_again(screen, call)
        screen.main_screen.navigation.set_network("shop")
        await output_again(screen, call)
        await screen.press("r")
        await screen.until_shows("refreshing does not repeat a command")
        screen.main_screen.report("something was done", Tone.GOOD)
        await screen.until_shows("something was done")
        screen.clock.pass_by(7200)
        screen.main_screen.tick()
        await output_again(screen, call)
        await enter(screen, "version")
        await screen.press("[")
        await output_again(screen, call)
        assert count_sent(home) == 1
        await enter(screen, "send parse.do 5")
        assert count_sent(home) == 2, "typed again, it runs again"

    home.play(play, wishes=SHELL)


@pytest.mark.slow
def test_command_runs_even_if_the_view_is_left_immediately(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type(":send parse.do 5")
        await screen.press("enter", "[")
        await screen.until(lambda: count_sent(home), "the message")
        await screen.press("]")
        await screen.until_shows("ended at")
        assert count_sent(home) == 1

    home.play(play, wishes=SHELL)


@pytest.mark.slow
def test_a_call_is_made_instead_of_opening_a_list(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await enter(screen, "call parse.do 5 --timeout 0.1s")
        assert screen.main_screen.network == ""
        assert count_sent(home) == 1

    home.play(play, wishes=SHELL)


@pytest.mark.slow
def test_the_program_of_a_plugin_runs_once(home: Home, tmp_path: Path) -> None:
    runs = tmp_path / "runs"
    words = json.dumps(["sh", "-c", f"echo ran >> {runs}; echo ran"])
    folder = home.settings.paths.config.parent
    (folder / "plugins.toml").write_text(f'[note]\nkey = "f9"\nwords = "note"\nrun = {words}\n')

    async def play(screen: Screen) -> None:
        await screen.press("f9")
        await screen.until(lambda: screen.main_screen.view.reading.value == ["ran"], "the output")
        await screen.press("[", "]")
        await screen.until(
            lambda: screen.main_screen.view.reading.value == ["ran"], "the same output"
        )
        assert runs.read_text() == "ran\n"

    home.play(play)


@pytest.mark.slow
def test_a_page_that_is_loaded_again_repeats_no_command(home: Home) -> None:
    async def visit(link: str) -> None:
        base = link.partition("/?")[0]
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser:
            await browser.get(link)
            for expected in ("ended at", "not run again"):
                async with browser.ws_connect(f"{base}/ws?width=100&height=30") as line:
                    await read_until(line, expected)

    with serve_cockpit(home, ":send parse.do 5") as link:
        asyncio.run(visit(link))
    assert count_sent(home) == 1


def test_program_that_cannot_start_is_reported(home: Home) -> None:
    found = Queue[FeedReading]()
    execution = Execution(lambda: answer(["no\0program"], {})[1], home.clock.now)
    execution.then(found.put)
    execution.then(found.put)
    first, second = found.get(timeout=TIMEOUT), found.get(timeout=TIMEOUT)
    assert first is second
    assert "embedded null byte" in first.value[0]
