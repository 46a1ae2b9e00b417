"""One thread at a time acts, and others only while the owner waits."""

import signal
from collections.abc import Iterator
from math import inf
from threading import Event, Thread, get_ident

import pytest

from flowctl.base.system.loop_lock import LoopLock

TIMEOUT = 60.0


class Owner:
    """A thread that lends its lock until it is woken."""

    def __init__(self, *, is_slow: bool = False) -> None:
        self.woken, self.lends = Event(), Event()
        self.lock = LoopLock(self.woken.is_set if is_slow else self.woken.set)
        self.error: Exception | None = None
        self.thread = Thread(target=self._run)
        self.thread.start()
        assert self.lends.wait(TIMEOUT)

    def _run(self) -> None:
        self.lock.take()
        try:
            self.lock.lend(self._wait, inf)
        except Exception as error:  # noqa: BLE001 - the test looks at it
            self.error = error
        self.lock.give()

    def _wait(self) -> None:
        self.lends.set()
        self.woken.wait(TIMEOUT)


@pytest.fixture
def owner() -> Iterator[Owner]:
    made = Owner()
    yield made
    made.woken.set()
    made.thread.join(TIMEOUT)


def test_other_threads_run_actions_while_the_owner_waits(owner: Owner) -> None:
    acts = []
    assert owner.lock.borrow(lambda: acts.append((get_ident(), owner.lock.is_mine)))
    assert acts == [(get_ident(), True)]
    assert not owner.lock.is_mine
    owner.woken.set()
    owner.thread.join(TIMEOUT)
    assert not owner.lock.borrow(acts.clear)
    assert acts


def test_actions_are_mutually_exclusive(owner: Owner) -> None:
    refused = []
    assert owner.lock.borrow(lambda: refused.append(owner.lock.borrow(refused.clear)))
    assert refused == [False]


def test_owner_reraises_action_errors(owner: Owner) -> None:
    def act() -> None:
        raise ValueError("mine")

    assert owner.lock.borrow(act)
    owner.thread.join(TIMEOUT)
    assert str(owner.error) == "mine"


def test_interrupted_action_is_an_error_of_the_owner(owner: Owner) -> None:
    def act() -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        owner.lock.borrow(act)
    owner.thread.join(TIMEOUT)
    assert isinstance(owner.error, InterruptedError)


def _time_out(_number: int, _frame: object) -> None:
    raise TimeoutError("the time limit of the program")


def test_program_time_limit_interrupts_its_action(owner: Owner) -> None:
    before = signal.signal(signal.SIGUSR1, _time_out)
    try:
        with pytest.raises(TimeoutError, match="time limit of the program"):
            owner.lock.borrow(lambda: signal.raise_signal(signal.SIGUSR1))
    finally:
        signal.signal(signal.SIGUSR1, before)
    owner.thread.join(TIMEOUT)
    assert isinstance(owner.error, InterruptedError)


def test_a_recursion_of_the_program_that_is_too_deep_is_its_own_error(owner: Owner) -> None:
    def act() -> None:
        act()

    with pytest.raises(RecursionError):
        owner.lock.borrow(act)
    owner.thread.join(TIMEOUT)
    assert isinstance(owner.error, InterruptedError)


def test_no_action_runs_until_the_owner_has_raised_a_failure() -> None:
    owner, acts = Owner(is_slow=True), []

    def fail() -> None:
        raise ValueError("mine")

    assert owner.lock.borrow(fail)
    assert not owner.lock.borrow(lambda: acts.append(1))
    assert not acts
    owner.woken.set()
    owner.thread.join(TIMEOUT)
    assert str(owner.error) == "mine"
