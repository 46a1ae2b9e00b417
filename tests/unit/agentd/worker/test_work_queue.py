"""The rounds in which the committer takes its work."""

from math import inf

from agentd.worker.commit.commits import Commit
from agentd.worker.commit.work_queue import MAX_BATCH, Round, WorkQueue
from flowctl.base.clock import SystemClock
from flowctl.model.calls.inputs import StoredInput
from tests.support.flows import item, route
from tests.support.stores import finished_commit, outgoing

OUTCOME = Commit(item(route()), finished_commit("c1"))


class FrozenClock(SystemClock):
    def monotonic(self) -> float:
        return 1.0


def first(_items: list[int]) -> None:
    pass


def second(_items: list[int]) -> None:
    pass


def new_queue() -> WorkQueue:
    return WorkQueue(FrozenClock(), (first, second))


def test_jobs_are_grouped_in_the_order_of_their_handlers() -> None:
    queue = new_queue()
    queue.add(second, [1])
    queue.add(first, [2])
    queue.add(second, [3])
    assert queue.take() == Round([(first, [2]), (second, [1, 3])], [], [])


def test_a_job_ends_the_wait_of_outcomes() -> None:
    queue = new_queue()
    queue.add_outcomes([OUTCOME], linger=3600)
    queue.add(first, [1])
    assert queue.take() == Round([(first, [1])], [OUTCOME], [])


def test_a_job_that_lingers_stays_ahead_of_the_one_that_ends_its_wait() -> None:
    queue = new_queue()
    queue.add(first, [1], linger=3600)
    queue.add(first, [2])
    assert queue.take() == Round([(first, [1, 2])], [], [])


def test_a_job_lingers_no_longer_than_its_time() -> None:
    queue = WorkQueue(SystemClock(), (first,))
    queue.tick_due = inf
    queue.add(first, [1], linger=0.001)
    assert queue.take() == Round([(first, [1])], [], [])


def test_sent_messages_wait_for_the_next_commit() -> None:
    queue, sent = new_queue(), outgoing("o1")
    queue.take()
    queue.add_sent([sent])
    queue.add(first, [1])
    assert queue.take() == Round([(first, [1])], [], [])
    queue.add_outcomes([OUTCOME], linger=0)
    assert queue.take() == Round([], [OUTCOME], [sent])


def test_a_closed_queue_returns_all_remaining_work_in_batches() -> None:
    queue, sent = new_queue(), outgoing("o1")
    queue.add_outcomes([OUTCOME] * (MAX_BATCH + 1), linger=3600)
    queue.close()
    assert queue.take() == Round([], [OUTCOME] * MAX_BATCH, [])
    assert queue.take() == Round([], [OUTCOME], [])
    queue.add_sent([sent])
    assert queue.take() == Round([], [], [sent])
    assert queue.take() is None


def test_outcomes_with_large_inputs_are_committed_in_smaller_batches() -> None:
    queue, large = new_queue(), Commit(item(route()), finished_commit("c1"))
    large.finished.given = StoredInput("x" * (1 << 20), "text/plain")
    queue.add_outcomes([large] * 40, linger=0)
    rounds = [queue.take(), queue.take()]
    assert [len(taken.outcomes) for taken in rounds if taken] == [32, 8]
