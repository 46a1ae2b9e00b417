"""Failures in a long list cost as much as in a short one, and its cancellation locks in order."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from flowctl.model.calls.canvas import Node, Parallel
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.db.database import Mode
from flowctl.state.store import Store, open_store
from tests.support.canvases import (
    cancel_commit,
    failure_commit,
    launch_commit,
    parallel,
    pipeline,
    step,
    success_commit,
)
from tests.support.cluster import until

CHAIN = pipeline(step(), step())
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
on_postgres = pytest.mark.parametrize("state_url", ["postgres"], indirect=True)


def start(store: Store, program: Node, id_: str = "root") -> list[Outgoing]:
    launch = launch_commit(program, 5, id_, is_composition=True, run_id=f"run of {id_}")
    return list(store.traffic.recorder.commit([launch]).next_steps[id_])


def work_of(store: Store, outcome: Finished) -> int:
    """Return the steps of SQLite's virtual machine for the commit of one outcome."""
    steps: list[None] = []
    connection = store._database.run(lambda: store._database.cursor().connection, Mode.READ)
    connection.set_progress_handler(lambda: steps.append(None), 1)
    store.traffic.recorder.commit([outcome])
    connection.set_progress_handler(None, 0)
    return len(steps)


@on_sqlite
@pytest.mark.parametrize("end", [failure_commit, cancel_commit])
@pytest.mark.slow
def test_a_lost_step_costs_the_same_in_a_longer_list(
    store: Store, end: Callable[[Outgoing], Finished]
) -> None:
    def work(length: int) -> int:
        steps = start(store, parallel(*[CHAIN] * length), f"list of {length}")
        store.traffic.recorder.commit([end(sent) for sent in steps[1 : length // 2]])
        return work_of(store, end(steps[0]))

    assert work(300) < 1.2 * work(40)


@pytest.mark.slow
@on_sqlite
def test_a_kept_item_with_branches_costs_the_same_in_a_longer_list(store: Store) -> None:
    def work(length: int) -> int:
        items = Parallel(branches=(parallel(step(), step()),) * length, keep=True, catch=True)
        steps = start(store, items, f"list of {length}")
        store.traffic.recorder.commit([failure_commit(sent) for sent in steps[2:length:2]])
        return work_of(store, failure_commit(steps[0])) + work_of(store, cancel_commit(steps[1]))

    assert work(300) < 1.2 * work(40)


@pytest.mark.parametrize("last", [0, -1])
@pytest.mark.parametrize("others", [failure_commit, success_commit])
def test_a_long_list_fails_with_the_last_step_that_was_left(
    store: Store, last: int, others: Callable[[Outgoing], Finished]
) -> None:
    steps = start(store, parallel(*[step()] * 40))
    left = steps.pop(last)
    store.traffic.recorder.commit([failure_commit(steps[20])])
    store.traffic.recorder.commit([others(sent) for sent in steps if sent != steps[20]])
    assert store.traffic.calls.get("root").status is CallStatus.WAITING
    store.traffic.recorder.commit([success_commit(left)])
    assert store.traffic.calls.get("root").status is CallStatus.FAILED


@on_postgres
@pytest.mark.parametrize("target", ["canvas", "run"])
def test_a_cancellation_leaves_the_revision_to_the_commit_that_it_waits_for(
    store: Store, state_url: str, target: str
) -> None:
    start(store, CHAIN)
    database = store._database
    other = open_store(state_url)
    cancel = {
        "canvas": partial(other.traffic.cancels.cancel_canvas, CallId("root")),
        "run": partial(other.traffic.cancels.cancel_run, "run of root"),
    }[target]

    def is_awaited() -> bool:
        return bool(database.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchall())

    def commit() -> tuple[object, list[object]]:
        database.execute("SELECT id FROM canvas FOR UPDATE")
        cancelling = pool.submit(cancel)
        until(is_awaited, "the cancellation waits")
        free = "SELECT name FROM counter WHERE name = 'revision' FOR UPDATE SKIP LOCKED"
        return cancelling, database.execute(free).fetchall()

    with ThreadPoolExecutor(1) as pool:
        cancelling, unlocked = database.run(commit, Mode.WRITE)
    other.close()
    assert cancelling.result()
    assert unlocked == [("revision",)]
