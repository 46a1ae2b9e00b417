"""The work of retention for each call is small and constant, in both databases."""

from datetime import timedelta
from itertools import repeat

import pytest

from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import REMOVED, Failure
from flowctl.model.states import CallStatus
from flowctl.state.calls import call_deletion
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store
from tests.support import stores
from tests.support.database_work import work_of
from tests.support.stores import NOON, finished_commit

LATER = NOON + timedelta(days=1)
DEAD = QueueName("shop.parse.rows.dead")
FAILED = {"status": CallStatus.FAILED, "failure": Failure(type="ValueError", message="broken")}


@pytest.fixture
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_deletion, "CHUNK", 10)
    monkeypatch.setattr(call_deletion, "LATE_CHUNK", 50)


def single(number: int, **fields: object) -> Finished:
    """Return a run of one call, which ended so many milliseconds after noon."""
    at = NOON + timedelta(milliseconds=number)
    times = {"received_at": at, "finished_at": at}
    return finished_commit(f"c{number}", **{"run_id": f"c{number}", **times, **fields})


def dead(number: int, **fields: object) -> Finished:
    """Return such a call that has failed, with its dead letter."""
    failed = single(number, result=None, **FAILED, **fields)
    failed.outgoing = (stores.outgoing(failed.call.id, DEAD, run_id=failed.call.run_id),)
    return failed


def remaining(store: Store) -> set[str]:
    return set(stores.ids(store.traffic.calls.page(CallFilter(limit=10_000))[0]))


@pytest.mark.slow
@pytest.mark.usefixtures("small_chunks")
def test_the_work_for_a_call_does_not_grow_with_the_calls_that_are_kept(store: Store) -> None:
    work = []
    for count in (200, 1600):
        stores.empty(store)
        failures = [*map(dead, range(count))]
        store.traffic.recorder.commit([*failures, *map(single, range(count, 2 * count))])
        work.append(work_of(store, lambda: store.traffic.calls.expire(LATER)))
        assert remaining(store) == {failure.call.id for failure in failures}
    assert 0 < work[1] <= 10 * work[0]


@pytest.mark.usefixtures("small_chunks")
def test_a_dead_letter_keeps_the_first_call_of_its_run_in_an_earlier_period(store: Store) -> None:
    failure = dead(200, run_id="c0", parent="c0")
    store.traffic.recorder.commit([*map(single, range(200)), failure])
    assert store.traffic.calls.expire(LATER) == 199
    assert remaining(store) == {"c0", "c200"}


def test_a_dead_letter_does_not_keep_the_other_failures_of_its_socket(store: Store) -> None:
    store.traffic.recorder.commit([dead(0), dead(1), single(2, result=None, **FAILED)])
    store.traffic.parked.delete_letters(["c1"])
    assert store.retention.older("calls", LATER) == 2
    assert store.traffic.calls.expire(LATER) == 2
    assert remaining(store) == {"c0"}


def test_the_record_of_a_removed_task_stays_while_its_message_is_parked(store: Store) -> None:
    left = {"status": CallStatus.CANCELLED, "failure": Failure(type=REMOVED, message="gone")}
    store.traffic.recorder.commit([single(number, result=None, **left) for number in (0, 1)])
    store.traffic.parked.add([stores.outgoing("c0", QueueName("shop.parse.rows"))])
    assert store.traffic.calls.expire(LATER) == 1
    assert remaining(store) == {"c0"}


def test_the_age_of_a_call_counts_from_its_end(store: Store) -> None:
    end = NOON + timedelta(days=8)
    store.traffic.recorder.commit([single(0, finished_at=end), single(1)])
    calls = store.traffic.calls
    assert store.retention.older("calls", end) == 1
    assert calls.expire(end) == 1
    assert remaining(store) == {"c0"}
    assert calls.result("c0").body == b"1"
    assert calls.expire(end + timedelta(seconds=1)) == 1


@pytest.mark.usefixtures("small_chunks")
def test_more_calls_of_one_moment_than_a_transaction_deletes(store: Store) -> None:
    store.traffic.recorder.commit(
        [*(single(number, received_at=NOON) for number in range(120)), single(120), single(121)]
    )
    assert store.traffic.calls.expire(NOON + timedelta(milliseconds=121)) == 121
    assert remaining(store) == {"c121"}


@pytest.mark.usefixtures("small_chunks")
def test_each_turn_is_one_transaction_which_is_larger_for_late_calls(store: Store) -> None:
    store.traffic.recorder.commit([*map(single, range(200))])
    calls = store.traffic.calls
    assert calls.expire(LATER, turns=iter(())) == 0
    assert calls.expire(NOON + timedelta(minutes=1), turns=repeat(0.0, 3)) == 3 * 9
    assert calls.expire(LATER, turns=repeat(0.0, 2)) == 2 * 49
    assert remaining(store) == {f"c{number}" for number in range(125, 200)}


def test_the_number_of_statements_does_not_depend_on_the_calls(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    database = store._database
    execute = database.execute
    parameters: list[int] = []

    def counted(sql: str, params: list[object] | None = None) -> object:
        if "clock_timestamp" not in sql:
            parameters.append(len(params or ()))
        return execute(sql, params)

    monkeypatch.setattr(database, "execute", counted)
    by_count = []
    for count in (10, 600):
        store.traffic.recorder.commit([*map(single, range(count))])
        parameters.clear()
        assert store.traffic.calls.expire(LATER) == count
        by_count.append(parameters.copy())
    assert by_count[0] == by_count[1]


@pytest.mark.parametrize("state_url", ["postgres"], indirect=True)
@pytest.mark.parametrize("mode", [mode for mode in Mode if mode is not Mode.READ])
def test_postgres_compiles_no_query_of_a_transaction(store: Store, mode: Mode) -> None:
    """The setting ends with the transaction, so it reaches no other client of a pooler."""
    database = store._database

    def setting() -> str:
        return str(database.execute("SHOW jit").fetchone()[0])

    assert database.run(setting, mode) == "off"
    assert database.run(setting, Mode.READ) == "on"
