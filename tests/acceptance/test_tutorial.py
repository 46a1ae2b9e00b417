"""The commands of the tutorial, entered in their order, print what it shows."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster import TIMEOUT, until
from tests.pages import COMMAND, DOCS, FENCE
from tests.warm_cli import flowctl

VARYING = re.compile(r"\b(?:[0-9a-f]{32}|[0-9a-f]{12}|[\d.]+m?s|myhost)\b|(?<= @)\d+")
FILE = re.compile(r"# (\S+\.py)(, continued)?\n")


def pattern(shown: str) -> str:
    """Return what matches the output on the page: IDs, times and widths vary, and `...` omits lines."""
    lines = (
        r"(?:.*\n)*"
        if line == "..."
        else r"[^\n]+?".join(map(re.escape, VARYING.split(" ".join(line.split())))) + r"\n"
        for line in shown.splitlines()
    )
    return "".join(lines)


class Terminals:
    """A shell that keeps its folder and variables between commands, and `flowctl dev` beside it."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.state, self.log = folder, folder / "state.sh", folder / "dev.log"
        self.state.touch()
        own = ("FLOWCTL_", "XDG_", "PYTEST_")
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(own)}
        self.env |= {
            "HOME": str(folder),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTEST_PLUGINS": "flowctl.pytest_plugin",
        }
        self.dev: subprocess.Popen[bytes] | None = None

    def enter(self, line: str) -> str:
        """Run a command; return stdout and stderr with single spaces, without reports of progress."""
        program = (
            f'flowctl() {{ {shlex.join(flowctl())} "$@"; }}; . {self.state}; set -a\n{line}\n'
            f'{{ export -p; echo "cd $PWD"; }} > {self.state}'
        )
        done = subprocess.run(
            ["sh", "-c", program], env=self.env, cwd=self.folder, text=True, timeout=2 * TIMEOUT,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=True,
        )  # fmt: skip
        lines = [" ".join(line.split()) for line in done.stdout.splitlines()]
        return "".join(f"{line}\n" for line in lines if not line.startswith("waiting:"))

    def save(self, text: str) -> None:
        """Write a file of the project, or append to it; wait until `dev` runs the new code."""
        name = FILE.match(text)
        assert name
        before = self._readies() if self.dev else 0
        with (self.folder / "shop" / name[1]).open("a" if name[2] else "w") as file:
            file.write(text)
        if self.dev:
            until(lambda: self._readies() > before, "dev applies the change")

    def start_dev(self) -> None:
        with self.log.open("w") as log:
            self.dev = subprocess.Popen(
                [sys.executable, "-m", "flowctl", "dev"], env=self.env, cwd=self.folder / "shop",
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
        made.enter("unset FLOWCTL_CONTEXT; flowctl down")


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
            printed = terminals.enter(line)
            assert re.fullmatch(pattern(shown), printed), f"$ {line}\n{printed}"
    assert line == "flowctl down"
