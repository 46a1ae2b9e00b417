"""The folded rows of real runs, in both databases: as a whole, and loaded piece by piece."""

import re
from datetime import timedelta
from typing import Any

import pytest

from flowctl import App, LocalFlow, parallel
from flowctl.model.calls.call_events import AFTER_LOST_START, INTERRUPTED, ORPHANED, STARTED
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.run_folding import Folding, Unfolding
from flowctl.model.calls.run_nodes import PAGE, RunRecords
from flowctl.model.calls.run_periods import deciding_path
from flowctl.model.calls.run_trees import build_tree
from flowctl.model.cluster.journal import Difference, Entry
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.call_tables import summarize_run
from flowctl.output.render.calls.waterfall import FAILED, terminal_lines, timeline
from flowctl.services.calls import cancellations
from flowctl.services.runs import run_loader
from flowctl.services.runs.traced_runs import RunReader
from flowctl.state.calls.calls import Calls
from flowctl.state.store import Store
from tests.apps.scoped_app import (
    BROKEN,
    PLANS,
    calls_at,
    entry,
    flow,
    inner,
    page,
    recover,
    retry,
    review,
    scatter,
    tidy,
    undo,
    waiting,
    work,
)
from tests.bench import large_runs
from tests.support import stores
from tests.support.database_work import work_of

__all__ = ["flow"]
NAMES = [f"doc{number}" for number in range(1, 21)]


@pytest.fixture(params=["whole", "in pieces"])
def _loading(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "whole":
        monkeypatch.setattr(run_loader, "WHOLE", 0)


skips_time = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
"""On Postgres, timers and deadlines follow the clock of the server."""
both_ways = pytest.mark.usefixtures("_loading")


def rows(flow: LocalFlow, name: str, search: str = "", **sizes: int) -> list[str]:
    """The rows below that of the run, without times and bars."""
    unfolding = Unfolding(search=search, sizes=sizes)
    run = RunReader(name).read(flow._control, unfolding)
    drawn = timeline(run, Folding(run.tree, unfolding, run.matches, run.start), 220)
    end = drawn.titles.text.index("TOOK") - 2
    return [re.sub(r"(?<=\w)  +", ": ", row.line.text[:end].rstrip()) for row in drawn.rows[1:]]


@pytest.mark.slow
@both_ways
def test_a_map_is_one_row_and_shows_the_parts_that_failed_or_wait(flow: LocalFlow) -> None:
    PLANS.update({name: lambda name=name: work.s(name) for name in NAMES})
    PLANS["doc17"] = lambda: work.s("doc17") | review
    PLANS["batch"] = lambda: (inner | work).map(NAMES, on_failure="keep").always(tidy, "batch end")
    BROKEN.add("doc3")
    handle = entry.send("batch")
    assert rows(flow, handle.id) == [
        "▾ entry: waiting",
        "└ ▾ map inner | work: 19 of 20, 1 failed, 1 approval",
        "  ├ ▸ doc3: failed at work: ValueError: doc3",
        "  ├ ▾ doc17: approval at review",
        "  │ └ ▾ inner: waiting",
        "  │   ├ work: done",
        "  │   └ review: approval",
        "  └ … 18 more",
    ]
    assert rows(flow, handle.id, "doc1")[2:4] == ["  └ ▾ doc1: done", "    ├ ▸ inner: done"]
    assert rows(flow, handle.id, "approval")[-1] == "      └ review: approval"
    assert rows(flow, handle.id, "100%_") == []
    waiting(flow)["doc17"].approve()
    assert rows(flow, handle.id)[1] == "├ ▾ map inner | work: 20 of 20, 1 failed"


@both_ways
@pytest.mark.slow
def test_the_last_open_part_is_shown_beside_an_approval(flow: LocalFlow) -> None:
    PLANS.update({name: lambda name=name: work.s(name) for name in NAMES})
    PLANS["doc5"] = lambda: review.s("doc5")
    PLANS["doc9"] = lambda: work.options(delay="1h").s("doc9")
    PLANS["batch"] = lambda: inner.map(NAMES)
    *_, last, more = rows(flow, entry.send("batch").id)
    assert "doc9: delayed" in last
    assert more.endswith("18 more")


@skips_time
def test_the_axis_marks_the_releases_during_a_run(flow: LocalFlow) -> None:
    control = flow._control
    (network,) = stores.names(control.store.flows.networks())
    change = (Difference(kind="processor", name="tasks", before=None, after={}),)

    def release(name: str) -> None:
        flow.advance("1h")
        control.store.journal.add(
            Entry(at=control.clock.now(), who="ann", interface="cli", command="", action="apply", network=name, differences=change)
        )  # fmt: skip
        flow.advance("1h")

    release(network)
    PLANS["slow"] = lambda: review.s("slow")
    handle = entry.send("slow")
    release(network)
    during = control.store.journal.release_marks(network, control.clock.now() - timedelta(hours=2))
    release("bystander")
    waiting(flow)["slow"].approve()
    release(network)

    run = RunReader(handle.id).read(control, Unfolding())
    axis = terminal_lines(run, Unfolding(), 120)[3].text.partition("TOOK   ")[2]

    assert re.findall(r"↑\S*", axis) == [f"↑{network}@{during[0].version}"]
    assert axis.index("0") == 0 < axis.index("↑") < axis.index("3h")


@skips_time
def test_the_first_line_names_what_took_the_time(flow: LocalFlow) -> None:
    def explanation() -> str:
        return terminal_lines(
            RunReader(handle.id).read(flow._control, Unfolding()), Unfolding(), 99
        )[1].text

    PLANS["fast"] = lambda: work.s("fast")
    PLANS["slow"] = lambda: review.s("slow") | work.options(delay="1h")
    PLANS["both"] = lambda: inner.map(["fast", "slow"])
    handle = entry.send("both")
    flow.advance("3h")
    assert explanation() == "◆ 3h so far: ▄ 3h person at review for slow"
    waiting(flow)["slow"].approve()
    flow.advance("30m")
    assert explanation().endswith("▄ 3h person at review for slow  · 30m delay at work")
    flow.advance("30m")
    assert explanation().startswith("◆ 4h: ▄ 3h person at review for slow  ░ 1h queue or delay")


@pytest.mark.slow
@skips_time
@pytest.mark.parametrize(
    ("action", "note", "share"),
    [
        (STARTED, AFTER_LOST_START, "≈ 1h retry"),
        (INTERRUPTED, "", "≈ 1h retry"),
        (ORPHANED, "", "≈ 1h retry"),
        (STARTED, "after several deliveries", "░ 1h queue or delay"),
    ],
)
def test_only_a_start_that_lost_its_worker_is_an_attempt(
    flow: LocalFlow, store: Store, action: str, note: str, share: str
) -> None:
    PLANS["slow"] = lambda: work.options(delay="1h").s("slow")
    handle = entry.send("slow")
    flow.advance("1h")
    (call,) = calls_at(handle, "work")
    started = Event(id=0, at=call.started_at, kind="call", object=call.id, action=action, note=note)
    store.events.add([started])
    run = RunReader(handle.id).read(flow._control, Unfolding())
    assert terminal_lines(run, Unfolding(), 99)[1].text.startswith(f"◆ 1h: {share} at work")


@both_ways
@pytest.mark.slow
def test_queued_steps_are_counted_named_and_found(flow: LocalFlow) -> None:
    PLANS["later"] = lambda: work.options(delay="1h").map(NAMES)
    handle = entry.send("later")
    assert rows(flow, handle.id)[1] == "└ ▾ map work: 0 of 20, 20 delayed"
    assert rows(flow, handle.id, "17")[2].startswith("  └ doc17: delayed until")
    cancellations.request_run(flow._control, handle.id)
    flow.resume()
    assert rows(flow, handle.id) == ["▾ entry: cancelled", "└ ▸ map work: 0 of 20, 20 cancelled"]


def test_a_task_that_follows_itself_is_no_map(flow: LocalFlow) -> None:
    PLANS["twice"] = lambda: work.s("one") | work.options(delay="1h")
    shown = rows(flow, entry.send("twice").id)
    assert [row.partition(":")[0] for row in shown] == ["▾ entry", "├ work", "└ work"]


@both_ways
@pytest.mark.slow
def test_a_loop_is_one_row_with_its_rounds(flow: LocalFlow) -> None:
    handle = page.send(0, 5)
    assert rows(flow, handle.id)[:3] == [
        "▾ loop page: 6 rounds, approval",
        "├ … 5 more",
        "└ ▾ number=5: approval at review",
    ]
    waiting(flow)["last page"].approve()
    assert rows(flow, handle.id) == ["▸ loop page: 6 rounds, done"]
    assert "├ ▾ number=2: done" in rows(flow, calls_at(handle, "page")[2].id)


@both_ways
@pytest.mark.slow
def test_handlers_and_different_branches_have_their_own_rows(flow: LocalFlow) -> None:
    PLANS["one"] = lambda: work.s("one")
    PLANS["mixed"] = lambda: (
        parallel(work.s("bad").catch(recover, "spare"), inner.s("one")) | work.s("end")
    )
    BROKEN.add("bad")
    assert rows(flow, entry.send("mixed").id) == [
        "▾ entry: done",
        "├ ▾ parallel: 2 of 2, 1 caught inside",
        "│ ├ ▾ work | recover bad: done",
        "│ │ ├ work: failed (caught): ValueError: bad",
        "│ │ └ catch recover: done",
        "│ └ ▾ inner one: done",
        "│   └ work: done",
        "├ work: done",
        "└ after: done",
    ]


@both_ways
@pytest.mark.slow
def test_a_map_beside_a_call_is_no_map_of_maps(flow: LocalFlow) -> None:
    PLANS["beside"] = lambda: parallel(work.map(["a", "b"]), review.s("c")) | work.s("end")
    assert rows(flow, entry.send("beside").id) == [
        "▾ entry: waiting",
        "└ ▾ parallel: 1 of 2, 1 approval",
        "  ├ ▸ map work: 2 of 2",
        "  └ review c: approval",
    ]


@both_ways
@pytest.mark.slow
def test_calls_over_a_plug_are_a_list_that_counts_a_retry_once(flow: LocalFlow) -> None:
    PLANS.update({name: lambda name=name: work.s(name) for name in NAMES})
    PLANS["doc2"] = lambda: 1 / 0
    handle = scatter.send(NAMES[:4])
    assert rows(flow, handle.id)[1] == "└ ▾ each part: 3 of 4, 1 failed"
    PLANS["doc2"] = lambda: work.s("doc2")
    retry(flow)
    assert rows(flow, handle.id) == ["▾ scatter: done", "└ ▸ each part: 4 of 4"]


@skips_time
def test_a_failed_branch_does_not_take_the_time_of_a_slow_one(flow: LocalFlow) -> None:
    PLANS["both"] = lambda: parallel(work.map(["a", "bad"]), review.s("c")) | work.s("end")
    BROKEN.add("bad")
    handle = entry.send("both")
    flow.advance("1h")
    waiting(flow)["c"].approve()
    lines = terminal_lines(RunReader(handle.id).read(flow._control, Unfolding()), Unfolding(), 99)
    assert lines[1].text == "◆ 1h: ▄ 1h person at review for c"


@skips_time
def test_the_failure_of_a_composition_is_marked_at_its_end(flow: LocalFlow) -> None:
    PLANS["late"] = lambda: review.s("a").options(deadline="1h").catch(undo, "a")
    handle = entry.send("late")
    flow.advance("2h")
    run = RunReader(handle.id).read(flow._control, Unfolding())
    drawn = timeline(run, Folding(run.tree, Unfolding()), 100)
    assert drawn.rows[1].line.text.endswith(f"▄▄{FAILED}")


def test_counts_outlast_the_records_of_finished_parts(flow: LocalFlow, store: Store) -> None:
    PLANS["batch"] = lambda: work.map(NAMES)
    BROKEN.add("doc3")
    handle = entry.send("batch")
    store.traffic.calls.delete(CallFilter(socket="tasks.work", status=(CallStatus.FINISHED,)))
    assert "map work: 19 of 20, 1 failed" in rows(flow, handle.id)[1]


def test_the_text_of_an_input_cannot_control_the_terminal(flow: LocalFlow) -> None:
    names = ["a\x1b]0;title\x07\x1b[2Jb\nc", "東京"]
    PLANS["odd"] = lambda: work.map(names)
    BROKEN.update(names)
    handle = entry.send("odd")
    lines = terminal_lines(RunReader(handle.id).read(flow._control, Unfolding()), Unfolding(), 80)
    assert all(row.text.isprintable() for row in lines)
    assert rows(flow, handle.id, "東")[-1].startswith("  └ 東京")


vault = App("vault")


@vault.task(hide_input=True)
def check(pin: str) -> None:
    pass


@vault.task
def ping(number: int) -> None:
    pong.send(number)


@vault.task
def pong(number: int) -> None:
    if number < 9:
        ping.send(number + 1)


def test_a_cycle_of_sends_is_a_loop() -> None:
    with LocalFlow() as local:
        handle = ping.send(0)
        assert rows(local, handle.id) == ["▸ loop ping: 10 rounds, done"]
        assert rows(local, handle.id, "7")[1:] == ["└ ▾ number=7: done", "  └ pong: done"]


def test_clocks_that_disagree_make_no_negative_duration(store: Store) -> None:
    early = stores.NOON - timedelta(seconds=1)
    call = stores.call("run", received_at=early, started_at=early, finished_at=early)
    store.traffic.recorder.commit([Finished(call=call)])
    assert store.traffic.calls.run_totals(["run"])[0].seconds == summarize_run([call]).seconds == 0
    records = RunRecords(run_id="run", now=early, calls=[call])
    root = build_tree(records).root
    assert root.begin <= root.end
    assert all(period.seconds >= 0 for _, own in deciding_path(root, records) for period in own)


def test_hidden_inputs_name_no_part_and_are_not_found() -> None:
    with LocalFlow() as local:
        handle = check.options(delay="1h").map(["pin-x", "pin-y"]).send()
        for status in ("delayed", "done"):
            assert rows(local, handle.id, **{handle.id: PAGE})[1].startswith(f"├ #1: {status}")
            assert rows(local, handle.id, "pin-x") == []
            local.advance("2h")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shape", "summary"),
    [
        ("map", "2,500 of 2,500, 1 failed"),
        ("running", "1,250 of 2,500, 1 failed"),
        ("nested", "50 of 50"),
        ("loop", "2,500 rounds"),
    ],
)
def test_a_large_run_is_not_read_whole(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch, shape: str, summary: str
) -> None:
    read: list[Any] = []
    find = Calls.find
    monkeypatch.setattr(Calls, "find", lambda self, ids: read.extend(ids) or find(self, ids))
    run_id = large_runs.write(flow._control, shape, 2500)
    assert summary in rows(flow, run_id)[0]
    assert len(read) < 500
    assert rows(flow, run_id, "doc-1234")[-1].strip().startswith("└ doc-1234: done")
    assert len(rows(flow, run_id, **{run_id: 2 * PAGE})) > 50
    reader = RunReader(run_id)
    reader.read(flow._control, Unfolding())
    read.clear()
    reader.read(flow._control, Unfolding())
    assert len(read) < 10


@pytest.mark.slow
@pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
def test_a_refresh_costs_the_same_in_a_larger_run(flow: LocalFlow) -> None:
    def refresh(shape: str, calls: int) -> int:
        reader = RunReader(large_runs.write(flow._control, shape, calls))
        reader.read(flow._control, Unfolding())
        return work_of(flow._control.store, lambda: reader.read(flow._control, Unfolding()))

    assert refresh("map", 6000) < 1.2 * refresh("map", 1500)


@pytest.mark.slow
@both_ways
@pytest.mark.parametrize("plan", ["pay", "nested"])
def test_a_failure_that_was_passed_on_opens_at_its_step(flow: LocalFlow, plan: str) -> None:
    BROKEN.add("doc3")
    PLANS["pay"] = lambda: work.map(NAMES[:3]).always(tidy, "lock")
    PLANS["nested"] = lambda: inner.s("pay").catch(undo, "order")
    run = RunReader(entry.send(plan).id).read(flow._control, Unfolding())
    assert (run.details.call.socket, run.details.given.body) == ("tasks.work", b'{"name":"doc3"}')


@skips_time
@both_ways
@pytest.mark.slow
def test_the_time_before_a_manual_retry_is_a_wait_for_a_repair(flow: LocalFlow) -> None:
    BROKEN.add("a")
    PLANS["pay"] = lambda: work.s("a") | work
    handle = inner.send("pay")
    flow.advance("1h")
    BROKEN.clear()
    retry(flow)
    run = RunReader(handle.id).read(flow._control, Unfolding())
    assert terminal_lines(run, Unfolding(), 99)[1].text == "◆ 1h: ▄ 1h waiting for a repair at work"
    assert rows(flow, handle.id)[:2] == [
        "▾ inner: done",
        "├ work: done, retried after ValueError: a",
    ]
