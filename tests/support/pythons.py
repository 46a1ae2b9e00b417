"""Interpreters other than that of the tests."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

from agentd.execution.os_user import OsUser
from agentd.provisioning.interpreters import find_interpreter
from flowctl.errors import BuildFailed
from flowctl.model.networks.python_versions import OLDEST_PYTHON
from tests.support.needs import need

OLDEST = ".".join(map(str, OLDEST_PYTHON))


def oldest_python() -> str:
    """Return the path of the oldest Python that executors run on, or skip the test."""
    try:
        return find_interpreter(OLDEST, "").path
    except BuildFailed:
        need(False, f"Python {OLDEST}")
        raise


def reachable_python(user: OsUser) -> str:
    """Return the Python of the tests by a path that another user may run, or skip the test."""
    python = os.path.realpath(sys.executable)
    if user.obstacle(Path(python)):
        need(False, "a Python outside of home directories", "make clean test PYTHON=PATH")
    return python


def reachable_environment(folder: Path, user: OsUser) -> str:
    """Make a virtual environment with the packages of the tests that another user may run."""
    subprocess.run([reachable_python(user), "-m", "venv", "--without-pip", folder], check=True)
    (site,) = folder.glob("lib/*/site-packages")
    (site / "tests.pth").write_text(
        f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})"
    )
    (folder / "bin/uv").symlink_to(Path(sys.executable).with_name("uv"))
    return str(folder / "bin/python")
