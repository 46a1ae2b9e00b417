"""One run on the screen and on a terminal: folded, searched, and changed from its rows."""

import os
import pty
import subprocess
import sys
from contextlib import suppress

import pytest

from flowctl.tui.core.targets import Target
from tests.bench import large_runs
from tests.support import stores
from tests.support.approvals import request
from tests.support.command import ROOT, Command
from tests.support.screen import Home, Screen, shop


@pytest.fixture
def run_id(home: Home) -> str:
    """A map of 10 maps of 10 documents, of which `doc-17` has failed."""
    home.apply(shop())
    return large_runs.write(home.control, "nested", 100)


def selected(screen: Screen) -> str:
    grid = screen.main_screen.view.grid
    return " ".join(grid.drawn[grid.row.key].line.text.split())


async def until_selected(screen: Screen, text: str) -> None:
    await screen.until(lambda: text in selected(screen), f"the cursor on {text}")


async def until_hinted(screen: Screen, hint: str) -> None:
    await screen.until(lambda: hint in screen.lines()[-1], f"the hint {hint}")


@pytest.mark.slow
def test_a_run_opens_at_its_failure_and_is_searched_by_input(home: Home, run_id: str) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(f"trace run/{run_id}")
        await screen.until_shows('input    {"name": "doc-17"}')
        assert "doc-17 failed: ValueError" in selected(screen)
        assert "10 of 10, 1 failed" in screen.text
        assert "doc-18" not in screen.text
        await until_hinted(screen, "/ search")
        await screen.press("/", "8", "3", "enter")
        await screen.until_shows('input    {"name": "doc-83"}')
        assert "doc-17" not in screen.text
        await screen.press("escape")
        await screen.until_shows("doc-17")
        await until_selected(screen, "doc-83")
        await screen.press("n")
        await until_selected(screen, "doc-17")
        await screen.press("down", "right")
        await screen.until_shows("doc-10 ")
        await screen.press("left", "left")
        await screen.until(lambda: "doc-17" not in screen.text, "the folded map")
        assert "▸ map tasks.read" in selected(screen)
        await screen.press("n", "enter")
        await screen.until_shows("Failure")
        await screen.press("escape")
        await screen.until_shows("TOOK")
        assert "doc-17" in selected(screen)

    home.play(play, size=(80, 30))


@pytest.mark.slow
def test_keys_act_on_the_call_of_the_row(home: Home) -> None:
    review = stores.processor("review", "order")
    stores.apply(home.control.store, stores.shop(processors=(review,), plugs=()))
    approvals = home.control.store.traffic.approvals
    call_id = "a" * 32
    approvals.arrive([request(call_id, b'"yacht"')])

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(f"trace run/{call_id}")
        await screen.until_shows("yacht")
        await until_hinted(screen, "O approve")
        await screen.press("O", "enter")
        await until_selected(screen, "queued: it has its decision")
        assert screen.main_screen.view.target() == Target("call", call_id, "shop")
        screen.main_screen.command_line.run(f"write {home.folder / 'run.csv'}")
        await screen.until((home.folder / "run.csv").exists, "the file")
        await screen.press("up")
        assert screen.main_screen.view.target() == Target("run", call_id, "shop")

    home.play(play)
    assert call_id in (home.folder / "run.csv").read_text().splitlines()[2]
    assert approvals.decisions([call_id])[call_id].verdict == "approved"


@pytest.mark.slow
def test_the_shell_folds_only_on_a_terminal(home: Home, run_id: str) -> None:
    command = Command(home.folder)

    def on_terminal(*words: str) -> str:
        master, slave = pty.openpty()
        line = [sys.executable, "-m", "flowctl", "trace", run_id, "--color", "never", *words]
        environment = command.environment | {"COLUMNS": "100", "PYTHONIOENCODING": "utf-8"}
        output = b""
        with subprocess.Popen(line, env=environment, cwd=ROOT, stdout=slave):
            os.close(slave)
            with suppress(OSError):  # the end of a terminal
                while chunk := os.read(master, 65536):
                    output += chunk
        os.close(master)
        return output.decode().replace("\r\n", "\n")

    folded = on_terminal("--ascii")
    assert folded.isascii()
    assert ("10 of 10, 1 failed" in folded, len(folded.splitlines()) < 20) == (True, True)
    piped = command.ok("trace", run_id).out
    assert len(piped.splitlines()) == 1 + 111 + 1
    assert on_terminal("--all") == piped
    assert "doc-83" in command.ok("trace", run_id, "--find", "83").out
    assert "--find works only" in command("trace", run_id, "--find", "83", "-o", "json").err
