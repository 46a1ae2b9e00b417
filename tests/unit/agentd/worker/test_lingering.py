"""Outcomes under steady load share their commits, and nobody waits for that in vain for long."""

import dataclasses
import random
from collections.abc import Iterable
from itertools import accumulate
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from agentd.worker.commit.commits import Commit
from agentd.worker.commit.work_queue import STEADY_LINGER, Lingering, SteadyLoad
from flowctl.model.calls.messages import Outgoing
from tests.support.executor_harness import Still
from tests.support.flows import item, message, route
from tests.support.stores import finished_commit

ROOM = 5
FINAL = Commit(item(route()), finished_commit("c1"))
NEXT = Outgoing(queue="next", message=message())


def commit_times(ends: Iterable[float]) -> list[float]:
    """Return when each outcome is committed; as in the committer, the earliest time counts for all that wait."""
    load = SteadyLoad()
    groups: list[tuple[float, int]] = []
    for end in ends:
        due, count = end + load.linger(end), 1
        if groups and groups[-1][0] > end:
            earlier, waiting = groups.pop()
            due, count = min(due, earlier), waiting + 1
        groups.append((due, count))
    return [due for due, count in groups for _ in range(count)]


def test_calls_at_random_moments_share_commits_and_wait_briefly() -> None:
    dice = random.Random(1)
    ends = list(accumulate(dice.expovariate(100) for _ in range(10_000)))
    commits = commit_times(ends)
    assert len(set(commits)) < len(ends) / 6
    delays = [commit - end for commit, end in zip(commits, ends, strict=True)]
    assert max(delays) == pytest.approx(STEADY_LINGER)


def test_rare_calls_are_committed_at_once() -> None:
    ends = [number * 0.05 for number in range(100)]
    assert commit_times(ends) == ends


@pytest.mark.parametrize("senders", [1, 8])
def test_senders_that_poll_for_each_result_lose_little_time(senders: int) -> None:
    load = SteadyLoad()
    now = waited = 0.0
    while now < 60:
        lingers = [load.linger(now + 0.001 * number) for number in range(senders)]
        waited += min(lingers)
        now += min(lingers) + 0.012
    assert waited < 0.02 * now


def test_steady_load_is_grouped_again_after_such_senders() -> None:
    load = SteadyLoad()
    now = 0.0
    while now < 60:
        now += load.linger(now) + 0.012
    lingers = [load.linger(now + 0.01 * number) for number in range(1200)]
    assert all(lingers[-100:])


def linger_of_second(commit: Commit, *, in_flight: int = 1, has_partitions: bool = False) -> float:
    """Return how long an outcome waits that directly follows another, while the executors are idle."""
    admission: Any = SimpleNamespace(has_partitions=has_partitions)
    consumer: Any = SimpleNamespace(room_for_ended=lambda: ROOM)
    lingering = Lingering(admission, consumer, range(in_flight), Still())
    lingering.seconds([FINAL], while_busy=0.0)
    return lingering.seconds([commit], while_busy=0.0)


@pytest.mark.parametrize(
    "commit",
    [
        replace(FINAL, call=replace(FINAL.call, message=message(reply_to="sender"))),
        replace(FINAL, call=item(dataclasses.replace(route(), has_lane=True))),
        replace(FINAL, finished=replace(FINAL.finished, outgoing=(NEXT,))),
    ],
    ids=["awaited", "in a lane", "with an output"],
)
def test_an_outcome_that_something_waits_for_is_committed_at_once(commit: Commit) -> None:
    assert linger_of_second(commit) == 0.0


def test_outcomes_do_not_use_up_the_prefetch_or_the_places_of_a_limit() -> None:
    assert linger_of_second(FINAL, in_flight=ROOM) == STEADY_LINGER
    assert linger_of_second(FINAL, in_flight=ROOM + 1) == 0.0
    assert linger_of_second(FINAL, has_partitions=True) == 0.0
