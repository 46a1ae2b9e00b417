"""Real libraries in real executors, with and without `fork_executors`; prints the manual's table."""

from collections.abc import Iterator
from importlib.metadata import distributions
from pathlib import Path

import psutil
import pytest

from tests.faults.hosts import is_isolated
from tests.libraries.cases import CASES
from tests.support import forked_pool
from tests.support.forked_pool import Stand, Start
from tests.support.needs import need

VENV = Path(__file__).parents[2] / ".venv-libraries"
EXECUTORS = 4
PLAIN_FORK = """
def try_plain_fork():
    if (child := os.fork()) == 0:
        try:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(10)
            use()
            os._exit(0)
        finally:
            os._exit(1)
    return {0: "works", signal.SIGALRM: "hangs"}.get(os.waitpid(child, 0)[1], "fails")
"""
"""Shows what a fork without flowctl's check does."""

start = forked_pool.start


@pytest.fixture(scope="module")
def table() -> Iterator[list[str]]:
    if not is_isolated():
        pytest.skip("run `make test-slow PART=libraries`")
    rows: list[str] = []
    yield rows
    print(
        "\n\n| package | the import | a plain fork | executors | MiB without | MiB with | saved |"
    )
    print("|---|---|---|---|---|---|---|", *rows, sep="\n")


def version_of(package: str) -> str:
    folders = list(map(str, VENV.glob("lib/*/site-packages")))
    return next((found.version for found in distributions(name=package, path=folders)), "")


def use_and_stop(stand: Stand, executors: int) -> tuple[list[object], int]:
    """Return the result of a call in each executor, and then the MiB of all processes."""
    results = stand.results(*["use()"] * executors)
    assert len({result["pid"] for result in results}) == executors
    processes = [psutil.Process(executor.process.pid) for executor in stand.crew.pool]
    memory = sum(process.memory_full_info().pss for process in processes) >> 20
    stand.stop()
    return [result["value"] for result in results], memory


@pytest.mark.parametrize("name", CASES)
def test_a_fork_is_safe_or_does_not_happen(table: list[str], start: Start, name: str) -> None:
    case = CASES[name]
    version = version_of(case.package)
    if case.package == "torch":
        need(bool(version), "a build of PyTorch without CUDA", "")
    executors = 1 if case.cause else EXECUTORS  # without forks there is no saving to measure
    code = case.code + "\n" + PLAIN_FORK
    python = str(VENV / "bin/python")

    fresh = start(executors, code, interpreter=python, fork_executors=False)
    assert fresh.broken == []
    plain_fork = fresh.results("try_plain_fork()")[0]["value"]
    expected, fresh_memory = use_and_stop(fresh, executors)

    forked = start(executors, code, interpreter=python, fork_executors=True)
    forks = forked.crew.pool.forks
    report, has_server = forks.report(executors), forks.current is not None
    values, memory = use_and_stop(forked, executors)
    assert values == expected
    if case.cause:
        assert not has_server
        assert report.obstacles.startswith(f"threads of {case.cause}")
        outcome = f"start fresh: threads of {case.cause} | | |"
    else:
        assert (has_server, report, plain_fork) == (True, None, "works")
        assert memory < fresh_memory
        outcome = f"forked | {fresh_memory} | {memory} | {1 - memory / fresh_memory:.0%}"
    table.append(f"| {case.package} {version} | {case.action} | {plain_fork} | {outcome} |")
