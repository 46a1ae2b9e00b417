"""Reading and moving messages through the scheduler, for accounts that may not do it at the broker."""

import threading
from collections.abc import Iterator
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import cast

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import Broker, QueueSpec
from flowctl.errors import BrokerUnavailable, NotFound
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster import queue_requests as model
from flowctl.model.cluster.requests import FOR_AGENTS, RequestKind
from flowctl.services import requested_queues
from flowctl.services.control import Control, LazyBroker, open_control
from flowctl.services.queues import queues as queue_services
from flowctl.services.requested_queues import RequestedQueues
from schedulerd.queues import queue_requests
from schedulerd.queues.queue_requests import QueueRequests
from tests.support import stores

QUEUES = ("shop.a.b", "shop.c.d")


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        stores.migrate(opened.store)
        opened.broker.declare([QueueSpec(name=name) for name in QUEUES])
        yield opened


@pytest.fixture
def queues(control: Control) -> Iterator[RequestedQueues]:
    """The broker of an account, while a scheduler answers."""
    requests, over = QueueRequests(control), threading.Event()

    def answer() -> None:
        while not over.wait(0.01):
            requests.run()

    thread = threading.Thread(target=answer)
    thread.start()
    yield RequestedQueues(control.broker, control.store, control.clock)
    over.set()
    thread.join()


def send(control: Control, *ids: str, body: bytes = b"1") -> None:
    control.broker.publish(
        [Outgoing(queue=QUEUES[0], message=stores.message(id_, body=body)) for id_ in ids]
    )


@pytest.mark.slow
def test_messages_are_read_moved_and_removed(control: Control, queues: RequestedQueues) -> None:
    source, target = QUEUES
    send(control, "1", "2", "3", "4", body=b"\x00\xff")
    assert queues.peek(source, limit=2, offset=1) == control.broker.peek(source, limit=2, offset=1)
    assert [message.id for page in queues.browse(source) for message in page] == list("1234")
    found = queues.locate("3", QUEUES)
    assert found is not None
    assert (found.queue, found.message.id, found.ahead) == (source, "3", 2)
    assert queues.locate("3", [target]) is None
    assert (queues.remove(source, "1"), queues.remove(source, "1")) == (True, False)
    assert queues.move(source, target, ids=["3"]) == 1
    assert queues.move(source, target, limit=1) == 1
    assert [message.id for message in control.broker.peek(target)] == ["3", "2"]
    assert queues.purge(source) == 1
    assert queues.depth(QUEUES) == control.broker.depth(QUEUES)
    assert not control.store.dump()["daemon_request"]


def test_only_queues_that_flowctl_uses_are_declared(
    control: Control, queues: RequestedQueues
) -> None:
    stores.apply(control.store, stores.shop())
    names = ("shop.parse.rows", "shop.parse.rows.dead", "shop.unroutable", "shop.other")
    queues.declare([QueueSpec(name=name) for name in names])
    assert set(control.broker.queues()) == {"shop.parse.rows", *QUEUES}


def test_only_trash_is_deleted_with_its_messages(control: Control, queues: RequestedQueues) -> None:
    (filled, empty), trash = QUEUES, f"{QUEUES[0]}.trash.0123abcd"
    control.broker.declare([QueueSpec(name=trash)])
    send(control, "1", "2")
    control.broker.move(filled, trash, limit=1)
    assert queues.delete_all(QUEUES) == 1
    assert not queues.delete(filled, if_empty=False)
    assert not queues.delete(trash)
    assert set(control.broker.queues()) == {filled, trash}
    assert queues.delete_all([trash, trash]) == 1
    assert (queues.delete_all([]), queues.delete(empty)) == (0, False)
    assert control.broker.queues() == [filled]


def test_a_missing_queue_is_named(queues: RequestedQueues) -> None:
    with pytest.raises(NotFound) as error:
        queues.purge("shop.none.x")
    assert error.value.name == "shop.none.x"


@pytest.mark.slow
def test_large_messages_come_in_several_answers(control: Control, queues: RequestedQueues) -> None:
    send(control, "1", "2", "3", body=b"x" * (model.MOST_BYTES // 2 + 1))
    assert [len(page) for page in queues.browse(QUEUES[0])] == [1, 1, 1]


def test_the_scheduler_reads_little_more_than_it_answers(
    control: Control, queues: RequestedQueues, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (queue_requests, model):
        monkeypatch.setattr(module, "MOST_BYTES", 2 * model.size_of(stores.message("1", body=b"")))
    for module in (requested_queues, queue_services):
        monkeypatch.setattr(module, "PAGE", 1)
    send(control, *"12345678", body=b"")  # two fit into an answer
    peek, limits = control.broker.peek, []

    def record_peek(queue: str, *, limit: int, offset: int) -> list[Message]:
        limits.append(limit)
        return peek(queue, limit=limit, offset=offset)

    monkeypatch.setattr(control.broker, "peek", record_peek)
    account = replace(control, lazy_broker=LazyBroker(lambda: cast("Broker", queues)))
    for read in (
        lambda: chain.from_iterable(queues.browse(QUEUES[0])),
        lambda: queue_services.all_messages(account, QUEUES[0]),
    ):
        assert [message.id for message in read()] == list("12345678")
        assert limits == [1, 2, 2, 2, 2, 2]
        limits.clear()


def test_a_request_is_carried_out_once(control: Control) -> None:
    requests, now = control.store.requests, control.clock.now()
    queue = stores.add_request(control.store, RequestKind.QUEUE)
    logs = stores.add_request(control.store, RequestKind.LOGS)
    assert [request.id for request in requests.accept(now)] == [queue]
    assert not requests.accept(now)
    assert [request.id for request in requests.open(FOR_AGENTS, now)] == [logs]


def test_without_a_scheduler_the_request_fails(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requested_queues, "ACCEPTED", 0.0)
    with pytest.raises(BrokerUnavailable, match="no scheduler answers"):
        RequestedQueues(control.broker, control.store, control.clock).peek(QUEUES[0])
