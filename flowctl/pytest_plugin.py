"""The pytest plugin: the fixture `local_flow`, and a guard against sends to a real cluster.

pytest loads it in every project whose environment has flowctl, so it imports almost nothing. It
has no lazy imports: pytest reads each name of a plugin, which would resolve them.
"""

import sys
import threading
import traceback
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from importlib.machinery import ModuleSpec, PathFinder
from types import TracebackType
from typing import Any, NoReturn

import pytest

import flowctl


class _OwnModules:
    """Finds the modules of flowctl ahead of the import hook of pytest.

    That hook rewrites the assertions in all packages of a distribution with a plugin. This would
    compile some hundred modules in the first run of each environment, such as each job of CI.
    """

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: Any = None) -> ModuleSpec | None:
        """Return the spec of a module with the ordinary loader; None for other packages."""
        is_own = name.partition(".")[0] in ("flowctl", "agentd", "schedulerd")
        return PathFinder.find_spec(name, path, target) if is_own else None


sys.meta_path.insert(0, _OwnModules)

from flowctl.base.config import cluster_use  # noqa: E402 - after the finder
from flowctl.portable.tasks import sending  # noqa: E402

_MARKER = "flowctl_cluster"
_ORDERS = "--flowctl-orders"
_FLOW: pytest.StashKey[flowctl.LocalFlow] = pytest.StashKey()
_refused_in_threads: list[str] = []
"""Messages about sends of the running test whose exception does not reach pytest."""
_UNMARKED: pytest.StashKey[set[str]] = pytest.StashKey()
"""The IDs of the tests in which a `Flow` used a cluster, although they lack the marker."""


def _refuse(message: str) -> NoReturn:
    if threading.current_thread() is not threading.main_thread():
        _refused_in_threads.append(message)
    pytest.fail(message)  # not an `Exception`, which the code under test might catch


def _guard_flow(item: pytest.Item, is_configured: bool) -> None:
    """Fail a test with `local_flow` in which a `Flow` would use the configured cluster.

    `is_configured` means that the `Flow` takes its cluster from the settings, not from a given URL.
    A test without the fixture may be meant for the configured cluster, and one with it for the
    given URL, so the summary only names these.
    """
    is_local = _FLOW in item.stash
    if is_local and is_configured:
        _refuse(
            "a Flow would reach a real cluster, also with local_flow: use local_flow.send, "
            f"or allow it with @pytest.mark.{_MARKER}"
        )
    if is_local or is_configured:
        item.config.stash.setdefault(_UNMARKED, set()).add(item.nodeid)


class _Guard(sending.Dispatcher):
    def send(self, request: sending.Request) -> NoReturn:
        self.handle(request.task, "")

    def approval_client(self, approval: Any) -> NoReturn:
        self.handle(approval, "")

    def schedule_client(self, app: Any, task: Any) -> NoReturn:
        self.handle(task or app, "")

    def handle(self, task: Any, call_id: str) -> NoReturn:
        _refuse(
            f"{task.name}() would reach a real cluster: add the fixture local_flow to the test, "
            f"or allow it with @pytest.mark.{_MARKER}"
        )


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option for several orders of delivery."""
    parser.getgroup("flowctl").addoption(
        _ORDERS,
        type=int,
        default=0,
        metavar="N",
        help="Repeat each test that uses local_flow in N drawn orders of delivery.",
    )


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test in the usual order of delivery, and in the drawn ones."""
    orders = metafunc.config.getoption(_ORDERS)
    if orders < 0:
        raise pytest.UsageError(f"{_ORDERS} must be 0 or more, got {orders}")
    if orders and "local_flow" in metafunc.fixturenames:
        seeds = range(1, orders + 1)
        names = ["fifo", *(f"order{seed}" for seed in seeds)]
        metafunc.parametrize("_flowctl_seed", [None, *seeds], indirect=True, ids=names)


def pytest_configure(config: pytest.Config) -> None:
    """Refuse sends from the collection of tests on."""
    config.addinivalue_line("markers", f"{_MARKER}: tasks are sent to the configured cluster")
    stack = ExitStack()
    stack.enter_context(sending.installed(_Guard()))
    config.add_cleanup(stack.close)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None]:
    """Let a marked test and its fixtures send to the cluster."""
    _refused_in_threads.clear()
    with ExitStack() as stack:
        if item.get_closest_marker(_MARKER):
            # None selects the cluster; `install` returns the previous dispatcher, to restore later.
            stack.callback(sending.install, sending.install(None))
        else:
            guard = partial(_guard_flow, item)
            cluster_use.observers.append(guard)
            stack.callback(cluster_use.observers.remove, guard)
        yield


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Name the tests that used a cluster without the marker.

    A warning would fail them under `-W error`.
    """
    if tests := config.stash.get(_UNMARKED, None):
        more = f" and {len(tests) - 1} more" if len(tests) > 1 else ""
        terminalreporter.write_line(
            f"flowctl: a Flow used a real cluster in {min(tests)}{more}; "
            f"add @pytest.mark.{_MARKER} if that is intended",
            yellow=True,
        )


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Fail a test that passed although one of its calls failed, or was refused, unnoticed."""
    __tracebackhide__ = True
    if _refused_in_threads:
        pytest.fail(_refused_in_threads[0])
    if flow := item.stash.get(_FLOW, None):
        flow.check()


@pytest.hookimpl(tryfirst=True)
def pytest_exception_interact(node: pytest.Item, call: pytest.CallInfo[object]) -> None:
    """Let `--pdb` open in the task whose failure the test has received; `up` leads to the test."""
    if not (call.excinfo and node.config.getoption("usepdb", False)):
        return

    error = call.excinfo.value
    if not (isinstance(error, flowctl.CallFailed) and error.__cause__):
        return

    joined = error.__cause__.__traceback__
    for frame, line in reversed(list(traceback.walk_tb(call.excinfo.tb))):
        joined = TracebackType(joined, frame, frame.f_lasti, line)

    error.__traceback__ = joined  # pytest gives pdb the exception
    call.excinfo = pytest.ExceptionInfo.from_exception(error)


@pytest.fixture
def _flowctl_seed(request: pytest.FixtureRequest) -> int | None:
    return getattr(request, "param", None)


@pytest.fixture
def local_flow(
    request: pytest.FixtureRequest, _flowctl_seed: int | None
) -> "Iterator[flowctl.LocalFlow]":  # noqa: UP037 - pytest would evaluate it, and load the client
    """Run the tasks that the test sends, and all that follows from them, in its own process."""
    with flowctl.LocalFlow(seed=_flowctl_seed) as flow:
        request.node.stash[_FLOW] = flow
        yield flow
        del request.node.stash[_FLOW]
        flow.failures()  # a test that failed has reported enough
