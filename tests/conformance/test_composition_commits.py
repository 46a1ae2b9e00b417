"""The commits of compositions where they race, lack their task, or meet what earlier releases left."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from threading import Barrier
from typing import Any

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.cancellation_keys import keys_of
from flowctl.model.calls.canvas import FAILURE, Deadline, Guard, Parallel
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import RESULT_PLUG, Outgoing
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId, steps_of
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.state.calls.canvas import Canvases
from flowctl.state.store import Store
from schedulerd.queues.unrun_calls import UnrunCalls
from tests.support import stores
from tests.support.cancellation_keys import stored_keys
from tests.support.canvases import (
    cancel_commit,
    evaluate,
    failure_commit,
    launch_commit,
    parallel,
    pipeline,
    rejection_commit,
    returned_commit,
    segment,
    step,
    success_commit,
    value_of,
)

ONE = pipeline(step())


def commit(store: Store, outcome: Finished) -> list[Outgoing]:
    return list(store.traffic.recorder.commit([outcome]).next_steps[outcome.call.id])


def at_once(*actions: Callable[[], Any]) -> list[Any]:
    barrier = Barrier(len(actions))

    def act(action: Callable[[], Any]) -> Any:
        barrier.wait()
        return action()

    with ThreadPoolExecutor(len(actions)) as pool:
        return list(pool.map(act, actions))


def drop_all(store: Store, steps: list[Outgoing]) -> None:
    """Play the workers, which must find a cancellation for each of these steps."""
    keys = {steps_of(read_pointer(sent.message.canvas).canvas) for sent in steps}
    assert stored_keys(store, sorted(keys)) == keys
    for sent in steps:
        assert commit(store, cancel_commit(sent)) == []


def test_a_branch_that_finishes_after_a_caught_failure_counts_as_done(store: Store) -> None:
    branches = parallel(step(), step(), pipeline(step(), step()))
    guard = Guard(body=branches, handler=step("b.mark"))
    failing, whole, half = commit(store, returned_commit(guard))
    commit(store, rejection_commit(failing))
    for outcome in map(success_commit, (whole, whole, half)):
        store.traffic.recorder.commit([outcome])
    (parts,) = store.traffic.parts.of_run("run").values()
    assert (parts.done, parts.total) == (1, 3)


def test_a_branch_that_finishes_after_its_deadline_counts_once(store: Store) -> None:
    branches = Deadline(body=step(), at=datetime(2020, 1, 1, tzinfo=UTC)), step(), step()
    late, *_ = commit(store, returned_commit(Parallel(branches=branches, keep=True, omit=True)))
    assert store.traffic.deadlines.enforce() == 1
    commit(store, success_commit(late))
    (parts,) = store.traffic.parts.of_run("run").values()
    assert (parts.done, parts.failed, parts.total) == (1, 1, 3)


def test_a_queued_step_stays_dropped_after_the_records_have_expired(store: Store) -> None:
    (queued,) = commit(store, returned_commit(ONE))
    traffic = store.traffic
    assert traffic.cancels.cancel_canvas(CallId("task"))
    assert traffic.dropped_steps.end(CallId("task"), [(0,)]).won == {queued.message.id}
    assert traffic.calls.expire(datetime.max.replace(tzinfo=UTC), 10, with_cancellations=True) == 2
    assert stored_keys(store, sorted(keys_of(queued.message)))


def test_a_step_that_returns_a_composition_after_the_cancellation_starts_nothing(
    store: Store,
) -> None:
    (outer,) = commit(store, returned_commit(ONE))
    (running,) = commit(store, returned_commit(ONE, outer))
    assert store.traffic.cancels.cancel_canvas(CallId("task"))
    assert commit(store, returned_commit(ONE, running)) == []
    assert {call.status for call in store.traffic.calls.run("run")} == {CallStatus.CANCELLED}
    assert store.dump()["canvas"] == []


def test_a_step_that_returns_a_composition_in_a_closed_part_starts_nothing(store: Store) -> None:
    guard = Guard(body=parallel(step(), step()), handler=step("b.mark"))
    failing, closed, outside = commit(store, returned_commit(parallel(guard, step())))
    assert commit(store, rejection_commit(failing)) == []
    (handler,) = commit(store, returned_commit(ONE, closed))
    assert handler.queue == "shop.b.mark"
    assert store.traffic.calls.get(closed.message.id).status is CallStatus.CANCELLED
    (inner,) = commit(store, returned_commit(ONE, outside))
    assert inner.queue == "shop.a.mark"


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["cancellation", "rejection"])
def test_no_composition_escapes_an_end_that_races_with_its_start(store: Store, cause: str) -> None:
    for _ in range(8):
        stores.empty(store)
        stores.apply(store, stores.shop())
        decided, outer = commit(store, returned_commit(parallel(step(), step())))
        running = commit(store, returned_commit(parallel(*[step()] * 4), outer))
        end = partial(commit, store, rejection_commit(decided))
        if cause == "cancellation":
            end = partial(store.traffic.cancels.cancel_canvas, CallId("task"))
        launches = [partial(commit, store, returned_commit(ONE, sent)) for sent in running]
        _, *started = at_once(end, *launches)
        left = [sent for steps in started for sent in steps]
        drop_all(store, [*left, decided] if cause == "cancellation" else left)
        assert store.traffic.runs.state("run").has_ended
        expected = CallStatus.CANCELLED if cause == "cancellation" else CallStatus.FAILED
        assert store.traffic.calls.get("task").status is expected


def test_inner_compositions_that_end_at_once_end_the_outer_one_once(store: Store) -> None:
    stores.apply(store, stores.shop())
    branches = commit(store, returned_commit(parallel(*[step()] * 6)))
    steps = [sent for branch in branches for sent in commit(store, returned_commit(ONE, branch))]
    sent = at_once(*(partial(commit, store, success_commit(last)) for last in steps))
    (result,) = [message for messages in sent for message in messages]
    assert result.queue == store.flows.plugs("shop")[0].queue
    assert json.loads(result.message.body) == value_of(store, "task") == [["a", 5]] * 6


def test_the_result_follows_the_plugs_and_the_name_that_its_task_has_at_the_end(
    store: Store,
) -> None:
    stores.apply(store, stores.shop(plugs=()))
    (first,) = commit(store, returned_commit(ONE))
    assert commit(store, success_commit(first)) == []
    store.traffic.calls.delete(CallFilter())
    (second,) = commit(store, returned_commit(ONE))
    stores.apply(store, stores.shop())
    store.renaming.processor("shop", "parse", "read")
    (result,) = commit(store, success_commit(second))
    assert (result.queue, result.message.parent) == (store.flows.plugs("shop")[0].queue, "task")


@pytest.mark.parametrize("end", [success_commit, failure_commit])
def test_the_outcome_for_a_removed_task_waits_in_its_queue(
    store: Store, end: Callable[[Outgoing], Finished]
) -> None:
    stores.apply(store, stores.shop())
    (last,) = commit(store, returned_commit(ONE))
    stores.apply(store, stores.shop(processors=(stores.processor("parse", "tick"),), plugs=()))
    (report,) = commit(store, end(last))
    assert (report.queue, report.message.plug) == ("shop.parse.rows", RESULT_PLUG)
    assert (report.message.content_type == FAILURE) == (end is failure_commit)
    assert not store.traffic.runs.state("run").has_ended


def test_an_inner_composition_needs_its_task_no_longer(store: Store) -> None:
    (outer,) = commit(store, launch_commit(pipeline(step(), step("b.mark")), 5))
    (last,) = commit(store, returned_commit(ONE, outer))
    (following,) = commit(store, success_commit(last))
    assert (following.queue, json.loads(following.message.body)) == ("shop.b.mark", ["a", 5])


def test_a_cancelled_composition_is_not_deleted_before_its_steps_have_come_back(
    store: Store,
) -> None:
    def delete_inner() -> int:
        expired = store.traffic.calls.expire(datetime.now(UTC) + timedelta(days=1), 10)
        return expired + store.traffic.calls.delete(CallFilter(call_id=outer.message.id))

    (outer,) = commit(store, returned_commit(ONE))
    one, two = commit(store, returned_commit(parallel(step(), step()), outer))
    store.traffic.cancels.cancel_canvas(outer.message.id)
    assert delete_inner() == 0
    commit(store, cancel_commit(one))
    delete_inner()
    commit(store, cancel_commit(two))
    assert store.traffic.calls.get("task").status is CallStatus.FAILED
    assert store.traffic.calls.delete(CallFilter(call_id=outer.message.id)) == 1


def commit_as_0_6_0(store: Store, monkeypatch: pytest.MonkeyPatch, outcome: Finished) -> None:
    """Record a step without checking whether another one is left."""
    with monkeypatch.context() as patch:
        patch.setattr(Canvases, "_end_finished_and_failed", lambda *_: None)
        commit(store, outcome)


def end_stalled(store: Store) -> list[str]:
    """Search as the scheduler does; return the queues of the messages that this causes."""
    before = {row["message_id"] for row in store.dump()["outbox"]}
    for canvas in store.traffic.unrun_calls.stalled_canvases():
        store.traffic.unrun_calls.end_stalled(canvas)
    return [row["queue"] for row in store.dump()["outbox"] if row["message_id"] not in before]


@pytest.mark.parametrize("keep", [False, True])
def test_the_scheduler_ends_a_part_whose_last_step_0_6_0_has_recorded(
    store: Store, monkeypatch: pytest.MonkeyPatch, keep: bool
) -> None:
    program = pipeline(parallel(parallel(step(), step()), keep=keep), step("b.mark"))
    bad, last = commit(store, launch_commit(program, 5, exit="shop.flow.complete"))
    commit(store, failure_commit(bad))
    assert end_stalled(store) == []
    commit_as_0_6_0(store, monkeypatch, success_commit(last))
    assert end_stalled(store) == ["shop.b.mark" if keep else "shop.flow.complete"]
    assert end_stalled(store) == []


def test_a_leader_ends_stalled_canvases_when_its_term_begins(
    store: Store, state_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad, last = commit(store, launch_commit(parallel(step(), step()), 5, "stalled", run_id="run"))
    commit(store, failure_commit(bad))
    commit_as_0_6_0(store, monkeypatch, success_commit(last))
    assert store.traffic.calls.get("stalled").status is CallStatus.WAITING
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        UnrunCalls(control, FlowCache(control)).run()
    assert store.traffic.calls.get("stalled").status is CallStatus.FAILED


def test_the_scheduler_ends_a_closed_composition_whose_steps_0_6_0_has_dropped(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    launch = returned_commit(parallel(step(), step()), run_id="task")
    launch.launch = structs.replace(
        launch.launch, canvas=structs.replace(launch.launch.canvas, run_id="task")
    )
    decided, outer = commit(store, launch)
    (inner,) = commit(store, returned_commit(ONE, outer))
    commit(store, rejection_commit(decided))
    commit_as_0_6_0(store, monkeypatch, cancel_commit(inner))
    assert store.traffic.calls.get("task").status is CallStatus.WAITING
    end_stalled(store)
    assert store.traffic.calls.get("task").failure.type == "rejected"


def test_empty_invalid_and_cancelled_canvases_end_beside_an_open_one(store: Store) -> None:
    program = parallel(step(), pipeline(step("b.mark")), parallel())
    steps = commit(store, launch_commit(program, 5))
    assert commit(store, launch_commit(parallel(), 5, "empty", run_id="empty")) == []
    assert value_of(store, "empty") == []
    commit(store, launch_commit(segment(step(), 2), 5, "no list", run_id="no list"))
    assert store.traffic.calls.get("no list").status is CallStatus.FAILED
    (cancelled,) = commit(store, launch_commit(ONE, 5, "cancelled", run_id="cancelled"))
    assert store.traffic.cancels.cancel_canvas(CallId("cancelled"))
    assert stored_keys(store, keys_of(cancelled.message))
    commit(store, cancel_commit(cancelled))
    assert store.traffic.calls.get("cancelled").status is CallStatus.CANCELLED
    for sent in steps:
        commit(store, success_commit(sent))
    assert value_of(store) == evaluate(program, 5)
