"""The decisions of a pool of ten after failed starts and releases, without processes."""

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.worker.executors.pool import Pool
from agentd.worker.executors.previous_version import PreviousVersion
from agentd.worker.executors.process import Phase
from tests.support.flows import processor

SIZE = 10
TICK = 0.5


def ignore(*_arguments: object) -> None:
    pass


class Idle:
    """An executor without calls, whose process does only what the test says."""

    calls = ()
    capacity = 1

    def __init__(self, number: int, code: str) -> None:
        self.code = code
        self.process = SimpleNamespace(
            number=number, phase=Phase.STARTING, is_outdated=False, is_full=False, forked_from=0,
            may_become_server=False, socket=0, stdout=0, stderr=0, send=ignore, close=ignore,
            release_gpus=lambda: True,
        )  # fmt: skip

    def flush(self) -> bool:
        return False


class Host:
    """A pool and its clock; `errors` has the reason for each code that cannot be loaded."""

    def __init__(self, gpus: int = 99) -> None:
        selector: Any = SimpleNamespace(register=ignore, get_map=dict)
        self.pool = Pool(selector, lambda number: self._make(self.code, number))
        self.pool.resize(processor("parse").spec, SIZE)
        self.pool.set_version(1)
        self.now = 0.0
        self.code = "first"
        self.errors: dict[str, str] = {}
        self.starts = 0
        self._gpus = gpus

    def _make(self, code: str, number: int) -> Any:
        if len(list(self.pool)) >= self._gpus:
            return None
        self.starts += 1
        return Idle(number, code)

    def release(self, code: str) -> None:
        self.code = code
        self.pool.replace_all(PreviousVersion(partial(self._make, "first"), generation=1))
        self.pool.set_version(2)

    def tick(self) -> None:
        """Let the retiring executors end and the starting ones answer; then adjust the pool."""
        self.now += TICK
        executors: list[Any] = list(self.pool)
        for executor in executors:
            if executor.process.phase is Phase.RETIRING:
                self.pool.remove_dead(executor)
            elif executor.process.phase is Phase.STARTING:
                self._answer(executor)
        self.pool.adjust(self.now)

    def _answer(self, executor: Any) -> None:
        if (error := self.errors.get(executor.code)) is None:
            self.pool.record_ready(executor.process, self.now)
            return

        self.pool.remove_dead(executor)
        is_outdated = executor.process.is_outdated
        record = self.pool.record_outdated_failure if is_outdated else self.pool.record_failure
        record(error, self.now)

    def run(self, seconds: float) -> None:
        for _ in range(int(seconds / TICK)):
            self.tick()

    def seconds_until(self, holds: Callable[[], object]) -> float:
        began = self.now
        while not holds():
            assert self.now < began + 600
            self.tick()
        return self.now - began

    def serving(self) -> list[str]:
        executors: list[Any] = list(self.pool.serving_executors())
        return [executor.code for executor in executors]


def broken_release(error: str = "ImportError: no x", gpus: int = 99) -> Host:
    host = Host(gpus)
    host.run(1)
    host.errors["second"] = error
    host.release("second")
    return host


@pytest.mark.parametrize(("outage", "most"), [(1, 2), (5, 3), (60, 14), (3600, 32)])
def test_the_wait_after_failed_starts_is_in_proportion_to_the_outage(
    outage: float, most: float
) -> None:
    host = Host()
    host.errors["first"] = "ConnectionError: restarting"
    host.run(outage)
    assert host.pool.start_error == "ConnectionError: restarting"
    assert host.starts <= SIZE + 25 + outage / 30

    host.errors.clear()
    assert host.seconds_until(lambda: len(host.serving()) == SIZE) <= most
    assert host.pool.start_error == ""


def test_a_start_that_hangs_does_not_delay_the_next() -> None:
    host = Host()
    host.errors["first"] = "ConnectionError: restarting"
    host.run(1)

    for now in (2.0, 2.5, 3.0):
        host.pool.adjust(now)
    assert len(list(host.pool)) == 2


def test_the_error_ends_when_the_failing_executor_is_no_longer_needed() -> None:
    host = Host()
    host.run(1)
    host.errors["first"] = "OperationalError: too many connections"
    host.pool.size = SIZE + 1
    host.run(60)
    assert host.pool.start_error

    host.pool.size = SIZE
    host.tick()
    assert host.pool.start_error == ""


def test_old_executors_serve_beside_one_new_one_until_that_has_loaded() -> None:
    host = broken_release()
    for _ in range(200):
        host.tick()
        assert host.serving() == ["first"] * SIZE
        assert len(list(host.pool)) <= SIZE + 1
        assert not host.pool.is_idle

    host.release("third")
    assert host.seconds_until(lambda: host.serving() != ["first"] * SIZE) <= 1
    assert host.serving() == ["third"]
    assert host.seconds_until(lambda: host.pool.is_idle) <= 1
    assert (host.serving(), host.pool.start_error) == (["third"] * SIZE, "")


def test_old_executors_that_end_are_replaced_by_their_own_version() -> None:
    host = broken_release()
    host.run(600)
    for executor in host.pool.serving_executors():
        host.pool.remove_dead(executor)

    assert host.seconds_until(lambda: host.serving() == ["first"] * SIZE) <= 1
    assert {executor.process.version for executor in host.pool.serving_executors()} == {1}
    assert host.pool.start_error == "ImportError: no x"


def test_a_previous_version_that_cannot_start_either_delays_no_repair() -> None:
    host = broken_release()
    host.errors["first"] = "SyntaxError: edited in place"
    host.pool.remove_dead(host.pool.serving_executors()[0])
    host.run(600)
    assert host.starts < 100

    host.release("third")
    assert host.seconds_until(lambda: host.serving() == ["third"] * SIZE) <= 2


def test_a_release_takes_the_gpu_of_only_one_old_executor() -> None:
    host = broken_release(gpus=SIZE)
    host.run(600)
    assert host.serving() == ["first"] * (SIZE - 1)

    host.errors.clear()
    assert host.seconds_until(lambda: host.serving() == ["second"] * SIZE) <= 32


def test_old_executors_end_if_they_hold_the_port_that_the_new_ones_need() -> None:
    host = broken_release("OSError: [Errno 98] Address already in use")
    assert host.seconds_until(lambda: not host.serving()) <= 1
    assert host.pool.start_error == ""

    host.errors.clear()
    assert host.seconds_until(lambda: host.serving() == ["second"] * SIZE) <= 3


def test_old_executors_return_if_another_program_holds_the_port() -> None:
    host = broken_release("OSError: [Errno 98] Address already in use")
    host.run(4)
    for _ in range(200):
        host.tick()
        assert host.serving() == ["first"] * SIZE
    assert "Address already in use" in host.pool.start_error


def test_old_executors_follow_a_lower_concurrency() -> None:
    host = broken_release()
    host.pool.size = 3
    host.run(2)
    assert host.serving() == ["first"] * 3
