"""RabbitMQ is killed, stopped, hung and starved under traffic; what was confirmed is never lost."""

from collections.abc import Iterator
from threading import Event, Thread

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.errors import BrokerUnavailable
from flowctl.model.ids import new_id
from tests.servers.rabbitmq import RabbitServer
from tests.support.inbox import Inbox, consume_into_inbox, depth, outgoing, publish, until

LONG = 300.0


@pytest.fixture
def broker(rabbit_server: RabbitServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[RabbitBroker]:
    # A server may take long to start; whoever publishes meanwhile must not give up.
    monkeypatch.setattr("flowctl.broker.rabbit.broker.PUBLISH", LONG)
    broker = RabbitBroker(rabbit_server.url, name="test")
    yield broker
    broker.close()


@pytest.fixture
def queue(broker: RabbitBroker) -> str:
    name = f"test.{new_id()[:10]}"
    broker.declare([QueueSpec(name=name)])
    return name


class Sender:
    """Publishes small batches until told to stop, and remembers what was confirmed."""

    def __init__(self, broker: RabbitBroker, queue: str) -> None:
        self.confirmed: set[str] = set()
        self._broker, self._queue = broker, queue
        self._stop = Event()
        self._thread = Thread(target=self._run)
        self._thread.start()

    def stop(self) -> set[str]:
        self._stop.set()
        self._thread.join(LONG)
        assert not self._thread.is_alive()
        return self.confirmed

    def _run(self) -> None:
        while not self._stop.is_set():
            batch = [outgoing(self._queue, b"x" * 200) for _ in range(50)]
            try:
                self._broker.publish(batch, timeout=LONG)
            except BrokerUnavailable:
                continue
            self.confirmed |= {one.message.id for one in batch}


def test_a_kill_under_traffic_loses_nothing_confirmed(
    rabbit_server: RabbitServer, broker: RabbitBroker, queue: str
) -> None:
    with consume_into_inbox(broker, queue, prefetch=50, ack=True) as inbox:
        sender = Sender(broker, queue)
        inbox.wait(500)
        rabbit_server.pause()
        # What is under way when it dies may have arrived: it is sent again, and says so.
        waiting = broker.publish_soon([outgoing(queue, "doubtful")])
        broker._loop.call_and_wait(lambda: None, LONG)
        rabbit_server.kill()
        inbox.wait_state(False)
        rabbit_server.start()
        inbox.wait_state(True)
        seen = len(inbox.all)
        inbox.wait(seen + 500)
        confirmed = sender.stop()
        assert waiting.result(LONG) is None
        assert inbox.wait_body("doubtful").message.again

        def received_ids() -> set[str]:
            return {one.message.id for one in inbox.all}

        until(lambda: confirmed <= received_ids(), "confirmed messages are missing")
        until(lambda: depth(broker, queue).ready == 0)
    repeats = len(inbox.all) - len(received_ids())
    # Unacknowledged ones come again, and those that were under way may have been there twice.
    assert repeats <= 50 + 512


def test_declared_queue_is_durable(
    rabbit_server: RabbitServer, broker: RabbitBroker, queue: str
) -> None:
    """RabbitMQ that crashes loses the messages of a quorum queue younger than half a second."""
    bodies = publish(broker, queue, 20)
    rabbit_server.kill()
    rabbit_server.start()
    until(lambda: depth(broker, queue).ready == 20)
    assert sorted(one.body.decode() for one in broker.peek(queue)) == sorted(bodies)


def test_queued_messages_survive_an_orderly_restart(
    rabbit_server: RabbitServer, broker: RabbitBroker, queue: str
) -> None:
    with consume_into_inbox(broker, queue) as inbox:
        publish(broker, queue, 3)
        first = inbox.wait(3)
        rabbit_server.stop()
        inbox.wait_state(False)
        assert inbox.subscription is not None
        inbox.subscription.ack([one.tag for one in first])
        waiting = broker.publish_soon([outgoing(queue, "waited")])
        rabbit_server.start()
        assert waiting.result(LONG) is None
        inbox.wait_state(True)
        inbox.wait_body("waited")
        inbox.wait(7)
    again = inbox.all[3:]
    assert sorted(one.message.body for one in again) == [b"0", b"1", b"2", b"waited"]
    assert all(one.tag[0] > first[0].tag[0] for one in again)


def test_unreachable_broker_is_reported_after_the_timeout(
    rabbit_server: RabbitServer,
    broker: RabbitBroker,
    queue: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rabbit_server.kill()
    try:
        with pytest.raises(BrokerUnavailable):
            broker.publish([outgoing(queue)], timeout=0.5)
        monkeypatch.setattr("flowctl.broker.rabbit.broker.ANSWER", 1.0)
        with pytest.raises(BrokerUnavailable):
            broker.depth([queue])
    finally:
        monkeypatch.undo()
        rabbit_server.start()
    until(lambda: broker.depth([queue])[queue].ready == 0)


@pytest.mark.usefixtures("quick_ears")
def test_hung_broker_is_detected_and_work_resumes_on_recovery(
    rabbit_server: RabbitServer, broker: RabbitBroker, queue: str
) -> None:
    inbox = Inbox(ack=True)
    subscription = broker.consume(
        [queue], prefetch=10, on_delivery=inbox.on_delivery, on_state=inbox.on_state
    )
    inbox.attach(subscription)
    publish(broker, queue, 5)
    inbox.wait(5)
    rabbit_server.pause()
    try:
        waiting = broker.publish_soon([outgoing(queue, "hung")])
        until(lambda: inbox.states, "the hang was not noticed", timeout=LONG)
    finally:
        rabbit_server.resume()
    assert waiting.result(LONG) is None
    inbox.wait_state(True)
    inbox.wait_body("hung")
    subscription.close()


def test_an_alarm_stops_publishes_and_no_acks(
    rabbit_server: RabbitServer, broker: RabbitBroker, queue: str
) -> None:
    publish(broker, queue, 30)
    rabbit_server.limit_memory("10MB")
    try:
        until(broker.block_reason, "the alarm has not reached the connection")
        with pytest.raises(BrokerUnavailable, match="memory") as caught:
            broker.publish([outgoing(queue, "late")], timeout=5)
        assert "free memory" in caught.value.remedy
        with consume_into_inbox(broker, queue, prefetch=5, ack=True) as inbox:
            inbox.wait(30)
        until(lambda: depth(broker, queue).ready == 0)
        waiting = broker.publish_soon([outgoing(queue, "patient")])
    finally:
        rabbit_server.limit_memory("1GB")
    assert waiting.result(LONG) is None
    until(lambda: "patient" in [one.body.decode() for one in broker.peek(queue)])
