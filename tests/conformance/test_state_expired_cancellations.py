"""A key can be used again when its cancelled call is no longer on record, on both databases."""

from datetime import UTC, datetime

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.ids import CallId, RunId, alone, in_network
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store
from tests.support.stores import finished_commit

LATER = datetime.max.replace(tzinfo=UTC)


def test_a_cancellation_expires_with_the_record_of_its_call(store: Store) -> None:
    limited = [in_network(network, alone("c2")) for network in ("shop", "other")]
    for name in ("c1", "queued"):
        store.traffic.cancels.cancel(CallId(name))
    database = store._database
    rows = [(key, 0) for key in limited]
    database.run(lambda: insert_new(database, "dropped", ("id", "at"), rows), Mode.WRITE)
    store.traffic.cancels.cancel_run(RunId("c1"))
    store.traffic.recorder.commit(
        [finished_commit(name, status=CallStatus.CANCELLED) for name in ("c1", "c2")]
    )
    assert store.traffic.calls.expire(LATER, 10, with_cancellations=True) == 2
    assert sorted(store.traffic.cancels.cancelled_after(0)[1]) == [
        "c1",
        alone("queued"),
        limited[1],
    ]


def test_a_call_that_failed_before_its_cancellation_stays_cancelled(store: Store) -> None:
    """Its dead letter may outlive its record."""
    for name, status in (("c1", CallStatus.FAILED), ("c2", CallStatus.FINISHED)):
        store.traffic.cancels.cancel(CallId(name))
        store.traffic.recorder.commit([finished_commit(name, status=status)])
    assert store.traffic.calls.expire(LATER, 10, with_cancellations=True) == 2
    assert store.traffic.cancels.cancelled_after(0)[1] == [alone("c1")]


def test_a_call_that_is_deleted_by_hand_stays_cancelled(store: Store) -> None:
    for name in ("c1", "c2"):
        store.traffic.cancels.cancel(CallId(name))
        store.traffic.recorder.commit([finished_commit(name, status=CallStatus.CANCELLED)])
    assert store.traffic.calls.delete(CallFilter(text="c1")) == 1
    assert store.traffic.calls.expire(LATER, 10) == 1
    assert store.traffic.cancels.cancelled_after(0)[1] == [alone("c1"), alone("c2")]
