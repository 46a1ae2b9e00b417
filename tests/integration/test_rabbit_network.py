"""The network between us and RabbitMQ is cut, or swallows everything in silence."""

import time
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest

from flowctl.base.clock import within
from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.errors import BrokerUnavailable
from flowctl.model.ids import new_id
from tests.servers.proxy import Proxy
from tests.support.inbox import TIMEOUT, consume_into_inbox, outgoing, publish, until

LONG = 300.0


@pytest.fixture
def proxy(rabbit_url: str) -> Iterator[Proxy]:
    port = urlsplit(rabbit_url).port
    assert port is not None
    proxy = Proxy(port)
    yield proxy
    proxy.close()


@pytest.fixture
def broker(
    rabbit_url: str, proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> Iterator[RabbitBroker]:
    monkeypatch.setattr("flowctl.broker.rabbit.broker.PUBLISH", LONG)
    port = urlsplit(rabbit_url).port
    broker = RabbitBroker(rabbit_url.replace(f":{port}/", f":{proxy.port}/"), name="far")
    yield broker
    broker.close()


@pytest.fixture
def queue(broker: RabbitBroker) -> Iterator[str]:
    name = f"test.{new_id()[:10]}"
    broker.declare([QueueSpec(name=name)])
    yield name
    broker.delete(name, if_empty=False)


def test_dropped_connection_recovers_and_messages_are_redelivered(
    broker: RabbitBroker, proxy: Proxy, queue: str
) -> None:
    with consume_into_inbox(broker, queue) as inbox:
        publish(broker, queue, 5)
        old = inbox.wait(5)
        proxy.cut()
        inbox.wait_state(False)
        inbox.wait_state(True)
        inbox.wait(10)
        assert inbox.subscription is not None
        # Void tags must not touch the new deliveries, which bear the same numbers.
        inbox.subscription.ack([one.tag for one in old])
        inbox.subscription.nack([inbox.all[9].tag])
        inbox.subscription.ack([one.tag for one in inbox.all[5:9]])
        inbox.subscription.ack([inbox.wait(11)[10].tag])
    until(lambda: broker.depth([queue])[queue].ready == 0)
    assert all(one.redelivered for one in inbox.all[5:])


def test_publishing_continues_through_repeated_disconnects(
    broker: RabbitBroker, proxy: Proxy, queue: str
) -> None:
    futures = []
    for round_ in range(5):
        futures += [broker.publish_soon([outgoing(queue, f"{round_}.{n}")]) for n in range(200)]
        proxy.cut()
    for future in futures:
        assert future.result(LONG) is None
    bodies = {one.body for one in broker.peek(queue, limit=5000)}
    assert len(bodies) == 1000


def test_publishing_continues_after_a_disconnect_during_the_probe(
    broker: RabbitBroker, proxy: Proxy, queue: str, monkeypatch: pytest.MonkeyPatch, caplog
) -> None:
    def unanswered_probe(**_options):
        yield lambda _channel, _on_answer: None

    with monkeypatch.context() as patch:
        patch.setattr("flowctl.broker.rabbit.publish.publish_probe", unanswered_probe)
        future = broker.publish_soon([outgoing(queue, "1")])
        until(lambda: broker._publisher._ready)
    proxy.cut()
    assert future.result(TIMEOUT) is None
    assert "unexpected error" not in caplog.text


def test_publishing_continues_after_an_error_while_a_connection_ends(
    broker: RabbitBroker, proxy: Proxy, queue: str, caplog
) -> None:
    publish(broker, queue, 1)
    channel = broker._publisher._channel
    broker._loop.call_and_wait(lambda: channel.add_on_close_callback(lambda *_: 1 / 0), TIMEOUT)
    proxy.cut()
    assert broker.publish_soon([outgoing(queue, "2")]).result(TIMEOUT) is None
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.usefixtures("quick_ears")
def test_silent_connection_is_abandoned_and_replaced(
    broker: RabbitBroker, proxy: Proxy, queue: str
) -> None:
    with consume_into_inbox(broker, queue) as inbox:
        proxy.swallow()
        waiting = broker.publish_soon([outgoing(queue, "swallowed")])
        until(lambda: inbox.states, "the silence was not noticed", timeout=LONG)
        proxy.restore()
        assert waiting.result(LONG) is None
        inbox.wait_state(True)
        inbox.wait_body("swallowed")


def test_a_subscription_without_an_answer_fails_at_the_deadline(
    broker: RabbitBroker, proxy: Proxy, queue: str
) -> None:
    with consume_into_inbox(broker, queue):
        proxy.swallow()
        began = time.monotonic()
        with within(0.0), pytest.raises(BrokerUnavailable):
            broker.consume([queue], prefetch=0, on_delivery=print)
        assert time.monotonic() - began < 10
        proxy.restore()


def test_refused_connection_is_retried_until_it_succeeds(
    broker: RabbitBroker, proxy: Proxy, queue: str
) -> None:
    with consume_into_inbox(broker, queue) as inbox:
        proxy.cut(refuse=True)
        inbox.wait_state(False)
        waiting = broker.publish_soon([outgoing(queue, "later")])
        proxy.restore()
        assert waiting.result(LONG) is None
        inbox.wait_state(True)
        inbox.wait_body("later")
    # One loss is told once, however many attempts fail.
    assert [connected for connected, _ in inbox.states] == [False, True]
