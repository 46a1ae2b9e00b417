"""Mixed traffic, the ideal dispatcher, and the figures of a ledger."""

import pytest

from tests.bench.ordinary.ledger import Call, busy_share, dispatch_ideally, idle_share
from tests.bench.ordinary.traffic import Mix, draw


def late_call(task: int, sent: float, seconds: float) -> Call:
    return Call(task, sent, start=100, end=100 + seconds)


def test_the_ideal_dispatcher_takes_tasks_in_turns() -> None:
    backlog = [late_call(0, sent=0, seconds=1)] * 4
    others = [late_call(1, sent=0.5, seconds=2), late_call(1, sent=0.75, seconds=1)]

    started = [(call.task, call.start) for call in dispatch_ideally(others + backlog, executors=1)]

    assert started == [(0, 0), (0, 1), (1, 2), (0, 4), (1, 5), (0, 6)]


def test_the_ideal_dispatcher_starts_a_call_when_it_is_sent_and_an_executor_is_free() -> None:
    calls = [
        late_call(0, sent, seconds) for sent, seconds in [(1, 5), (1, 2), (2, 1), (9, 1), (9, 1)]
    ]

    assert [call.start for call in dispatch_ideally(calls, executors=2)] == [1, 1, 3, 9, 9]


def test_the_ideal_dispatcher_leaves_no_executor_idle_in_mixed_traffic() -> None:
    sends = draw(Mix(), executors=12)
    calls = [late_call(send.task, send.at, seconds) for send in sends for seconds in send.durations]

    ideal = dispatch_ideally(calls, executors=12)

    assert len(ideal) == len(calls)
    assert min(call.wait for call in ideal) == 0
    assert max(call.wait for call in ideal) > 1
    assert idle_share(ideal, executors=12) == 0


@pytest.mark.parametrize(("waiting", "idle_executors"), [(1, 1), (2, 2), (3, 2)])
def test_each_waiting_call_counts_for_one_idle_executor(waiting: int, idle_executors: int) -> None:
    calls = [Call(0, sent=0, start=0, end=2), *[Call(1, sent=1, start=2, end=3)] * waiting]

    assert idle_share(calls, executors=3) == pytest.approx(idle_executors * 0.97 / 6)


def test_a_call_does_not_count_as_waiting_in_its_first_30_ms() -> None:
    assert idle_share([Call(0, sent=0, start=0.029, end=1)], executors=1) == 0


def test_the_busy_share_counts_only_time_within_the_period() -> None:
    calls = [Call(0, 0, start, end) for start, end in [(0, 1), (0, 9), (3, 4), (7, 8)]]

    assert busy_share(calls, executors=2, since=2, until=6) == 5 / 8


def test_traffic_has_its_load_and_batches_and_depends_only_on_the_seed() -> None:
    sends = draw(Mix(), executors=12)

    work = sum(sum(send.durations) for send in sends)
    assert work / (12 * sends[-1].at) == pytest.approx(0.85, abs=0.01)
    assert max(len(send.durations) for send in sends) >= 10
    assert sends == draw(Mix(), executors=12) != draw(Mix(seed=2), executors=12)
