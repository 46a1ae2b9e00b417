"""Interpreters other than that of the tests."""

from agentd.provisioning.interpreters import OLDEST_PYTHON, find_interpreter
from flowctl.errors import BuildFailed
from tests.support.needs import need

OLDEST = ".".join(map(str, OLDEST_PYTHON))


def oldest_python() -> str:
    """Return the path of the oldest Python that executors run on, or skip the test."""
    try:
        return find_interpreter(OLDEST, "").path
    except BuildFailed:
        need(False, f"Python {OLDEST}")
        raise
