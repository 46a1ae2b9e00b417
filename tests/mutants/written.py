"""Written tests as the cases of a measurement. The arguments of the suite are those of pytest."""

from collections.abc import Generator
from functools import partial
from itertools import zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.mutants.child import SKIPPED, Runner
from tests.servers import postgres, rabbitmq

_CLOCK_FACTOR = 4
"""A test that waits fails after this multiple of its limit of CPU time."""


def run(runner: Runner) -> None:
    options = [argument for argument in runner.arguments if argument.startswith("-")]
    paths = [argument for argument in runner.arguments if argument not in options]
    files = dict.fromkeys(name.partition("::")[0] for name in runner.names)
    # In the usual folder, pytest would end by deleting the files of other runs, which can take minutes.
    with TemporaryDirectory(prefix="mutants-") as folder:
        options += ["-p", "no:cacheprovider", "--tb=no", f"--basetemp={folder}/tests"]
        pytest.main([*options, *(files or paths)], plugins=[_Plugin(runner)])


class _Plugin:
    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        self._failures: list[str] = []
        self._file: Path | None = None

    def pytest_addoption(self, parser: pytest.Parser) -> None:
        parser.addoption("--without-servers", action="store_true")

    def pytest_configure(self, config: pytest.Config) -> None:
        """Skip the tests that need a server, as on a machine that lacks it."""
        if config.option.without_servers:
            for server in (postgres, rabbitmq):
                server.is_installed = lambda: False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        names = self._runner.names
        # With a change, a file that cannot be collected is a failure of its tests.
        if names or (session.items and not session.testsfailed):
            by_name = {item.nodeid: item for item in session.items}
            items = [by_name[name] for name in names or by_name if name in by_name]
            pairs = zip_longest(items, items[1:])
            self._runner.run({own.nodeid: partial(self._run, own, then) for own, then in pairs})
        return True

    def _run(self, item: pytest.Item, following: pytest.Item | None) -> list[str]:
        if item.path != self._file:
            self._file = item.path
            self._runner.probes.forget()
        seconds = _CLOCK_FACTOR * self._runner.limit(item.nodeid)
        item.add_marker(pytest.mark.timeout(seconds), append=False)
        self._failures = []
        item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        return self._failures

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(
        self, request: pytest.FixtureRequest
    ) -> Generator[None, object, object]:
        value = yield
        if request.scope != "function":
            self._runner.probes.keep()
        return value

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, call: pytest.CallInfo
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if call.excinfo and call.excinfo.errisinstance(pytest.skip.Exception):
            self._failures.append(SKIPPED)
        elif report.failed:
            error = call.excinfo.exconly() if call.excinfo else str(report.longrepr)
            self._failures.append(error.partition("\n")[0][:120])
        return report
