"""The commands of the tutorial, entered in their order, print what it shows."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import TIMEOUT, until
from tests.support.page_reader import Shell, save
from tests.support.pages import COMMAND, DOCS, FENCE


class Terminals:
    """A shell, and `flowctl dev` beside it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.log = folder / "dev.log"
        own = ("FLOWCTL_", "XDG_")
        env = {name: value for name, value in os.environ.items() if not name.startswith(own)}
        self.shell = Shell(folder, env | {"HOME": str(folder)}, folder / "state.sh")
        self.dev: subprocess.Popen[bytes] | None = None

    def save(self, text: str) -> None:
        """Write a file of the project, or append to it; wait until `dev` runs the new code."""
        before = self._readies() if self.dev else 0
        assert save(self.folder / "shop", text)
        if self.dev:
            until(lambda: self._readies() > before, "dev applies the change")

    def start_dev(self) -> None:
        with self.log.open("w") as log:
            self.dev = subprocess.Popen(
                [sys.executable, "-m", "flowctl", "dev"], env=self.shell.env, cwd=self.folder / "shop",
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )  # fmt: skip
        until(lambda: self._readies() and "FLOWCTL_CONTEXT" in self.log.read_text(), "dev runs")

    def stop_dev(self) -> None:
        if self.dev:
            self.dev.terminate()
            self.dev.wait(TIMEOUT)
            self.dev = None

    def _readies(self) -> int:
        assert self.dev
        assert self.dev.poll() is None, self.log.read_text()
        return self.log.read_text().count("is ready")


@pytest.fixture
def terminals(tmp_path: Path) -> Iterator[Terminals]:
    made = Terminals(tmp_path)
    try:
        yield made
    finally:
        made.stop_dev()
        made.shell.enter("unset FLOWCTL_CONTEXT; flowctl down")


def test_tutorial(terminals: Terminals) -> None:
    line = ""
    for kind, text in FENCE.findall((DOCS / "tutorial.md").read_text()):
        if kind == "python":
            terminals.save(text)
        for line, shown in COMMAND.findall(text):
            if line == "flowctl dev":
                terminals.start_dev()
                continue
            if line == "unset FLOWCTL_CONTEXT":
                terminals.stop_dev()
            terminals.shell.expect(line, shown)
    assert line == "flowctl down"
