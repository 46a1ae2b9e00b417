"""Ends a run with the quick tests that were not fast, so that `make test` stays short.

They do not fail, because the time of a test depends on the machine and on what ran before it.
"""

import time
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.suite.parts import QUICK, is_main_use, part_of

NAMED_AFTER = 1.0
"""Seconds; three times the time that a quick test may take, for slow machines and first imports."""
_PROPERTY = "slow_quick_test"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    start = _unhindered_time()
    yield
    seconds = _unhindered_time() - start
    if seconds > NAMED_AFTER and part_of(item) == QUICK and not is_main_use(item):
        item.user_properties.append((_PROPERTY, seconds))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    lines = [
        f"{seconds:5.1f} s  {report.nodeid}"
        for report in terminalreporter.stats.get("passed", ())
        for name, seconds in report.user_properties
        if name == _PROPERTY
    ]
    if lines:
        terminalreporter.section("quick tests that were not fast", yellow=True)
        terminalreporter.write_line("\n".join(sorted(lines, reverse=True)))
        terminalreporter.write_line(
            "If a test takes more than 0.3 seconds on an idle machine, add @pytest.mark.slow."
        )


def _unhindered_time() -> float:
    """Return a time that does not advance while this thread waits for a free core."""
    statistics = Path("/proc/thread-self/schedstat")
    waited = int(statistics.read_text().split()[1]) / 1e9 if statistics.exists() else 0.0
    return time.monotonic() - waited
