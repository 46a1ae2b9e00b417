"""Ends a run with the tests that were skipped and the command that supplies what they need.

In CI a skipped test fails.
"""

import os
from collections import Counter
from collections.abc import Generator

import pytest

from tests.support.needs import SEPARATOR


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    _fail_in_ci(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _fail_in_ci(report)
    return report


def pytest_unconfigure(config: pytest.Config) -> None:
    """Print what was left out, after the totals of pytest."""
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    if terminal is None or hasattr(config, "workerinput"):
        return
    reasons = Counter(_reason(report) for report in terminal.stats.get("skipped", ()))
    if not reasons:
        return
    terminal.write_line("\nLeft out:", bold=True)
    commands = set()
    for reason, count in reasons.most_common():
        missing, _, command = reason.partition(SEPARATOR)
        terminal.write_line(f"  {count:>5} {'test' if count == 1 else 'tests'}: {missing}")
        commands.add(command)
    commands.discard("")
    if commands:
        terminal.write_line(f"To include them, run: {' && '.join(sorted(commands))}", bold=True)


def _fail_in_ci(report: pytest.TestReport | pytest.CollectReport) -> None:
    if not report.skipped or hasattr(report, "wasxfail"):
        return
    if os.environ.get("CI"):
        report.longrepr = f"CI must run every test, but this one was skipped: {_reason(report)}"
        report.outcome = "failed"


def _reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    _, _, text = report.longrepr
    return text.removeprefix("Skipped: ")
