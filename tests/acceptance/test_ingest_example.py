"""The tests of the example recipes/ingest pass; tests/chaos runs it on daemons."""

import subprocess
import sys

import pytest

from tests.support.cluster import TIMEOUT
from tests.support.pages import ROOT

pytestmark = pytest.mark.slow("long")


def test_its_tests_pass() -> None:
    plugins = ("-p", "flowctl.pytest_plugin", "-p", "no:cacheprovider")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "--disable-plugin-autoload", *plugins],
        cwd=ROOT / "recipes" / "ingest", text=True, capture_output=True, timeout=2 * TIMEOUT, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "15 passed" in done.stdout
