"""Enters the examples of a page of the manual, as a reader would, and compares what they print."""

import doctest
import re
import shlex
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.support.cluster import TIMEOUT
from tests.support.warm_cli import flowctl

FILE = re.compile(r"# ([\w./-]+\.\w+)(, continued)?\n")
"""The first line of a block that is a file: its name, and whether the block is appended to it."""

_VARYING = re.compile(
    r"\b(?:[0-9a-f]{32}|[0-9a-f]{12}|[\d.]+m?s|myhost|\d{4}-\d\d-\d\d|\d\d:\d\d:\d\d)\b|(?<= @)\d+"
)
_OMISSION = "..."
_PROGRESS = (
    r"waiting: .*",
    r"waiting for .*; to interrupt, .*",  # down
    r"\[[#.]+\]  [\d,]+ of [\d,]+ calls, .*",  # run
    r"(\S+ is \w+|0 calls ended, \d+ running)  \d[\w.]*",  # run, before its first call
    r"\S+: (choosing|reading) recorded calls",  # plan --against, as are the next two
    r"\S+: building and loading the code",
    r"\S+: [\d,]+ of [\d,]+ calls",
)
"""The lines that commands print only if they take long."""


def without_progress(output: str) -> str:
    """Return the output of a command with single spaces, and without reports of progress."""
    lines = [line for line in output.splitlines() if not re.fullmatch("|".join(_PROGRESS), line)]
    return "".join(" ".join(line.split()) + "\n" for line in lines)


def pattern(shown: str) -> str:
    """Return what matches the output on a page.

    IDs, times and widths vary. `...` stands for any lines, or within a line for any text.
    """
    return "".join(_line_pattern(" ".join(line.split())) for line in shown.splitlines())


def _line_pattern(line: str) -> str:
    if line == _OMISSION:
        return r"(?:.*\n)*"
    pieces = (
        r"[^\n]+?".join(map(re.escape, _VARYING.split(piece))) for piece in line.split(_OMISSION)
    )
    return r"[^\n]*".join(pieces) + r"\n"


class Shell:
    """A shell that keeps its folder and its variables between commands."""

    def __init__(self, folder: Path, env: Mapping[str, str], state: Path) -> None:
        self.folder = folder
        self.env = {name: value for name, value in env.items() if not name.startswith("PYTEST_")}
        self.env |= {
            "PATH": f"{Path(sys.executable).parent}:{env['PATH']}",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTEST_PLUGINS": "flowctl.pytest_plugin",
        }
        self._state = state
        state.touch()

    def enter(self, line: str) -> str:
        """Run a command, which must succeed unless it prints an error.

        Return stdout and stderr with single spaces, without reports of progress.
        """
        program = (
            f'flowctl() {{ {shlex.join(flowctl())} "$@"; }}; . {self._state}; set -a\n'
            f"{line}\n"
            f'code=$?; {{ export -p; echo "cd $PWD"; }} > {self._state}; exit $code'
        )
        done = subprocess.run(
            ["sh", "-c", program],
            env=self.env,
            cwd=self.folder,
            text=True,
            timeout=2 * TIMEOUT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        has_error = re.search(r"^error: ", done.stdout, re.MULTILINE)
        assert done.returncode == 0 or has_error, f"$ {line}\n{done.stdout}"
        return without_progress(done.stdout)

    def expect(self, line: str, shown: str) -> None:
        """Run a command, which must print what the page shows."""
        printed = self.enter(line)
        assert re.fullmatch(pattern(shown), printed), f"$ {line}\n{printed}"


class Prompt:
    """A Python prompt in the folder of a project. It keeps its names between blocks."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._names: dict[str, object] = {"__name__": "page"}

    def enter(self, text: str, page: Path) -> None:
        """Run a block with prompts, which must print what it shows."""
        test = doctest.DocTestParser().get_doctest(text, self._names, page.name, str(page), 0)
        runner = doctest.DocTestRunner(verbose=False, optionflags=doctest.ELLIPSIS)
        report: list[str] = []
        runner.run(test, out=report.append, clear_globs=False)
        assert not runner.failures, "".join(report)
        self._names.update(test.globs)

    def forget_project(self) -> None:
        """Close the apps of the project, and let the next `import` read its files again."""
        for name, module in sys.modules.copy().items():
            places = [getattr(module, "__dict__", {}).get("__file__") or ""]
            places += getattr(module, "__dict__", {}).get("__path__") or []
            if any(Path(place).is_relative_to(self._folder) for place in places):
                del sys.modules[name]
                if close := getattr(vars(module).get("app"), "close", None):
                    close()


def save(folder: Path, text: str) -> Path | None:
    """Write a block that names its file, or append it; return the file."""
    header = FILE.match(text)
    if header is None:
        return None
    file = folder / header[1]
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("a" if header[2] else "w") as opened:
        opened.write(text)
    return file
