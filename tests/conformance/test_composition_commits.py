"""The commits of compositions where they race, lack their task, or meet the schema of 0.6.0."""

from __future__ import annotations

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from threading import Barrier
from typing import Any

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.canvas import FAILURE, read_pointer
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import RESULT_PLUG, Outgoing
from flowctl.model.ids import CallId, steps_of
from flowctl.model.states import CallStatus
from flowctl.state.db.drivers import Mode
from flowctl.state.schema import Schema
from flowctl.state.store import Store, open_store
from tests import stores
from tests.canvases import (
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
from tests.previous_release import PREVIOUS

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
    assert store.traffic.cancels.are_dropped(sorted(keys)) == keys
    for sent in steps:
        assert commit(store, cancel_commit(sent)) == []


def test_a_step_that_returns_a_composition_after_the_cancellation_starts_nothing(
    store: Store,
) -> None:
    (outer,) = commit(store, returned_commit(ONE))
    (running,) = commit(store, returned_commit(ONE, outer))
    assert store.traffic.cancels.cancel_canvas(CallId("task"))
    assert commit(store, returned_commit(ONE, running)) == []
    assert {call.status for call in store.traffic.calls.run("run")} == {CallStatus.CANCELLED}
    assert store.dump()["canvas"] == []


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


@pytest.mark.parametrize("system", ["sqlite", "postgres"])
def test_a_canvas_is_sent_before_the_migration_and_ends_after_it(
    system: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    url = f"sqlite:///{tmp_path / 'state.db'}"
    url = url if system == "sqlite" else request.getfixturevalue("postgres_empty_url")
    program = parallel(step(), pipeline(step("b.mark")), parallel())
    with closing(open_store(url)) as store:
        database = store.scheduling.database
        database.driver.create()
        database.run(lambda: Schema(database).migrate_to(PREVIOUS.schema), Mode.WRITE)
        store.check_for_sender()
        steps = commit(store, launch_commit(program, 5))
        assert commit(store, launch_commit(parallel(), 5, "empty", run_id="empty")) == []
        assert value_of(store, "empty") == []
        commit(store, launch_commit(segment(step(), 2), 5, "no list", run_id="no list"))
        assert store.traffic.calls.get("no list").status is CallStatus.FAILED
        commit(store, launch_commit(ONE, 5, "cancelled", run_id="cancelled"))
        assert store.traffic.cancels.cancel_canvas(CallId("cancelled"))
        assert store.traffic.calls.get("cancelled").status is CallStatus.CANCELLED
        # The workers of 0.6.0 drop steps by the plain ID of their canvas.
        assert store.traffic.cancels.are_dropped(["cancelled"])
        store.migrate()
        for sent in steps:
            commit(store, success_commit(sent))
        assert value_of(store) == evaluate(program, 5)
