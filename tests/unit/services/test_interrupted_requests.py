"""Requests of accounts for queues end truthfully when the scheduler that carries them out does not."""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.errors import BrokerUnavailable, Conflict, Refused, StateUnavailable
from flowctl.model.addresses import trash_queue
from flowctl.model.cluster.requests import RequestKind
from flowctl.services import requested_queues
from flowctl.services.control import Control
from flowctl.services.requested_queues import RequestedQueues
from schedulerd.queues.queue_requests import QueueRequests
from tests.support import stores
from tests.support.cluster import TIMEOUT, until

SOURCE, TARGET = "shop.a.b", "shop.c.d"
BIN = trash_queue(SOURCE, "0123abcd")
Act = Callable[[RequestedQueues], Any]


@pytest.fixture
def control(control: Control) -> Control:
    """Two messages wait in the first queue."""
    control.broker.declare([QueueSpec(name=name) for name in (SOURCE, TARGET, BIN)])
    control.broker.publish([stores.outgoing(id_, SOURCE) for id_ in "12"])
    return control


def start_request(control: Control, act: Act) -> Future[Any]:
    """Return the result of a request, which waits for a scheduler."""
    threads = ThreadPoolExecutor(1)
    account = RequestedQueues(control.broker, control.store, control.clock)
    result = threads.submit(act, account)
    threads.shutdown(wait=False)
    return result


def interrupt_request(control: Control, act: Act) -> Future[Any]:
    """Return the result of a request whose scheduler has accepted it and died."""
    result = start_request(control, act)
    accept = control.store.requests.accept
    until(lambda: accept(control.clock.now()), "the request")
    return result


def count_waiting(control: Control) -> dict[str, int]:
    """Return the number of messages in each queue."""
    return {
        name: depth.ready for name, depth in control.broker.depth([SOURCE, TARGET, BIN]).items()
    }


@pytest.mark.parametrize(
    ("act", "expected", "remedy"),
    [
        (lambda queues: queues.purge(SOURCE), "of shop.a.b may have been deleted", "queue peek"),
        (lambda queues: queues.remove(SOURCE, "1"), "may have been deleted", "queue peek"),
        (lambda queues: queues.move(SOURCE, TARGET), "been moved to shop.c.d", "queue peek"),
        (lambda queues: queues.move(SOURCE, BIN), "may have been moved", "flowctl undo"),
    ],
    ids=["purge", "remove", "move", "trash"],
)
@pytest.mark.slow
def test_the_next_leader_repeats_no_change(
    control: Control, act: Act, expected: str, remedy: str
) -> None:
    result = interrupt_request(control, act)
    assert QueueRequests(control).run() == 0
    with pytest.raises(Refused, match=expected) as refused:
        result.result(TIMEOUT)
    assert refused.value.message.startswith("the scheduler stopped during this request")
    assert remedy in refused.value.remedy
    assert count_waiting(control) == {SOURCE: 2, TARGET: 0, BIN: 0}


@pytest.mark.slow
def test_next_leader_finishes_repeatable_requests(control: Control) -> None:
    for act, expected in (
        (lambda queues: [message.id for message in queues.peek(SOURCE)], ["1", "2"]),
        (lambda queues: queues.locate("2", [SOURCE]).ahead, 1),
        (lambda queues: queues.delete_all([BIN]), 1),
    ):
        result = interrupt_request(control, act)
        QueueRequests(control).run()
        assert result.result(TIMEOUT) == expected


def test_a_former_leader_accepts_nothing(control: Control) -> None:
    lease = control.store.scheduling.acquire("s2", 60.0)
    assert lease is not None
    made = stores.add_request(control.store, RequestKind.QUEUE)
    with pytest.raises(Conflict):
        QueueRequests(control).run(lease.term - 1)
    accepted = control.store.requests.accept(control.clock.now(), lease.term)
    assert [request.id for request in accepted] == [made]


def test_an_answer_waits_for_the_database(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository = control.store.requests
    answer, outages = repository.respond, [StateUnavailable("the database is away")]

    def answer_after_outage(request_id: str, bodies: list[str]) -> None:
        if outages:
            raise outages.pop()
        answer(request_id, bodies)

    monkeypatch.setattr(repository, "respond", answer_after_outage)
    result, leader = (
        start_request(control, lambda queues: queues.purge(SOURCE)),
        QueueRequests(control),
    )
    until(leader.run, "the request")
    leader.finish(TIMEOUT)
    assert not result.done()
    leader.run()
    assert result.result(TIMEOUT) == 2


def test_a_lost_connection_may_have_interrupted_a_change(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose_connection(*_args: object, **_options: object) -> int:
        raise BrokerUnavailable("the connection was lost")

    result = start_request(control, lambda queues: queues.purge(SOURCE))
    monkeypatch.setattr(control.broker, "drain", lose_connection)
    until(QueueRequests(control).run, "the request")
    with pytest.raises(Refused, match=r"the connection was lost: .* may have been deleted"):
        result.result(TIMEOUT)


def test_a_request_does_not_outlive_the_last_scheduler_for_long(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requested_queues, "SILENT", 0.0)
    with pytest.raises(BrokerUnavailable, match="the scheduler stopped"):
        interrupt_request(control, lambda queues: queues.purge(SOURCE)).result(TIMEOUT)
    assert not control.store.dump()["daemon_request"]
