"""An earlier release beside the present code, each operated only through its command line."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from shutil import which

from tests.bench.figures import log
from tests.support.environments import environment


def earlier_python(commit: str) -> Path | None:
    """Return the Python of an installation of a commit; None in a checkout without it."""
    git = partial(subprocess.run, cwd=Path(__file__).parent, capture_output=True, text=True)
    if not which("git") or git(["git", "cat-file", "-e", f"{commit}^{{commit}}"]).returncode:
        log(f"no comparison with an earlier release: this checkout lacks the commit {commit}")
        return None
    # `make bench` runs in a folder below the root.
    root = git(["git", "rev-parse", "--show-toplevel"]).stdout.strip()
    source = f"flowctl-cluster[postgres] @ git+file://{root}@{commit}"
    return environment(f"releases/{commit}", source) / "python"


class Installation:
    """The flowctl of one Python, with a new home in which its commands run."""

    def __init__(self, python: Path, home: Path, urls: dict[str, str]) -> None:
        home.mkdir()
        self.python = python
        self.home = home
        others = {key: value for key, value in os.environ.items() if not key.startswith("FLOWCTL_")}
        self.env = others | urls | {"FLOWCTL_HOME": str(home)}

    def flowctl(self, *arguments: str, stdin: str = "", folder: Path | None = None) -> None:
        """Run a command, by default in the home."""
        done = subprocess.run(
            [self.python, "-m", "flowctl", *arguments], cwd=folder or self.home, env=self.env,
            input=stdin, capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"flowctl {' '.join(arguments)}\n{done.stderr[-2000:]}"

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run a scheduler and an agent during the block."""
        try:
            self.flowctl("db", "init")
            self.flowctl("up", "-d")
            yield
        finally:
            self.flowctl("down")
