import dataclasses

import pytest
from msgspec.structs import replace

from flowctl.broker.base import QueueSpec
from flowctl.errors import QueueMismatch
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster.fleet import CallReport, QueueWait
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.limits import QueueLimits
from flowctl.model.states import WorkerStatus
from flowctl.planning.placement import plan
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.queues import outdated_queues
from schedulerd.queues.queues import LONGEST, RETRY_DELAY, SOON, QueueSync
from tests.support.cluster import until

QUEUE = "shop.parse.rows"


def rows(**limits):
    return {"sockets": (SocketSpec(name="rows", task="rows", queue=QueueLimits(**limits)),)}


@pytest.fixture
def sync(control):
    return QueueSync(control, FlowCache(control), 30.0)


def test_queues_of_the_model_are_declared(control, clock, declare, sync):
    declare(parse={})
    assert sync.run() == 2
    assert control.broker.queues() == [QUEUE, QUEUE + ".dead"]
    assert sync.run() == 0
    control.broker.delete(QUEUE)
    clock.pass_(31)
    assert sync.run() == 2
    assert QUEUE in control.broker.queues()


def test_changed_limits_replace_the_queue_and_keep_its_messages(control, declare, sync):
    declare(parse=rows())
    sync.run()
    message = Message(id=CallId("c1"), run_id=RunId("r"), body=b"1")
    control.broker.publish([Outgoing(queue=QUEUE, message=message)])
    declare(parse=rows(ttl=5))
    sync.run()
    assert [message.id for message in control.broker.peek(QUEUE)] == ["c1"]
    assert control.broker.queues() == [QUEUE, QUEUE + ".dead"]


def test_a_queue_in_use_is_replaced_later(control, clock, declare, sync):
    declare(parse=rows())
    sync.run()
    control.broker.publish(
        [Outgoing(queue=QUEUE, message=Message(id=CallId("c1"), run_id=RunId("r"), body=b"1"))]
    )
    held = []
    subscription = control.broker.consume([QUEUE], prefetch=1, on_delivery=held.extend)
    until(lambda: held, "a delivery")
    declare(parse=rows(ttl=5))
    with pytest.raises(QueueMismatch):
        sync.run()
    subscription.close()
    with pytest.raises(QueueMismatch):
        sync.run()
    clock.pass_(RETRY_DELAY)
    sync.run()
    assert [message.id for message in control.broker.peek(QUEUE)] == ["c1"]
    assert sync.run() == 0


def test_on_rabbitmq_a_queue_waits_until_its_workers_and_senders_end(control, declare, beat, term):
    settings = dataclasses.replace(control.settings, broker="amqp://elsewhere")
    foreign = QueueSync(dataclasses.replace(control, settings=settings), FlowCache(control), 30.0)
    declare(parse=rows())
    foreign.run()
    beat()
    control.store.fleet.place(plan(control.store.fleet.snapshot()).steps, term=term)
    control.store.fleet.beat_worker(worker_beat("parse.deploy1"))
    declare(parse=rows(ttl=5))
    with pytest.raises(QueueMismatch, match="in use"):
        foreign.run()
    control.store.fleet.forget_worker("w1")
    wait = QueueWait(queue=QUEUE, sockets=("read.file",), since=control.clock.now())
    sender = replace(worker_beat("parse.deploy1"), processor="read")
    control.store.fleet.beat_worker(replace(sender, call_report=CallReport(queue_waits=(wait,))))
    with pytest.raises(QueueMismatch, match="in use"):
        foreign.run()
    control.store.fleet.forget_worker("w1")
    foreign.run()
    assert control.broker.queues() == [QUEUE, QUEUE + ".dead"]
    recorded = control.store.events.list(kind="queue", object=QUEUE)
    assert [event.action for event in recorded] == ["outdated", "replaced"]
    assert "ttl is 0.0, expected 5" in recorded[0].note


@pytest.fixture
def busy_queue(control, declare, sync):
    declare(parse=rows(max_length=1))
    sync.run()
    message = Message(id=CallId("c1"), run_id=RunId("r"), body=b"1")
    control.broker.publish([Outgoing(queue=QUEUE, message=message)])
    held = []
    subscription = control.broker.consume([QUEUE], prefetch=1, on_delivery=held.extend)
    until(lambda: held, "a delivery")
    yield
    subscription.close()


def test_the_embedded_broker_changes_max_length_in_use(control, declare, sync, busy_queue):
    declare(parse=rows(max_length=5))
    sync.run()
    control.broker.declare([QueueSpec(name=QUEUE, max_length=5)])
    assert not outdated_queues.names(control)


def test_an_outdated_queue_is_on_record_while_it_differs(control, clock, declare, sync, busy_queue):
    declare(parse=rows(max_length=1, ttl=5))
    for _ in range(2):
        clock.pass_(1)
        control.store.events.expire(clock.now())
        with pytest.raises(QueueMismatch):
            sync.run()
        assert outdated_queues.names(control) == {QUEUE}
    declare(parse=rows(max_length=1))
    QueueSync(control, FlowCache(control), 30.0).run()
    assert not outdated_queues.names(control)


def worker_beat(deployment):
    return WorkerBeat(
        name="w1",
        deployment=deployment,
        agent="h1",
        network="shop",
        processor="parse",
        pid=1,
        executors=1,
        busy=0,
        restarts=0,
        cpu_percent=0.0,
        memory=0,
        commit="",
        reason="",
        status=WorkerStatus.RUNNING,
    )


def test_recheck_is_soon_while_messages_wait_in_a_side_queue(declare, sync, monkeypatch):
    declare(parse={})
    monkeypatch.setattr("schedulerd.queues.queues.unfinished_replacements", lambda *_: {QUEUE})
    monkeypatch.setattr("schedulerd.queues.queues.restore_messages", lambda *_: False)
    sync.run()
    assert sync.rest() == SOON
    monkeypatch.setattr("schedulerd.queues.queues.restore_messages", lambda *_: True)
    sync.run()
    assert sync.rest() == LONGEST
