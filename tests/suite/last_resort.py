"""Ends the process of a test that its time limit has not ended; pytest-xdist then names the test.

The limit raises an exception once, which an event loop may swallow. And pytest stops all its timers
at a failure, so that a fixture could then hang for ever.
"""

import faulthandler
from collections.abc import Generator

import pytest
from _pytest.faulthandler import fault_handler_stderr_fd_key

MARGIN = 1.25
"""Multiplies the time limit, so that an ordinary failure comes first."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    """Limit one phase of a test; it prints the stacks of all threads before the exit."""
    mark = item.get_closest_marker("timeout")
    limit = float(mark.args[0] if mark else item.config.getini("timeout"))
    stderr = item.config.stash[fault_handler_stderr_fd_key]

    faulthandler.dump_traceback_later(MARGIN * limit, file=stderr, exit=True)
    try:
        return (yield)
    finally:
        faulthandler.cancel_dump_traceback_later()


pytest_runtest_call = pytest_runtest_teardown = pytest_runtest_setup
