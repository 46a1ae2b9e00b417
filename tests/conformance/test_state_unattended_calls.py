"""A call is not recorded as running after its worker has ended, on both databases."""

from datetime import timedelta

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.runs import RunStatus
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus, WorkerStatus
from flowctl.state.store import Store, open_store
from tests.support.stores import apply, beat, call, shop


def begin(store: Store, *workers: str, age: float = 60.0) -> None:
    """Record a running call for each worker, with the name of the worker as its ID."""
    started = store.traffic.calls.database.clock.now() - timedelta(seconds=age)
    running = {"status": CallStatus.RUNNING, "started_at": started, "finished_at": None}
    store.traffic.recorder.begin([call(name, worker=name, **running) for name in workers])


def still_running(store: Store, *names: str) -> list[str]:
    return [
        name for name in names if store.traffic.calls.get(CallId(name)).status is CallStatus.RUNNING
    ]


def test_the_end_of_a_worker_resets_its_calls_so_that_they_run_again(store: Store) -> None:
    begin(store, "ended", "other")
    store.traffic.owners.lease("ended", [CallId("ended")], 60.0)
    store.fleet.forget_worker("ended")
    assert store.traffic.owners.lease("next", [CallId("ended")], 60.0)
    assert still_running(store, "ended", "other") == ["other"]
    known = store.traffic.recorder.known_calls([CallId("ended")]).get(CallId("ended"))
    assert known is None or not known.covers(1)


def test_the_run_of_a_call_that_lost_its_worker_is_queued(store: Store) -> None:
    begin(store, "ended")
    run_id = store.traffic.calls.get(CallId("ended")).run_id
    assert store.traffic.runs.state(run_id).status is RunStatus.RUNNING
    store.fleet.forget_worker("ended")
    assert store.traffic.runs.state(run_id).status is RunStatus.QUEUED
    search = store.traffic.run_search
    assert search.candidates({RunStatus.QUEUED}, CallFilter(), 10) == [run_id]
    assert search.candidates({RunStatus.RUNNING}, CallFilter(), 10) == []


def test_calls_without_a_worker_heartbeat_are_reset(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    step = Create(network="shop", processor="parse", agent="host", deployment="d1", concurrency=1)
    assert store.fleet.place([step], term=None) == []
    store.fleet.beat_worker(
        WorkerBeat(
            name="busy", deployment="d1", agent="host", network="shop", processor="parse", pid=9,
            executors=1, busy=1, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="",
            status=WorkerStatus.RUNNING,
        )
    )  # fmt: skip
    begin(store, "dead", "leased", "busy")
    begin(store, "new", age=1.0)
    store.traffic.owners.lease("leased", [CallId("leased")], 60.0)
    assert store.traffic.owners.reset_unattended() == 1
    assert still_running(store, "dead", "leased", "busy", "new") == ["leased", "busy", "new"]
    assert store.traffic.owners.reset_unattended() == 0
    assert store.events.interrupted(["dead", "leased", "busy", "new"]) == {"dead"}


def test_a_lost_start_stays_on_record_after_the_next_one(store: Store) -> None:
    names = ["ended", "silent", "same"]
    begin(store, *names)
    store.fleet.forget_worker("ended")
    running = {"status": CallStatus.RUNNING, "finished_at": None}
    store.traffic.recorder.begin([call(name, worker="same", **running) for name in names])
    assert store.events.interrupted(names) == {"ended", "silent"}
    assert not store.events.lost_starts(names)


def test_sqlite_finds_running_calls_without_reading_all_calls(tmp_path) -> None:
    store = open_store(f"sqlite:///{tmp_path}/state.db")
    store.migrate()
    database, statements = store.traffic.calls.database, []
    connection = database._session().connection
    connection.set_trace_callback(statements.append)
    store.traffic.owners.reset_unattended()
    store.fleet.forget_worker("ended")
    connection.set_trace_callback(None)
    plans = [
        step[-1]
        for statement in statements
        if "'running'" in statement
        for step in connection.execute(f"EXPLAIN QUERY PLAN {statement}")
    ]
    store.close()
    assert sum("INDEX call_status" in step for step in plans) == 2, plans
