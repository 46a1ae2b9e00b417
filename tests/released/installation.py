"""An installation that is run by the code of a release, from the history of this repository."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from tests.released.listings import held_in, joins_in
from tests.released.recipe import write_recipe
from tests.released.table import Release
from tests.released.work import FOREVER, INPUT, NETWORK, is_since, merged, work_of
from tests.support.cluster import TIMEOUT, until
from tests.support.previous_release import install

_RENAME_HOST = "import socket; socket.gethostname = lambda: 'released'"
_IMPORTS = "from datetime import UTC, datetime, timedelta\nfrom waits import *\n"


def make_environment(release: Release, folder: Path) -> Path:
    """Install a release, and return its interpreter."""
    packages = install(folder, release)
    (packages / "hostname.pth").write_text(_RENAME_HOST)
    return folder / "bin" / "python"


class Installation:
    """A new home of a release; the state is a SQLite file unless it has a URL."""

    def __init__(self, release: Release, python: Path, home: Path, state: str = "") -> None:
        self.data = home / "data"
        self._release = release
        self._python = python
        self._home = home
        self._ledger = home / "tmp" / "ledger"
        self._ledger.parent.mkdir(parents=True)
        self._ledger.touch()
        self._env = {
            "PATH": os.defpath,
            "LC_ALL": "C.UTF-8",
            "HOME": str(home),
            "TMPDIR": str(self._ledger.parent),
            "FLOWCTL_HOME": str(home),
            "FLOWCTL_NETWORK": NETWORK,
            "FLOWCTL_APP_USERS": f"*={os.geteuid()}",  # as in `Cluster`
        }
        if state:
            self._env["FLOWCTL_STATE"] = state

    def flowctl(self, *words: str) -> str:
        """Run the command line of the release, and return its standard output."""
        stdin = next((INPUT[word] for word in words if word in INPUT), "")
        done = subprocess.run(
            [self._python, "-P", "-m", "flowctl", *words], cwd=self._home, env=self._env,
            input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"flowctl {' '.join(words)}: {done.stderr}"
        return done.stdout

    def fill(self) -> None:
        """Leave all work of the release waiting, with the daemons stopped."""
        works = work_of(self._release)
        expected = sorted(run for work in works for run in work.earlier_runs)
        self._apply()
        try:
            self.flowctl("up", "-d")
            for work in works:
                for command in work.while_up:
                    self.flowctl(*command)
            until(lambda: len(self._runs()) >= len(expected), "the functions run")
            until(self._is_at_rest, "values are in their joins, and calls are held")
        finally:
            self.flowctl("down")
        assert self._runs() == expected, f"other calls ran than expected: {self._runs()}"
        for work in works:
            for command in work.while_down:
                self.flowctl(*command)
            for program in work.programs:
                self._execute(program)

    def _execute(self, program: str) -> None:
        command = [self._python, "-c", _IMPORTS + program]
        project = self._home / "project"
        subprocess.run(command, cwd=project, env=self._env, timeout=TIMEOUT, check=True)

    def _apply(self) -> None:
        self.flowctl("db", "init")
        # With the default retention, the result of a test would depend on the age of the files.
        kinds = ("calls", "events", "journal")
        self.flowctl("gc", "-y", *(f"--keep={kind}={FOREVER}" for kind in kinds))
        self.flowctl("apply", write_recipe(self._release, self._home).name, "-y")
        self.flowctl("stop", "stopped")
        if is_since(self._release, "0.2.0"):
            self.flowctl("secret", "new-key")
            self.flowctl("secret", "set", f"{NETWORK}/token")

    def _runs(self) -> list[str]:
        return sorted(self._ledger.read_text().splitlines())

    def _list(self, kind: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.flowctl("ls", kind, "-o", "jsonl").splitlines()]

    def _is_at_rest(self) -> bool:
        if joins_in(self._list("joins")) != merged(self._release, "joins"):
            return False
        held = merged(self._release, "held")
        return not held or held_in(self._list("waits")) == held
