"""Run the acceptance tests and the manual of a release against the code of this checkout.

Further arguments go to pytest, such as `-k canvas` or `tests/acceptance/test_client.py`.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.compatibility import differences, moved_modules, tree
from tests.released.table import RELEASES

_PYTEST = ("-m", "pytest", "-q", "-n", "4", "--dist=loadfile", "-o", "testpaths=tests/acceptance")


def main() -> int:
    releases = {release.version: release for release in RELEASES}
    parser = argparse.ArgumentParser(
        prog="python -m tests.compatibility", description=__doc__, allow_abbrev=False
    )
    parser.add_argument("--release", choices=releases, default=RELEASES[-1].version)
    arguments, pytest_options = parser.parse_known_args()
    release = releases[arguments.release]

    with tempfile.TemporaryDirectory(prefix="flowctl-compatibility-") as name:
        folder = Path(name)
        folder.chmod(0o755)  # some tests run flowctl as other users
        tree.assemble(folder, tree.ROOT, release.commit)
        moved_modules.follow(folder / "tests", moved_modules.since(tree.ROOT, release.commit))

        listed = differences.of_release(release.version)
        omissions = differences.apply(folder, listed)
        print(*(f"{item.kind}: {item.reason}" for item in listed), sep="\n", flush=True)

        subprocess.run(["bash", ".ci/venv", ".venv", ".[dev]"], cwd=folder, check=True)
        command = [folder / ".venv/bin/python", *_PYTEST, *omissions, *pytest_options]
        # As in CI, a skipped test fails.
        environment = os.environ | {"CI": "true"}
        return subprocess.run(command, cwd=folder, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
