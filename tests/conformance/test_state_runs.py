"""The open work of runs, and the numbers of their calls, in both databases."""

from contextlib import closing
from datetime import timedelta
from itertools import cycle
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.model.calls.call_events import AS_NEW_CALL, BY_USER
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.failed_tickets import Aftermath
from flowctl.model.calls.messages import OMITTED, Failure, Outgoing
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.cluster.reports import Fire
from flowctl.model.states import CallStatus
from flowctl.state.db.drivers import Mode
from flowctl.state.db.postgres_commit import MANY_CALLS
from flowctl.state.requests.message_spool import MessageSpool
from flowctl.state.store import Store, open_store
from tests.support import approvals, stores
from tests.support.database_work import work_of
from tests.support.stores import NOON, finished_commit
from tests.support.transactions import recorded_transactions

SAVE = "shop.store.save"
BROKEN = Failure(type="ValueError", message="broken")


def output(id_: str, parent: str = "run", **fields: Any) -> Outgoing:
    return stores.outgoing(id_, parent=parent, **fields)


def commit(store: Store, *outcomes: Finished) -> None:
    store.traffic.recorder.commit(outcomes)


def ended(id_: str, *outputs: Outgoing, **fields: Any) -> Finished:
    return finished_commit(id_, *outputs, **{"parent": "run", "socket": "store.save"} | fields)


def failed(id_: str, *outputs: Outgoing, failure: Failure = BROKEN) -> Finished:
    return ended(id_, *outputs, status=CallStatus.FAILED, failure=failure)


def state(store: Store) -> RunState:
    found = store.traffic.runs.state("run")
    assert found is not None
    return found


def numbers(store: Store) -> tuple[RunStatus, int, int, int]:
    run = state(store)
    return run.status, run.finished, run.failed, run.open


def rows(store: Store) -> tuple[int, int]:
    """Return the numbers of rows in `queued_call` and in `finished_count`."""
    tables = store.dump()
    return len(tables["queued_call"]), len(tables["finished_count"])


def test_a_run_of_one_call_has_no_rows(store: Store) -> None:
    assert store.traffic.runs.state("run") is None
    commit(store, finished_commit("run"))
    assert (numbers(store), rows(store)) == ((RunStatus.DONE, 1, 0, 0), (0, 0))


@pytest.mark.parametrize("size", [2, MANY_CALLS])
def test_calls_are_open_from_their_send_to_their_end(store: Store, size: int) -> None:
    ids = [f"call{number}" for number in range(size)]
    first = finished_commit("run", *map(output, ids))
    middle = [ended(id_, output(f"{id_}+", id_)) for id_ in ids]
    last = [ended(f"{id_}+", parent=id_) for id_ in ids]
    for _ in range(2):  # as after a lost answer
        commit(store, first)
        assert numbers(store) == (RunStatus.QUEUED, 1, 0, size)
    assert state(store).reason == f"{size} calls not started"
    for _ in range(2):
        commit(store, *middle)
        assert numbers(store) == (RunStatus.QUEUED, 1 + size, 0, size)
    assert set(store.traffic.runs.unrecorded("run")) == {
        (f"{id_}+", SAVE, id_, False) for id_ in ids
    }
    commit(store, *last)
    assert (numbers(store), rows(store)) == ((RunStatus.DONE, 1 + 2 * size, 0, 0), (0, 1))


@pytest.mark.parametrize("size", [1, MANY_CALLS])
def test_postgres_opens_closes_and_counts_in_one_statement(store: Store, size: int) -> None:
    transactions = recorded_transactions(store)
    commit(store, finished_commit("run", *(output(f"a{n}") for n in range(size))))
    commit(store, *(ended(f"a{n}", output(f"b{n}", f"a{n}")) for n in range(size)))
    commit(store, *(ended(f"b{n}") for n in range(size)))
    assert len(transactions) == (0 if store._database.driver.has_procedures else 3)
    assert numbers(store) == (RunStatus.DONE, 1 + 2 * size, 0, 0)


def test_each_process_counts_in_a_separate_row(store: Store) -> None:
    for number, process in enumerate(("w:1", "w:2", "w:1")):
        store.traffic.outbox.set_publisher(process)
        commit(store, ended(f"call{number}"))
    assert (state(store).finished, rows(store)) == (3, (0, 2))


def test_a_call_with_a_record_counts_once(store: Store) -> None:
    commit(store, finished_commit("run", output("a"), output("b")))
    running = ended("a", status=CallStatus.RUNNING, finished_at=None).call
    store.traffic.recorder.begin([running])
    assert numbers(store) == (RunStatus.RUNNING, 1, 0, 2)
    assert state(store).reason == "1 call running, 1 call not started"


def test_untracked_calls_keep_their_run_open(store: Store) -> None:
    commit(store, finished_commit("run", output("a")))
    delayed = ended("a", output("a", delay=60), status=CallStatus.QUEUED)
    commit(store, replace(delayed, record=False))
    assert numbers(store) == (RunStatus.DELAYED, 1, 0, 1)
    commit(store, replace(ended("a", output("b", "a")), record=False))
    assert numbers(store) == (RunStatus.QUEUED, 1, 0, 1)
    commit(store, replace(ended("b"), record=False))
    assert (numbers(store), rows(store)) == ((RunStatus.DONE, 1, 0, 0), (0, 0))


def test_an_untracked_call_with_a_record_counts_as_finished(store: Store) -> None:
    commit(store, finished_commit("run", output("long"), output("short")))
    store.traffic.recorder.begin([ended("long", status=CallStatus.RUNNING).call])
    for _ in range(2):  # as after a lost answer
        commit(store, replace(ended("long"), record=False), replace(ended("short"), record=False))
        assert numbers(store) == (RunStatus.DONE, 2, 0, 0)


def test_a_dead_letter_is_no_open_call(store: Store) -> None:
    commit(store, finished_commit("run", output("a")))
    commit(store, failed("a", output("a", queue=f"{SAVE}.dead")))
    assert numbers(store) == (RunStatus.FAILED, 1, 1, 0)
    store.traffic.retries.reopen(["a"])
    assert numbers(store) == (RunStatus.QUEUED, 1, 0, 1)
    commit(store, ended("a"))
    assert numbers(store) == (RunStatus.DONE, 2, 0, 0)


def test_a_failure_with_a_retry_does_not_count(store: Store) -> None:
    commit(store, failed("a"), failed("b"), failed("c"))
    commit(store, ended("again", replays="a"), ended("replay", replays="b", run_id="replay"))
    assert state(store).failed == 2
    note = AS_NEW_CALL + "untracked"
    event = Event(id=0, at=NOON, kind="call", object="c", action="sent again", note=note)
    store.events.add([event])
    assert state(store).failed == 1


def test_a_failure_with_a_step_counts_only_without_that_step(store: Store) -> None:
    commit(store, failed("step"), failed("run", failure=replace(BROKEN, step="step")))
    assert state(store).failed == 1
    store.traffic.calls.delete(CallFilter(call_id="step"))
    assert numbers(store) == (RunStatus.FAILED, 0, 1, 0)


@pytest.mark.parametrize(
    ("failure", "status"),
    [
        (SKIPPED, RunStatus.DONE),
        (BY_USER, RunStatus.CANCELLED),
        (Failure(type=OMITTED, message="no value"), RunStatus.PARTIAL),
    ],
)
def test_the_status_after_a_cancelled_call(
    store: Store, failure: Failure, status: RunStatus
) -> None:
    commit(store, finished_commit("run"), ended("a", status=CallStatus.CANCELLED, failure=failure))
    assert state(store).status is status


def test_an_awaited_failure_keeps_its_run_open_but_holds_no_schedule(store: Store) -> None:
    outcome = failed("a")
    outcome.events = Aftermath([], [], True).events(outcome.call)
    commit(store, outcome)
    run = state(store)
    assert (run.has_ended, run.status, run.holds_schedule) == (False, RunStatus.JOIN, False)
    assert run.reason == "a gather or join waits for call a"
    store.traffic.cancels.cancel_run("run")
    assert state(store).has_ended


def test_an_approval_holds_the_schedule_until_its_call_has_ended(store: Store) -> None:
    store.traffic.approvals.arrive([approvals.request("run")])
    assert state(store).reason == "1 call waiting for a decision at review.order"
    assert (state(store).is_at_rest, state(store).holds_schedule) == (True, True)
    store.traffic.approvals.expire(["run"])
    store.traffic.approvals.release(["run"])
    assert (state(store).status, state(store).holds_schedule) == (RunStatus.QUEUED, True)
    commit(store, finished_commit("run"))
    assert (state(store).status, state(store).holds_schedule) == (RunStatus.DONE, False)


def test_a_composition_between_two_steps_is_not_at_rest(store: Store) -> None:
    waits_for_steps = finished_commit("run", result=None, status=CallStatus.WAITING)
    waits_for_steps.call = replace(waits_for_steps.call, outputs=1, finished_at=None)
    commit(store, waits_for_steps)
    run = state(store)
    assert (run.compositions, run.waits, run.is_at_rest) == (1, (), False)


def test_only_delayed_sends_of_tasks_are_exempt_from_overlap(store: Store) -> None:
    unreceived = {"status": CallStatus.QUEUED, "received_at": None, "started_at": None}
    sender = finished_commit("run", output("sent", delay=60))
    sender.sent = (ended("sent", **unreceived).call,)
    commit(store, sender)
    run = state(store)
    assert (run.status, run.open, run.holds_schedule) == (RunStatus.DELAYED, 1, False)
    assert rows(store) == (0, 0)
    commit(store, ended("a", output("over a plug", "a", delay=60, plug="p")))
    assert state(store).holds_schedule


def test_the_queued_calls_of_a_cancelled_run_are_not_open(store: Store) -> None:
    commit(store, finished_commit("run", output("a")))
    store.traffic.cancels.cancel_run("run")
    commit(store, ended("was running", output("b", "was running")))
    run = state(store)
    assert (run.status, run.open, run.cancelled) == (RunStatus.CANCELLED, 0, 2)
    later = store._database.clock.now() + timedelta(seconds=1)
    store.traffic.runs.forget_cancelled(later)
    store.traffic.cancels.forget_dropped(later)
    assert (state(store).has_ended, rows(store)[0]) == (True, 0)


def fire(store: Store, *run_ids: str, socket: str = SAVE) -> None:
    fires = [
        (
            Fire(socket=socket, due_at=NOON + timedelta(minutes=minute), call_id=run_id),
            stores.outgoing(run_id, run_id=run_id, scheduled=True),
        )
        for minute, run_id in enumerate(run_ids)
    ]
    store.scheduling.fire(fires, term=None)


@pytest.mark.parametrize("few", [1000, 2])
def test_open_runs_of_a_schedule_are_found_among_few_or_many_open_calls(
    store: Store, monkeypatch: pytest.MonkeyPatch, few: int
) -> None:
    monkeypatch.setattr("flowctl.state.calls.runs.FEW_OPEN_CALLS", few)
    fire(store, "another", socket="shop.parse.rows")
    fire(store, "ended", "retried", "sent", "sent-later")
    for run_id, status in (("ended", CallStatus.FINISHED), ("retried", CallStatus.RETRYING)):
        commit(
            store, replace(finished_commit(run_id, run_id=run_id, status=status), is_scheduled=True)
        )
    assert sorted(store.traffic.runs.open_scheduled(SAVE)) == ["retried", "sent", "sent-later"]


def test_the_search_for_open_runs_of_a_schedule_does_not_read_ended_ones(store: Store) -> None:
    run_ids = [f"run-{minute}" for minute in range(1000)]
    fire(store, *run_ids)
    outcomes = (
        finished_commit(run_id, run_id=run_id, status=status)
        for run_id, status in zip(run_ids, cycle([CallStatus.FINISHED, CallStatus.FAILED]))
    )
    commit(store, *(replace(outcome, is_scheduled=True) for outcome in outcomes))
    assert store.traffic.runs.open_scheduled(SAVE) == []
    assert work_of(store, lambda: store.traffic.runs.open_scheduled(SAVE)) < 200


def test_the_search_for_open_runs_of_a_schedule_does_not_read_all_open_calls(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.state.calls.runs.FEW_OPEN_CALLS", 10)
    database = store._database
    if database.driver.shared:  # the indexes still have the deleted rows of earlier tests
        database.run(lambda: database.execute("VACUUM call, fire, queued_call"), Mode.READ)
    fire(store, *(f"other-{number}" for number in range(2000)), socket="shop.parse.rows")
    fire(store, "run")
    assert store.traffic.runs.open_scheduled(SAVE) == ["run"]
    assert work_of(store, lambda: store.traffic.runs.open_scheduled(SAVE)) < 500


@pytest.mark.parametrize("record", [True, False])
def test_the_message_of_a_schedule_is_open(store: Store, record: bool) -> None:
    fire = Fire(socket=SAVE, due_at=NOON, call_id="run", sent_at=NOON)
    store.scheduling.fire([(fire, stores.outgoing("run", scheduled=True))], term=None)
    assert state(store).holds_schedule
    assert store.traffic.runs.open_scheduled(SAVE) == ["run"]
    commit(store, replace(finished_commit("run"), is_scheduled=True, record=record))
    assert (store.traffic.runs.open_scheduled(SAVE, 10), rows(store)) == ([], (0, 0))


def test_many_runs_are_read_at_once(store: Store) -> None:
    commit(store, finished_commit("x", output("a", "x", run_id="x"), run_id="x"))
    commit(store, ended("b", run_id="y"), ended("c", run_id="z", status=CallStatus.JOINED))
    states = store.traffic.runs.states(["x", "y", "z", "unknown"])
    found = {id_: (run.finished, run.open) for id_, run in states.items()}
    assert found == {"x": (1, 1), "y": (1, 0), "z": (0, 0)}


def test_a_limited_store_reads_only_its_networks(store: Store) -> None:
    commit(store, finished_commit("run", output("a"), output("b", queue="bank.book.entry")))
    assert store.limit_to(["mall"]).traffic.runs.state("run") is None
    assert state(store.limit_to(["shop"])).queues(RunStatus.QUEUED) == [SAVE]


def test_retention_keeps_the_first_call_and_the_count_until_the_end(store: Store) -> None:
    def expire() -> int:
        return store.traffic.calls.expire(NOON + timedelta(days=1), 100)

    commit(store, finished_commit("run", output("a")))
    commit(store, ended("a", output("b", "a")))
    assert (expire(), numbers(store)) == (1, (RunStatus.QUEUED, 2, 0, 1))
    commit(store, ended("b"))
    assert (expire(), rows(store), store.traffic.runs.state("run")) == (2, (0, 0), None)


def test_a_row_is_deleted_with_the_record_of_its_call(store: Store) -> None:
    commit(store, finished_commit("run", output("a")))
    store.traffic.recorder.begin([ended("a", status=CallStatus.RUNNING).call])
    store.traffic.calls.delete(CallFilter(status=(CallStatus.RUNNING,)))
    assert (state(store).has_ended, rows(store)) == (True, (0, 0))


@pytest.mark.slow
def test_recovery_closes_the_calls_whose_messages_are_missing(store: Store, tmp_path: Path) -> None:
    commit(store, finished_commit("run", output("kept"), missing := output("missing")))
    store.traffic.outbox.mark_sent([missing])
    written: list[bytes] = []
    store.sent_messages.keep_sent("test")
    with closing(MessageSpool(NOON)) as messages:
        store.dumps.back_up(written.append, messages, "0.0.0")
    store.sent_messages.forget_sent("test")
    with closing(open_store(f"sqlite:///{tmp_path}/restored.db")) as restored:
        restored.dumps.restore(iter(b"".join(written).decode().splitlines()), "backup")
        assert [(calls.call, calls.count) for calls in state(restored).waits] == [("kept", 1)]


@pytest.mark.parametrize("networks", [(), ("shop",)], ids=["all", "limited"])
@pytest.mark.slow
def test_a_read_does_not_grow_with_the_finished_calls(
    store: Store, networks: tuple[str, ...]
) -> None:
    reader = store.limit_to(networks) if networks else store
    commit(store, finished_commit("run", output("queued")), failed("broken"))
    store.traffic.recorder.begin([ended("long", status=CallStatus.RUNNING).call])
    work = []
    for begin, end in ((0, 500), (500, 3000)):
        commit(store, *(ended(f"call{number}") for number in range(begin, end)))
        assert numbers(reader) == (RunStatus.RUNNING, 1 + end, 1, 2)
        work.append(work_of(store, lambda: state(reader)))
    assert 0 < work[1] <= work[0] + 10


@pytest.mark.slow
def test_a_read_does_not_grow_with_the_joined_calls(store: Store) -> None:
    work = []
    for begin, end in ((0, 1000), (1000, 3000)):
        commit(store, *(ended(f"call{n}", status=CallStatus.JOINED) for n in range(begin, end)))
        work.append(work_of(store, lambda: store.traffic.runs.states(["run", "other"])))
    assert 0 < work[1] <= work[0] + 10
