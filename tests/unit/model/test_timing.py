"""The steps of a call: they follow each other, and add up to the whole."""

import pytest
from msgspec.structs import replace

from flowctl.model.calls.timing import CallTimes, WorkerTimes

WORKER = WorkerTimes(
    boot_id="here", delivered=11.0, received=11.5, started=12.0, ran=3.0, ended=16.0, committing=17.0, committed=19.0,
)  # fmt: skip


def times(worker: WorkerTimes | None, confirmed: float = 10.75) -> CallTimes:
    return CallTimes("here", 10.0, 10.25, confirmed, 20.0, 20.5, worker)


def test_steps_on_one_host() -> None:
    assert [seconds for _, seconds in times(WORKER).steps()] == [
        0.25, 0.5, 0.25, 0.5, 0.5, 3.0, 1.0, 1.0, 2.0, 1.0, 0.5,
    ]  # fmt: skip


def test_a_delivery_may_arrive_before_the_confirm() -> None:
    steps = dict(times(WORKER, confirmed=11.25).steps())
    assert steps["publish, until confirmed or delivered"] == 0.75
    assert steps["wait in the queue"] == 0.0


def test_clocks_of_two_hosts_are_not_compared() -> None:
    elsewhere = replace(
        WORKER, boot_id="there",
        **{name: getattr(WORKER, name) + 5000.0 for name in ("delivered", "received", "started", "ended", "committing", "committed")},
    )  # fmt: skip
    steps = dict(times(elsewhere).steps())
    assert steps["broker and network, both ways"] == 20.0 - 10.25 - (19.0 - 11.0)
    assert steps["commit"] == 2.0


@pytest.mark.parametrize(
    "worker", [None, WORKER, replace(WORKER, boot_id="there")], ids=["none", "here", "there"]
)
def test_steps_add_up_to_the_whole(worker: WorkerTimes | None) -> None:
    assert sum(seconds for _, seconds in times(worker).steps()) == 10.5


def test_without_a_reply_the_outcome_came_from_the_record() -> None:
    read = CallTimes("here", 10.0, 10.25, 10.75, 0.0, 20.5)
    assert read.steps()[1:] == [("broker and worker", 10.25), ("client: return the result", 0.0)]
