"""Canvases in both databases: what follows from outcomes, whoever commits them and how often."""

import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from itertools import count

import pytest
from msgspec import structs

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.canvas import Node, node_id
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.runs import RunState
from flowctl.model.calls.values import MAX_SENT, Value
from flowctl.model.ids import CallId, with_dropped_steps
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.support.canvases import (
    BAD,
    cancel_commit,
    evaluate,
    failure_commit,
    funnel,
    launch_commit,
    parallel,
    pipeline,
    play,
    segment,
    step,
    success_commit,
    value_of,
)
from tests.support.stores import outgoing

NESTED = pipeline(
    step("a.mark"),
    parallel(step("b.mark"), pipeline(step("a.mark"), parallel()), pipeline()),
    funnel(step("a.mark"), parallel(step("b.mark"), step("b.mark")), final=step("c.list")),
    segment(pipeline(step("b.mark"), parallel(step("a.mark"), step("a.mark"))), 2),
    parallel(parallel(step("d.size")), funnel(final=step("e.null"))),
)
TREES: dict[str, Node] = {
    "nested": NESTED,
    "empty pipeline": pipeline(),
    "empty parallel": parallel(),
    "empty funnel": funnel(final=step("a.mark")),
    "empties in a row": pipeline(parallel(), segment(step(), 3), pipeline(), parallel(parallel())),
    "deep": pipeline(*[step("d.size")] * 100),
    "nest": pipeline(pipeline(pipeline(step()), parallel(parallel(parallel(step()))))),
}


def starts(store: Store, program: Node, value: object = 5, **canvas: object) -> list[Outgoing]:
    return list(
        store.traffic.recorder.commit([launch_commit(program, value, **canvas)]).next_steps["root"]
    )


def conclude(store: Store, *batch: object) -> list[Outgoing]:
    found = store.traffic.recorder.commit(list(batch)).next_steps  # type: ignore[arg-type]
    return [item for more in found.values() for item in more]


def dropped(store: Store) -> list[str]:
    """The keys by which workers drop messages."""
    keys = store.traffic.cancels.cancelled_after(0)[1]
    return [key for key in keys if not key.startswith(with_dropped_steps(""))]


def rows(store: Store) -> dict[str, int]:
    """How many rows the tables of canvases hold."""
    tables = ("canvas", "canvas_node", "canvas_slot", "canvas_failure")
    return {name: len(store.dump()[name]) for name in tables}


@pytest.mark.slow
@pytest.mark.parametrize("name", TREES)
def test_canvas_result_equals_that_of_plain_functions(store: Store, name: str) -> None:
    ran = play(store, launch_commit(TREES[name], 5), seed=1)
    assert value_of(store) == evaluate(TREES[name], 5)
    assert max(Counter(ran).values(), default=1) == 1
    assert set(rows(store).values()) == {0}
    calls = store.traffic.calls.run("run")
    assert {call.status for call in calls} == {CallStatus.FINISHED}
    assert store.traffic.runs.state("run") == RunState(id="run", finished=len(calls))


def test_the_tree_of_calls_is_the_tree_of_patterns(store: Store) -> None:
    play(
        store, launch_commit(pipeline(step("a.mark"), parallel(step("a.mark"), step("b.mark"))), 5)
    )
    calls = {call.id: call for call in store.traffic.calls.run("run")}
    inner = calls[node_id(CallId("root"), (1,))]
    assert (inner.socket, inner.parent, inner.outputs) == ("parallel", "root", 2)
    below = sorted(call.socket for call in calls.values() if call.parent == inner.id)
    assert below == ["a.mark", "b.mark"]
    assert calls[CallId("root")].outputs == 2


def test_duplicate_launch_starts_one_canvas(store: Store) -> None:
    first = starts(store, NESTED)
    again = starts(store, NESTED)
    assert [item.message.id for item in first] == [item.message.id for item in again]
    store.traffic.outbox.mark_sent(first)
    assert starts(store, NESTED) == []


def test_another_send_with_the_same_key_leaves_a_canvas_as_it_is(store: Store) -> None:
    """Its first messages are with the first sender, and their functions must run once."""
    starts(store, NESTED)
    before = store.traffic.calls.get("root")
    other = launch_commit(NESTED, 5)
    other.call = structs.replace(other.call, sent_at=datetime.now(UTC))
    assert store.traffic.recorder.commit([other]).won == set()
    assert store.traffic.calls.get("root") == before


def test_a_canvas_that_ended_does_not_begin_again(store: Store) -> None:
    play(store, launch_commit(pipeline(step("a.mark")), 5))
    assert store.traffic.recorder.commit([launch_commit(pipeline(step("b.mark")), 5)]).won == set()
    assert value_of(store) == ["a", 5]


def test_repeated_commit_returns_the_same_response(store: Store) -> None:
    """The same batch commits twice where the answer of the first commit was lost."""
    (first,) = starts(store, pipeline(step("a.mark"), step("b.mark")))
    item = success_commit(first)
    committed = store.traffic.recorder.commit([item])
    assert committed.won
    assert store.traffic.recorder.commit([item]) == committed
    (second,) = store.traffic.recorder.known_calls([item.call.id])[item.call.id].outgoing
    assert conclude(store, success_commit(second)) == []
    assert value_of(store) == ["b", ["a", 5]]


def test_retries_and_dead_letters_of_a_step_are_not_sent_twice(store: Store) -> None:
    """A retry and a dead letter are outputs of the step, which its worker sends anyway."""
    (first,) = starts(store, pipeline(step("a.mark")))
    again = success_commit(first, status=CallStatus.RETRYING)
    again.outgoing, again.result = (outgoing(first.message.id, attempt=2),), None
    assert conclude(store, again) == []
    assert conclude(store, again) == []
    store.traffic.outbox.mark_sent(again.outgoing)
    dead = failure_commit(first)
    dead.outgoing = (outgoing(first.message.id, "shop.a.mark.dead", reason="it failed"),)
    assert conclude(store, dead) == []
    assert conclude(store, dead) == []


@pytest.mark.slow
def test_wide_funnel_handles_branches_that_end_simultaneously(store: Store) -> None:
    branches = starts(store, funnel(*[step("a.mark")] * 60, final=step("d.size")))
    turns = count()

    def finish(branch: Outgoing) -> list[Outgoing]:
        next(turns)
        return conclude(store, success_commit(branch))

    with ThreadPoolExecutor(6) as pool:
        (final,) = [item for found in pool.map(finish, branches) for item in found]
    conclude(store, success_commit(final))
    assert value_of(store) == len(json.dumps([["a", 5]] * 60))


def test_failed_branch_fails_the_canvas_and_is_named(store: Store) -> None:
    good, bad = starts(store, parallel(step("a.mark"), pipeline(step("b.mark"), step("b.mark"))))
    conclude(store, failure_commit(bad))
    assert store.traffic.calls.get("root").status is CallStatus.WAITING
    conclude(store, success_commit(good))
    root = store.traffic.calls.get("root")
    assert root.status is CallStatus.FAILED
    assert root.failure
    assert root.failure.message == "item 2, step 1 (b.mark): bad row"
    assert root.failure.traceback == BAD.traceback
    assert store.traffic.calls.get(good.message.id).status is CallStatus.FINISHED
    assert store.traffic.runs.state("run").has_ended


def test_retried_branch_lets_the_canvas_succeed(store: Store) -> None:
    tree = parallel(step("a.mark"), step("b.mark"), step("d.size"))
    good, bad, worse = starts(store, tree)
    conclude(store, failure_commit(bad), failure_commit(worse))
    conclude(store, success_commit(good))
    assert store.traffic.calls.get("root").status is CallStatus.FAILED
    store.traffic.retries.reopen([bad.message.id])
    assert store.traffic.calls.get("root").status is CallStatus.WAITING
    conclude(store, success_commit(bad))
    assert store.traffic.calls.get("root").status is CallStatus.FAILED
    store.traffic.retries.reopen([worse.message.id])
    root = store.traffic.calls.get("root")
    assert (root.status, root.failure, root.finished_at) == (CallStatus.WAITING, None, None)
    conclude(store, success_commit(worse))
    assert value_of(store) == evaluate(tree, 5)
    assert set(rows(store).values()) == {0}


def test_a_canvas_shows_the_failure_that_remains(store: Store) -> None:
    bad, worse = starts(store, parallel(step("a.mark"), step("b.mark")))
    conclude(store, failure_commit(bad), failure_commit(worse))
    store.traffic.retries.reopen([bad.message.id])
    conclude(store, success_commit(bad))
    assert store.traffic.calls.get("root").failure.message == "item 2 (b.mark): bad row"


def test_duplicate_of_a_failed_step_that_returns_keeps_the_failure(store: Store) -> None:
    (bad,) = starts(store, parallel(step("a.mark")))
    conclude(store, failure_commit(bad))
    assert store.traffic.retries.restore([bad.message.id]) == 0
    assert store.traffic.calls.get("root").status is CallStatus.FAILED
    (breakage,) = store.traffic.retries.breakages(canvases=["root"])
    assert breakage.cause == bad.message.id


def test_patterns_around_a_failure_stop_waiting_until_it_is_retried(
    store: Store,
) -> None:
    pair = parallel(step("a.mark"), pipeline(step("b.mark")))
    tree = parallel(pair, pipeline(step("b.mark"), step("d.size")))
    one, two, other = starts(store, tree)

    def statuses() -> list[CallStatus]:
        places = ((0,), (0, 1), (1,))
        return [store.traffic.calls.get(node_id(CallId("root"), place)).status for place in places]

    gone, waits, done = CallStatus.CANCELLED, CallStatus.WAITING, CallStatus.FINISHED
    conclude(store, failure_commit(one))
    (last,) = conclude(store, failure_commit(two), success_commit(other))
    assert statuses() == [waits, waits, waits]
    conclude(store, success_commit(last))
    assert statuses() == [gone, gone, done]
    store.traffic.retries.reopen([one.message.id])
    assert statuses() == [waits, gone, done]
    store.traffic.retries.reopen([two.message.id])
    assert statuses() == [waits, waits, done]
    conclude(store, success_commit(one), success_commit(two))
    assert value_of(store) == evaluate(tree, 5)
    assert {call.status for call in store.traffic.calls.run("run")} == {CallStatus.FINISHED}


@pytest.mark.slow
def test_unsendable_result_fails_the_canvas(store: Store) -> None:
    (first,) = starts(store, pipeline(step("a.mark"), step("b.mark")))
    large = success_commit(first)
    large.result = Value(b'"' + b"x" * MAX_SENT + b'"')
    assert conclude(store, large) == []
    root = store.traffic.calls.get("root")
    assert root.failure
    assert root.failure.type == "TooLarge"
    assert "step 2 (b.mark): its input cannot be sent" in root.failure.message


@pytest.mark.slow
def test_oversized_result_fails_the_canvas_and_the_failure_is_forwarded(
    store: Store,
) -> None:
    (first,) = starts(store, pipeline(step("a.mark")), exit="shop.flow.complete")
    large = success_commit(first)
    large.result = Value(b'"' + b"x" * MAX_SENT + b'"')
    (notice,) = conclude(store, large)
    assert b"its result cannot be sent" in notice.message.body
    root = store.traffic.calls.get("root")
    assert (root.status, root.failure and root.failure.type) == (CallStatus.FAILED, "TooLarge")


def test_a_branch_that_was_sent_again_may_fail_again(store: Store) -> None:
    (bad,) = starts(store, parallel(step("a.mark")))
    for _ in range(2):
        conclude(store, failure_commit(bad))
        assert store.traffic.calls.get("root").status is CallStatus.FAILED
        store.traffic.retries.reopen([bad.message.id])
    conclude(store, success_commit(bad))
    assert value_of(store) == [["a", 5]]


def test_kept_failure_replaces_the_result_of_its_branch(store: Store) -> None:
    inner = pipeline(step("b.mark"), parallel(step("b.mark"), step("d.size")))
    tree = pipeline(parallel(step("a.mark"), inner, keep=True), step("c.list"))
    good, first = starts(store, tree)
    assert first.message.canvas.endswith("?")
    one, two = conclude(store, success_commit(first))
    conclude(store, failure_commit(one), failure_commit(two))
    assert store.traffic.calls.get("root").status is CallStatus.WAITING
    (last,) = conclude(store, success_commit(good))
    conclude(store, success_commit(last))
    kept = value_of(store)[0]
    assert kept[0] == ["a", 5]
    assert (kept[1]["type"], kept[1]["message"]) == ("ValueError", "bad row")
    calls, _ = store.traffic.calls.page(CallFilter(status=(CallStatus.WAITING,)))
    assert calls == []


def test_non_list_value_cannot_be_split(store: Store) -> None:
    assert starts(store, segment(step(), 2), {"no": "list"}) == []
    root = store.traffic.calls.get("root")
    assert root.failure
    assert (root.failure.type, root.status) == ("segment", CallStatus.FAILED)
    assert root.failure.message == "only a list can be divided into chunks"


def test_cancelling_ends_a_canvas_and_notifies_workers(store: Store) -> None:
    queued, running = starts(store, parallel(step("a.mark"), pipeline(step("b.mark"), step())))
    assert store.traffic.cancels.cancel_canvas(CallId("root"))
    assert dropped(store) == ["steps/root"]
    assert store.traffic.calls.get("root").status is CallStatus.CANCELLED
    assert conclude(store, success_commit(running)) == []
    assert not store.traffic.runs.state("run").has_ended
    assert conclude(store, cancel_commit(queued)) == []
    assert store.traffic.calls.get("root").status is CallStatus.CANCELLED
    assert store.traffic.runs.state("run").has_ended
    assert set(rows(store).values()) == {0}
    assert not store.traffic.cancels.cancel_canvas(CallId("root"))


def test_individually_cancelled_step_fails_the_canvas(store: Store) -> None:
    other, one = starts(store, parallel(step("b.mark"), step("a.mark")))
    assert conclude(store, cancel_commit(one)) == []
    assert dropped(store) == ["steps/root"]
    assert conclude(store, cancel_commit(other)) == []
    root = store.traffic.calls.get("root")
    assert root.failure
    assert (root.status, root.failure.type) == (CallStatus.FAILED, "cancelled")
    assert root.failure.message == "item 2 (a.mark): a person cancelled it"


def start_nested(store: Store) -> tuple[Outgoing, Outgoing]:
    """Start a canvas whose step is a processor that is a canvas; return the step of each."""
    (start,) = starts(store, pipeline(step("flow.start")))
    place = {"exit": "shop.flow.complete", "outer": start.message.canvas}
    inner = launch_commit(pipeline(step("a.mark")), 5, start.message.id, **place)
    inner.call = structs.replace(inner.call, parent=start.message.parent)
    (first,) = conclude(store, inner)
    return start, first


def test_nested_canvas_reports_its_cancellation_to_the_outer_one(store: Store) -> None:
    start, first = start_nested(store)
    assert store.traffic.cancels.cancel_canvas(start.message.id)
    assert conclude(store, cancel_commit(first)) == []
    root = store.traffic.calls.get("root")
    assert (root.status, root.failure.type) == (CallStatus.FAILED, "cancelled")


def test_canvases_within_a_canvas_end_with_it(store: Store) -> None:
    start, first = start_nested(store)
    store.traffic.recorder.commit([launch_commit(pipeline(step("a.mark")), 1, "other")])
    assert store.traffic.cancels.cancel_canvas(CallId("root"))
    place, _ = store.traffic.cancels.cancelled_after(0)
    assert dropped(store) == ["steps/root", f"steps/{start.message.id}"]
    assert store.traffic.cancels.cancelled_after(place) == (place, [])
    assert store.traffic.calls.get(start.message.id).status is CallStatus.CANCELLED
    assert conclude(store, cancel_commit(first)) == []
    assert store.traffic.calls.get("other").status is CallStatus.WAITING
    assert [row["id"] for row in store.dump()["canvas"]] == ["other"]


def test_recipe_canvas_forwards_its_result(store: Store) -> None:
    start, first = start_nested(store)
    (end,) = conclude(store, success_commit(first))
    assert (end.queue, json.loads(end.message.body)) == ("shop.flow.complete", ["a", 5])
    assert (end.message.canvas, end.message.parent) == ("root:0", start.message.id)


def test_recipe_canvas_reports_its_failure_once(store: Store) -> None:
    one, two = starts(store, parallel(step(), step()), exit="shop.flow.complete")
    assert conclude(store, failure_commit(one)) == []
    (end,) = conclude(store, failure_commit(two))
    assert json.loads(end.message.body)["message"] == "item 1 (a.mark): bad row"


def test_state_of_a_failed_canvas_is_deleted_with_its_record(store: Store) -> None:
    (bad,) = starts(store, pipeline(pipeline(step("a.mark"))))
    conclude(store, failure_commit(bad))
    store.traffic.calls.delete(CallFilter(run_id="run"))
    assert store.traffic.calls.run("run") == []
    assert set(rows(store).values()) == {0}


def test_many_canvases_advance_in_one_batch(store: Store) -> None:
    """Many canvases in one batch move on together."""
    trees = {
        f"root{n}": funnel(step("a.mark"), step("b.mark"), final=step("c.list")) for n in "xyz"
    }
    found = store.traffic.recorder.commit(
        [launch_commit(tree, 1, id_) for id_, tree in trees.items()]
    ).next_steps
    finals = conclude(store, *(success_commit(item) for more in found.values() for item in more))
    assert len(finals) == 3
    conclude(store, *map(success_commit, finals))
    assert {value_of(store, id_)[0][0][0] for id_ in trees} == {"a"}


@pytest.fixture(autouse=True)
def _nothing_waits(store: Store) -> Iterator[None]:
    yield
    assert store.check()
