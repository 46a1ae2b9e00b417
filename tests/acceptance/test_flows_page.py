"""The examples in the guides to building flows print what is shown."""

from __future__ import annotations

import doctest
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster import TIMEOUT, Cluster
from tests.pages import COMMAND, DOCS, FENCE, with_long_timeouts
from tests.warm_cli import flowctl

GUIDES = ("testing", "patterns", "routing", "data", "programs", "calls", "canvases", "subnetworks")
PAGES = [DOCS / "guides" / f"{name}.md" for name in GUIDES]
"""Later pages use the files and networks of earlier ones."""
DURATION = re.compile(r"  [\d.]+m?s\b")
FILE_NAME = re.compile(r"\A# (\w+\.py)$|^network: (\w+)$", re.MULTILINE)


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    made = Cluster(tmp_path, slots=4).start()
    try:
        for name, value in made.env.items():
            if name.startswith("FLOWCTL_"):
                monkeypatch.setenv(name, value)
        monkeypatch.chdir(tmp_path)
        yield made
    finally:
        made.stop()


def shell(cluster: Cluster, line: str, expected: str) -> None:
    """Run a command line; it must succeed and print what follows it, apart from durations."""
    program = f'flowctl() {{ {shlex.join(flowctl())} "$@"; }}\n{line}'
    done = subprocess.run(
        ["sh", "-c", program], env=cluster.env, cwd=cluster.home, capture_output=True, text=True,
        timeout=3 * TIMEOUT, check=False,
    )  # fmt: skip
    printed = DURATION.sub("", done.stdout)
    assert (line, printed, done.returncode) == (line, DURATION.sub("", expected), 0), done.stderr


def test_documented_examples_run(cluster: Cluster) -> None:
    names: dict[str, object] = {"__name__": "page"}
    parser, runner = doctest.DocTestParser(), doctest.DocTestRunner(verbose=False)
    commands = 0
    for page in PAGES:
        for kind, text in FENCE.findall(with_long_timeouts(page.read_text())):
            if kind == "console":
                for line, expected in COMMAND.findall(text):
                    shell(cluster, line, expected)
                    commands += 1
            elif kind == "pycon":
                test = parser.get_doctest(text, names, page.name, str(page), 0)
                runner.run(test, clear_globs=False)
                names.update(test.globs)
            elif file := FILE_NAME.search(text):
                Path(file[1] or f"{file[2]}.yaml").write_text(text)
        if page.name == "testing.md":
            tests = f"{sys.executable} -m pytest -q -p flowctl.pytest_plugin test_*.py"
            shell(cluster, f"PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 {tests} >&2", "")
    assert runner.summarize().failed == 0
    assert commands >= 18
    assert runner.tries >= 8
