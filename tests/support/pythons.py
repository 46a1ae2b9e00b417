"""Interpreters other than that of the tests."""

import os
import sys

from agentd.execution.os_user import OsUser, check_access
from agentd.provisioning.interpreters import find_interpreter
from flowctl.errors import BuildFailed, Denied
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
    try:
        check_access(user, [python])
    except Denied, OSError:
        need(False, "a Python outside of home directories", "make clean test PYTHON=PATH")
    return python
