"""A program that takes too long behind the cockpit is ended, and the answer says how to go on."""

import os
import sys

import pytest

from flowctl.tui.app import CockpitOptions
from flowctl.tui.core import programs
from tests.support.screen import Home, Screen

SLOW = "import time; print('half way', flush=True); time.sleep(600)"


@pytest.mark.slow
def test_timeout_keeps_the_output_and_shows_the_shell_command(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(programs, "RUN_TIMEOUT", 5.0)
    code, output = programs.answer([sys.executable, "-c", SLOW], os.environ, "flowctl wait x")
    assert code == 124
    assert output == [
        "half way",
        "ended after 5 s, the time limit in the cockpit",
        "run it in a shell: flowctl wait x",
    ]


@pytest.mark.slow
def test_typed_command_is_shown_in_shell_syntax(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(programs, "RUN_TIMEOUT", 0.01)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("send shop/mail.do '{}'")
        await screen.until_shows("run it in a shell: flowctl send shop/mail.do '{}'")

    home.play(play, wishes=CockpitOptions(shell={"send": ""}))
