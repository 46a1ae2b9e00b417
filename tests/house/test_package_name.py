"""On the package index "flowctl" is another program: no text may lead there."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FOLDERS = (".ci", "agentd", "docs", "flowctl", "recipes", "schedulerd", "systemd", "tests")
FETCHES = re.compile(
    r"(?:pip3?|pipx|uv tool|uv pip|uvx)(?: install| run|)(?: -\S+)* ['\"]?flowctl(?![\w-])"
)


def test_the_pattern_finds_commands_that_fetch_the_other_program() -> None:
    for line in ("pip install flowctl", "pipx install 'flowctl[web]'", "uv pip install -U flowctl"):
        assert FETCHES.search(line)
    for line in ("pip install flowctl-cluster", "pip uninstall flowctl", "pip install ."):
        assert not FETCHES.search(line)


@pytest.mark.slow
def test_no_text_installs_the_other_program() -> None:
    files = [*ROOT.iterdir(), *(file for name in FOLDERS for file in (ROOT / name).rglob("*"))]
    texts = [
        path
        for path in files
        if path.suffix in {".md", ".py", ".service", ".toml", ".yaml", ""} and path.is_file()
    ]
    found = [
        path.name
        for path in texts
        if FETCHES.search(path.read_text(errors="replace")) and path != Path(__file__)
    ]
    assert found == []
