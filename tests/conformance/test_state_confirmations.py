"""Which workers may still start a call that was cancelled, on both databases."""

import pytest
from msgspec import structs

from flowctl.model.calls.cancellation_keys import ANYWHERE, Cancellable, Recipient
from flowctl.model.calls.messages import PURGED, Failure
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import Confirmation, WorkerBeat
from flowctl.model.ids import CallId
from flowctl.model.states import AgentStatus, WorkerStatus
from flowctl.planning.unrun_calls import Destination, UnrunCall
from flowctl.state.store import Store
from tests.support.stores import apply, beat, message, shop

WORKER = "host.shop.parse.worker.1"


def confirm(store: Store, position: int, *, pid: int = 9, seconds: float = 60.0) -> None:
    """Confirm as the worker of deployment d1."""
    made = Confirmation(worker=WORKER, pid=pid, network="shop", deployment="d1", position=position)
    store.worker_reports.confirm(made, seconds)


def report(store: Store, pid: int, status: WorkerStatus = WorkerStatus.RUNNING) -> None:
    """Report the worker of deployment d1 as its agent does."""
    store.fleet.beat_worker(
        WorkerBeat(
            name=WORKER, deployment="d1", agent="host", network="shop", processor="parse", pid=pid,
            executors=1, busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="", status=status,
        )
    )  # fmt: skip


def is_confirmed(store: Store, call_id: str, recipient: Recipient = ANYWHERE) -> bool:
    call = Cancellable(call_id, recipient)
    return bool(store.traffic.cancels.find_cancelled([call], confirmed=True))


@pytest.fixture
def cancelled(store: Store) -> int:
    """The position of a cancellation, in a network with one deployment."""
    apply(store, shop())
    beat(store, "host")
    step = Create(network="shop", processor="parse", agent="host", deployment="d1", concurrency=1)
    assert store.fleet.place([step], term=None) == []
    assert store.traffic.cancels.last_cancellation() == 0
    store.traffic.cancels.cancel(CallId("c1"))
    return store.traffic.cancels.last_cancellation()


def test_a_worker_is_awaited_from_its_first_confirmation_on(store: Store, cancelled: int) -> None:
    assert store.worker_reports.unconfirmed_workers(cancelled) == []
    confirm(store, 0)  # its agent has not reported it yet
    assert store.worker_reports.unconfirmed_workers(cancelled) == [WORKER]
    confirm(store, cancelled)
    assert store.worker_reports.unconfirmed_workers(cancelled) == []
    store.traffic.cancels.cancel(CallId("c2"))
    assert store.worker_reports.unconfirmed_workers(store.traffic.cancels.last_cancellation()) == [
        WORKER
    ]


def test_a_worker_is_awaited_until_it_learns_that_its_network_was_renamed(
    store: Store, cancelled: int
) -> None:
    confirm(store, 0)
    store.renaming.network("shop", "market", [])
    assert store.worker_reports.unconfirmed_workers(cancelled) == [WORKER]


def test_a_worker_that_has_ended_is_not_awaited(store: Store, cancelled: int) -> None:
    report(store, pid=9)
    confirm(store, 0)
    report(store, pid=0, status=WorkerStatus.FAILED)
    assert store.worker_reports.unconfirmed_workers(cancelled) == []
    confirm(store, 0, pid=10)
    report(store, pid=10)
    assert store.worker_reports.unconfirmed_workers(cancelled) == [WORKER]
    store.fleet.forget_worker(WORKER)
    assert store.worker_reports.unconfirmed_workers(cancelled) == []
    confirm(store, 0, pid=11)
    store.fleet.forget_worker(WORKER)  # its record was deleted before, as with its network
    assert store.worker_reports.unconfirmed_workers(cancelled) == []
    confirm(store, 0, seconds=-1.0)  # neither the worker nor its agent has responded since
    assert store.worker_reports.unconfirmed_workers(cancelled) == []


def test_a_worker_need_not_confirm_the_cancellations_of_other_networks(
    store: Store, cancelled: int
) -> None:
    cancels = store.traffic.cancels
    confirm(store, cancelled)
    cancels.revoke(CallId("c2"), True, "other")
    foreign = cancels.last_cancellation()
    assert store.worker_reports.unconfirmed_workers(foreign) == []
    cancels.revoke(CallId("c3"), True, "shop")
    assert store.worker_reports.unconfirmed_workers(foreign) == []
    assert store.worker_reports.unconfirmed_workers(cancels.last_cancellation()) == [WORKER]


@pytest.mark.usefixtures("cancelled")
def test_a_purge_ends_a_leased_call_only_after_its_worker_has_ended(store: Store) -> None:
    report(store, pid=9)
    confirm(store, 0)
    store.traffic.owners.lease(WORKER, ["c1"], 60)
    purged = UnrunCall(
        message=message("c1", keyed=True),
        destination=Destination(queue="shop.a.work", network="shop", socket="a.work"),
        failure=Failure(type=PURGED, message="a user removed it"),
    )
    store.traffic.unrun_calls.end_unrun([purged])
    assert not store.traffic.calls.find(["c1"])
    report(store, pid=0, status=WorkerStatus.FAILED)
    store.traffic.unrun_calls.end_unrun([purged])
    assert [call.is_unrun for call in store.traffic.calls.find(["c1"])] == [True]


def test_a_silent_worker_is_awaited_until_its_agent_is_lost(store: Store, cancelled: int) -> None:
    report(store, pid=9, status=WorkerStatus.STARTING)  # it reads the cancellations first
    assert store.worker_reports.unconfirmed_workers(cancelled) == []
    report(store, pid=9)
    assert store.worker_reports.unconfirmed_workers(cancelled) == []
    confirm(store, cancelled, seconds=-1.0)  # it has stopped to respond
    assert is_confirmed(store, "c1")
    store.traffic.cancels.cancel(CallId("c2"))
    cancelled = store.traffic.cancels.last_cancellation()
    assert not is_confirmed(store, "c2")
    assert store.worker_reports.unconfirmed_workers(cancelled) == [WORKER]
    store.fleet.mark_agents(["host"], AgentStatus.LOST, term=None)
    assert store.worker_reports.unconfirmed_workers(cancelled) == []


def test_confirmations_of_lost_hosts_are_deleted_after_a_day(store: Store, cancelled: int) -> None:
    def confirmations() -> list[tuple[str, int]]:
        rows = store.dump()["worker_report"]
        return sorted((row["deployment"], row["last_cancellation"]) for row in rows)

    for number, hours in enumerate((23, 25)):
        made = Confirmation(
            worker="lost", pid=9, network="shop", deployment=f"lost{number}", position=1
        )
        store.worker_reports.confirm(made, -3600.0 * hours)
    assert [name for name, _ in confirmations()] == ["lost0", "lost1"]
    confirm(store, cancelled)
    assert confirmations() == [("d1", cancelled), ("lost0", 1)]


@pytest.mark.parametrize(
    ("recipient", "is_awaited"),
    [
        (ANYWHERE, True),
        (Recipient("shop"), True),
        (Recipient("shop", "parse.rows"), True),
        (Recipient("shop", "store.save"), False),
        (Recipient("shop", "store.removed"), True),  # its messages may have been moved
        (Recipient("other"), False),
        (Recipient("former"), True),
    ],
)
@pytest.mark.usefixtures("cancelled")
@pytest.mark.slow
def test_a_cancellation_needs_only_the_workers_that_can_receive_its_call(
    store: Store, recipient: Recipient, is_awaited: bool
) -> None:
    apply(store, structs.replace(shop(), name="other"))
    report(store, pid=9)
    confirm(store, 0)
    assert is_confirmed(store, "c1", recipient) is not is_awaited
    assert store.worker_reports.unconcerned_workers([recipient]) == (
        set() if is_awaited else {WORKER}
    )


@pytest.mark.usefixtures("cancelled")
def test_any_worker_of_the_network_may_hold_the_call_of_a_renamed_socket(store: Store) -> None:
    report(store, pid=9)
    confirm(store, 0)
    store.renaming.processor("shop", "store", "depot")
    assert not is_confirmed(store, "c1", Recipient("shop", "depot.save"))
