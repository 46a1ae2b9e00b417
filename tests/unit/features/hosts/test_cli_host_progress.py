"""Progress of many hosts: messages, and on a terminal a last line that is replaced."""

import io

import pytest

from flowctl.cli.frame.flags import Flags
from flowctl.features.hosts.commands.host_progress import HostProgress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def progress(stream: io.StringIO, monkeypatch: pytest.MonkeyPatch, *, quiet: bool = False) -> str:
    """Return what is written while two of three hosts finish."""
    monkeypatch.setattr("sys.stderr", stream)
    monkeypatch.setenv("COLUMNS", "80")
    with HostProgress(Flags(quiet=quiet), ["h1", "h2", "h3"]) as shown:
        shown.end("h2")
        shown.report("h1", "installing")
        shown.end("h1")
    return stream.getvalue()


def test_a_terminal_shows_which_hosts_are_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = progress(Terminal(), monkeypatch).split("\r\x1b[K")
    assert [line for line in lines if line] == [
        "0 of 3 hosts done; waiting for h1, h2, h3",
        "1 of 3 hosts done; waiting for h1, h3",
        "h1: installing\n",
        "1 of 3 hosts done; waiting for h1, h3",
        "2 of 3 hosts done; waiting for h3",
    ]


def test_a_log_gets_only_the_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    assert progress(io.StringIO(), monkeypatch) == "h1: installing\n"
    assert progress(Terminal(), monkeypatch, quiet=True) == ""
