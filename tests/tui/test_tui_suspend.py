"""The terminal is lent to a program, and comes back also where that fails."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, cast

import pytest

from flowctl.errors import Refused
from flowctl.tui.commands.suspend import lend


class Lender:
    """Takes its terminal back as Textual does: not from what raises."""

    back = False

    @contextmanager
    def suspend(self) -> Iterator[None]:
        yield
        self.back = True


def test_failure_restores_the_terminal_first() -> None:
    app = Lender()

    def fail() -> None:
        raise Refused("the text was not edited")

    with pytest.raises(Refused, match="the text was not edited"):
        lend(cast("Any", app), fail)
    assert app.back


def test_ctrl_c_goes_to_the_foreground_program() -> None:
    app, before = Lender(), signal.getsignal(signal.SIGINT)

    def interrupt() -> str:
        os.kill(os.getpid(), signal.SIGINT)
        return "went on"

    assert lend(cast("Any", app), interrupt) == "went on"
    assert app.back
    assert signal.getsignal(signal.SIGINT) is before
