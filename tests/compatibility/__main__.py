"""Run the acceptance tests and the manual of the previous release against the code of this checkout.

Further arguments go to pytest, such as `-k canvas` or `tests/acceptance/test_client.py`.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from tests.compatibility import differences, moved_modules, tree
from tests.released.table import RELEASES

_PYTEST = ("-m", "pytest", "-q", "-n", "4", "--dist=loadfile", "-o", "testpaths=tests/acceptance")


def _warnings() -> list[str]:
    """Return the options for today's filters of warnings, which fit today's Python and libraries."""
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text())
    filters = project["tool"]["pytest"]["ini_options"]["filterwarnings"]
    return ["-o", "filterwarnings=" + "\n".join(filters)]


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.compatibility", description=__doc__, allow_abbrev=False
    )
    _, pytest_options = parser.parse_known_args()
    release = RELEASES[-1]
    listed = differences.of_previous_release()

    with tempfile.TemporaryDirectory(prefix="flowctl-compatibility-") as name:
        folder = Path(name)
        folder.chmod(0o755)  # some tests run flowctl as other users
        tree.assemble(folder, tree.ROOT, release.commit)
        moved_modules.follow(folder / "tests", moved_modules.since(tree.ROOT, release.commit))

        omissions = differences.apply(folder, listed)
        print(*(f"{item.kind}: {item.reason}" for item in listed), sep="\n", flush=True)

        subprocess.run(["bash", ".ci/venv", ".venv", ".[dev]"], cwd=folder, check=True)
        command = [folder / ".venv/bin/python", *_PYTEST, *_warnings(), *omissions, *pytest_options]
        # As in CI, a skipped test fails.
        environment = os.environ | {"CI": "true"}
        return subprocess.run(command, cwd=folder, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
