import pytest
from msgspec.structs import replace

from flowctl.broker.base import QueueSpec
from flowctl.model.addresses import aside_queue
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.limits import QueueLimits
from flowctl.model.states import WorkerStatus
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.queues.queues import LONGEST, SOON, QueueSync
from tests.support.cluster import until

QUEUE = "shop.parse.rows"


def rows(**limits):
    return {"sockets": (SocketSpec(name="rows", task="rows", queue=QueueLimits(**limits)),)}


@pytest.fixture
def sync(control):
    return QueueSync(control, FlowCache(control), 30.0)


def test_queues_of_the_model_are_declared(control, clock, declare, sync):
    declare(parse={})
    assert sync.run() == 1
    assert control.broker.queues() == [QUEUE]
    assert sync.run() == 0
    control.broker.delete(QUEUE)
    clock.pass_(31)
    assert sync.run() == 1
    assert QUEUE in control.broker.queues()


@pytest.fixture
def busy_queue(control, declare, sync):
    """A queue with a delivered and a ready message."""
    declare(parse=rows(max_length=2, ttl=3600))
    sync.run()
    control.broker.publish([outgoing("c1"), outgoing("c2")])
    held = []
    subscription = control.broker.consume([QUEUE], prefetch=1, on_delivery=held.extend)
    until(lambda: held, "a delivery")
    yield
    subscription.close()


def outgoing(call_id):
    return Outgoing(queue=QUEUE, message=Message(id=CallId(call_id), run_id=RunId("r"), body=b"1"))


def test_the_embedded_broker_changes_limits_in_use(control, declare, sync, busy_queue):
    declare(parse=rows(max_length=5))
    sync.run()

    control.broker.declare([QueueSpec(name=QUEUE, max_length=5)])
    assert [message.id for message in control.broker.peek(QUEUE)] == ["c2"]
    assert control.broker.queues() == [QUEUE, QUEUE + ".dead"]
    (event,) = control.store.events.list(kind="queue", object=QUEUE)
    assert (event.action, event.note) == ("changed", "max_length 5, ttl none")


def test_a_new_ttl_applies_to_waiting_messages(control, declare, sync, busy_queue):
    declare(parse=rows(ttl=0.01))
    sync.run()
    until(lambda: control.broker.peek(QUEUE + ".dead"), "the message has expired")


def test_messages_that_an_earlier_release_has_set_aside_return(control, declare, sync):
    declare(parse=rows())
    aside = aside_queue(QUEUE)
    control.broker.declare([QueueSpec(name=aside)])
    control.broker.publish([replace(outgoing("c1"), queue=aside)])

    sync.run()
    assert [message.id for message in control.broker.peek(QUEUE)] == ["c1"]
    assert aside not in control.broker.queues()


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
    assert sync.rest() > LONGEST
