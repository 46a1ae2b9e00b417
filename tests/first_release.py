"""The code of the first release, from the history of this repository."""

from __future__ import annotations

import subprocess
import tomllib
from pathlib import Path

import pytest

from tests.needs import need

ROOT = Path(__file__).parents[1]
RELEASED = "d716ef6ad955a072a3f8188dcf687d62991f405f"
FOLDERS = ("flowctl", "agentd", "schedulerd", "systemd")


def extract(folder: Path, commit: str = RELEASED) -> Path:
    """Write a released commit into a new folder, with the metadata that pip would have written."""
    words = ["git", "archive", commit, "pyproject.toml", *FOLDERS]
    archive = subprocess.run(words, cwd=ROOT, capture_output=True, check=False)
    if (ROOT / ".git" / "shallow").exists() and archive.returncode:
        pytest.skip("a shallow clone does not contain the released commit")
    need(archive.returncode == 0, "the history of this repository")
    info = folder / "flowctl-0.1.0.dist-info"
    info.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    project = tomllib.loads((folder / "pyproject.toml").read_text())["project"]
    # Without its requirements: the hosts have the packages of this checkout, in whatever versions.
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: flowctl\nVersion: 0.1.0\n")
    scripts = [f"{name} = {target}\n" for name, target in project["scripts"].items()]
    (info / "entry_points.txt").write_text("".join(["[console_scripts]\n", *scripts]))
    return folder
