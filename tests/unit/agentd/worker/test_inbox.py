"""Other threads run their work themselves only while the main thread waits."""

from collections.abc import Callable
from threading import Thread, current_thread

import pytest

from agentd.worker.inbox import Inbox

UNTIL = 100.0


def elsewhere(work: Callable[[], None]) -> None:
    thread = Thread(target=work, name="other")
    thread.start()
    thread.join()


@pytest.mark.parametrize(("next_work", "wakes"), [(UNTIL, []), (UNTIL - 1, ["wake"])])
def test_work_runs_at_once_and_wakes_only_for_an_earlier_timer(
    next_work: float, wakes: list[str]
) -> None:
    seen: list[str] = []
    inbox = Inbox(lambda: seen.append("wake"), lambda: next_work)

    def submit() -> None:
        inbox.run(lambda: seen.append(current_thread().name))

    inbox.wait(lambda: elsewhere(submit), UNTIL)
    assert seen == ["other", *wakes]
    assert not inbox


def test_work_waits_for_a_busy_main_thread() -> None:
    seen: list[str] = []
    inbox = Inbox(lambda: seen.append("wake"), lambda: UNTIL)
    elsewhere(lambda: inbox.run(lambda: seen.append(current_thread().name)))
    inbox.run_posted()
    assert seen == ["wake", current_thread().name]


def test_work_does_not_overtake_posted_work() -> None:
    seen: list[int] = []
    inbox = Inbox(lambda: None, lambda: UNTIL)

    def submit() -> None:
        inbox.post(lambda: seen.append(1))
        inbox.run(lambda: seen.append(2))

    inbox.wait(lambda: elsewhere(submit), UNTIL)
    inbox.run_posted()
    assert seen == [1, 2]


def test_an_attempt_succeeds_only_while_the_main_thread_waits() -> None:
    answers: list[bool] = []
    inbox = Inbox(lambda: None, lambda: UNTIL)

    def attempt() -> None:
        answers.extend([inbox.attempt(lambda: True), inbox.attempt(lambda: False)])

    inbox.wait(lambda: elsewhere(attempt), UNTIL)
    elsewhere(attempt)
    assert answers == [True, False, False, False]
    assert not inbox
