"""Priorities in the admission of a worker, and in local runs."""

from dataclasses import replace
from math import inf

import pytest

from agentd.worker.intake.priorities import RECOUNT_AFTER, Backlogs
from flowctl import App, CallFailed, LocalFlow
from tests.support import flows

HIGH, NORMAL, LOW = (flows.item(replace(flows.route(), rank=rank)) for rank in range(3))
app = App("urgency")
started: list[str] = []


@app.task
def note(name: str) -> None:
    started.append(name)


@app.task(priority="high")
def urgent(name: str) -> None:
    note.options(priority="low").send("lowered")
    note.options(delay="1m", expires="2m").send("in time")
    note.send(name)


def backlogs(prefetch: int) -> Backlogs:
    made = Backlogs()
    made.assign({"q:high": HIGH.route, "q": NORMAL.route, "q:low": LOW.route})
    made.set_prefetch(prefetch)
    return made


def held_back(made: Backlogs) -> list[bool]:
    return [made.holds_back(call) for call in (HIGH, NORMAL, LOW)]


def test_calls_wait_until_the_queues_above_them_are_counted_as_empty() -> None:
    made = backlogs(4)
    assert (made.count_due, held_back(made)) == (inf, [False, True, True])
    assert (made.to_count(0), made.to_count(0)) == (["q:high", "q"], [])
    made.report(["q"], 10)
    assert (held_back(made), made.count_due) == ([False, False, True], 10 + RECOUNT_AFTER)
    made.report([], 11)
    assert (held_back(made), made.count_due) == ([False] * 3, inf)


def test_only_many_deliveries_or_a_pause_need_another_count() -> None:
    made = backlogs(4)
    made.report([], 0)
    made.note([HIGH, NORMAL, LOW, LOW])
    assert held_back(made) == [False] * 3
    made.note([NORMAL])
    assert held_back(made) == [False, False, True]
    made.set_prefetch(0)
    assert held_back(made) == [False, True, True]


def test_local_runs_follow_priorities_and_expiry() -> None:
    started.clear()
    with LocalFlow() as flow:
        flow.pause()
        note.options(priority="low").send("low")
        late = note.options(expires="1s").send("late")
        note.send("normal")
        note.options(priority="high").send("high")
        flow.advance("2s")
        flow.resume()
        assert started == ["high", "normal", "low"]
        with pytest.raises(CallFailed, match="expired"):
            late.result()
        urgent.send("inherited")
        flow.advance("1m")
        assert started[3:] == ["inherited", "lowered", "in time"]
