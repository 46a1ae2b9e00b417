"""A user's project, made of some programs of this folder; `flowctl apply` uploads it."""

import shutil
import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path

from tests.bench.race.peers import HERE, TIMEOUT


class Project:
    """A new folder outside of the checkout, and the environment of its commands."""

    def __init__(self, folder: Path, files: Iterable[str], env: Mapping[str, str]) -> None:
        self.folder = folder
        self._env = env
        folder.mkdir()
        for name in files:
            shutil.copy(HERE / name, folder)

    def run(self, *command: str | Path) -> str:
        """Run a command in the folder, and return its standard output."""
        done = subprocess.run(
            command, cwd=self.folder, env=self._env, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=TIMEOUT, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{command[1:]}\n{done.stderr[-2000:]}"
        return done.stdout
