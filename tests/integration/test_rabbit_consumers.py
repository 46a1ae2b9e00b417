"""How subscriptions and readers use RabbitMQ's consumers. Each test checks the invariant on the wire."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from random import Random
from typing import Any

import pytest
from pika.channel import Channel
from pika.frame import decode_frame
from pika.spec import Basic

from flowctl.broker.base import Delivery, QueueSpec, Subscription, Window
from flowctl.broker.rabbit import channel_pool, consume, queue_reader
from flowctl.broker.rabbit.amqp.wire import Connection
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import new_id
from tests.servers.rabbitmq import RabbitServer
from tests.support.inbox import (
    Inbox,
    consume_into_inbox,
    depth,
    outgoing,
    publish,
    until,
    until_ready,
)


class Wire:
    """Follows the frames of all consumers, without the bookkeeping of flowctl."""

    def __init__(self) -> None:
        self.requests = Counter[str]()
        self.committed: set[str] = set()
        """The IDs of the messages that a test has acknowledged."""
        self.violations: list[str] = []
        self._qos: dict[Any, int] = {}
        self._prefetch: dict[str, int] = {}
        self._unacked: dict[Any, dict[int, tuple[str, str]]] = defaultdict(dict)
        """By channel and delivery number: the consumer and the ID of the message."""

    def opened(self, channel: Any) -> None:
        self._unacked.pop(channel, None)

    def received(self, channel: Any, delivered: Any) -> None:
        message_id = delivered.properties["message_id"]
        self._unacked[channel][delivered.number] = delivered.consumer, message_id

    def sent(self, channel: Any, method: Any) -> None:
        self.requests[method.NAME] += 1
        unacked = self._unacked[channel]

        if isinstance(method, Basic.Get):
            self.violations.append("asked only the last known leader")
        elif isinstance(method, Basic.Qos):
            self._qos[channel] = method.prefetch_count
        elif isinstance(method, Basic.Consume):
            self._prefetch[method.consumer_tag] = self._qos[channel]
        elif isinstance(method, Basic.Ack):
            first = 0 if method.multiple else method.delivery_tag
            for number in [n for n in unacked if first <= n <= method.delivery_tag]:
                if unacked.pop(number)[1] not in self.committed:
                    self.violations.append("acknowledged a call that is not committed")
        elif isinstance(method, Basic.Cancel):
            held = [id_ for consumer, id_ in unacked.values() if consumer == method.consumer_tag]
            if len(held) < self._prefetch[method.consumer_tag]:
                self.violations.append("cancelled a consumer with credit")
            if not self.committed.issuperset(held):
                self.violations.append("cancelled a consumer with a call that is not committed")

    def commit(self, subscription: Subscription, deliveries: Sequence[Delivery]) -> None:
        self.committed |= {delivery.message.id for delivery in deliveries}
        subscription.ack([delivery.tag for delivery in deliveries])


@pytest.fixture(autouse=True)
def wire(monkeypatch: pytest.MonkeyPatch) -> Iterator[Wire]:
    wire = Wire()
    emit, read, cancel = Connection.emit, Connection.read, Channel.basic_cancel

    def consumes(connection: Connection) -> bool:
        return not connection.params.client_properties["connection_name"].endswith(" publish")

    def watched_emit(connection: Connection, frames: bytes) -> None:
        rest = frames if consumes(connection) else b""
        while rest:
            size, frame = decode_frame(rest)
            wire.sent((connection, frame.channel_number), frame.method)
            rest = rest[size:]
        emit(connection, frames)

    def watched_read(connection: Connection, channel: Any, reader: Any, *others: Any) -> None:
        def on_content(delivered: Any) -> None:
            wire.received((connection, channel.channel_number), delivered)
            reader(delivered)

        wire.opened((connection, channel.channel_number))
        read(connection, channel, on_content if consumes(connection) else reader, *others)

    def watched_cancel(channel: Channel, *arguments: Any, **options: Any) -> None:
        if consumes(channel.connection):
            wire.violations.append("pika cancelled a consumer")
        cancel(channel, *arguments, **options)

    monkeypatch.setattr(Connection, "emit", watched_emit)
    monkeypatch.setattr(Connection, "read", watched_read)
    monkeypatch.setattr(Channel, "basic_cancel", watched_cancel)
    yield wire
    assert not wire.violations


@pytest.fixture(scope="module")
def sender(rabbit_url: str) -> Iterator[RabbitBroker]:
    with closing(RabbitBroker(rabbit_url, name="sender")) as opened:
        yield opened


@pytest.fixture(scope="module")
def declared(sender: RabbitBroker) -> list[str]:
    names = sorted(f"test.{new_id()}" for _ in range(30))
    sender.declare(QueueSpec(name=name) for name in names)
    return names


@pytest.fixture
def queues(sender: RabbitBroker, declared: list[str]) -> list[str]:
    until(lambda: consumers(sender, declared) == 0)
    for name in declared:
        sender.purge(name)
    return declared


@pytest.fixture
def broker(rabbit_url: str, wire: Wire) -> Iterator[RabbitBroker]:
    with closing(RabbitBroker(rabbit_url, name="worker")) as opened:
        yield opened


def consumers(broker: RabbitBroker, queues: list[str]) -> int:
    return sum(found.consumers for found in broker.depth(queues).values())


def ready(broker: RabbitBroker, queues: list[str]) -> int:
    return sum(found.ready for found in broker.depth(queues).values())


@contextmanager
def fetch_singly(broker: RabbitBroker, queues: list[str], slots: int) -> Iterator[Inbox]:
    with consume_into_inbox(broker, *queues, prefetch=0) as inbox:
        inbox.subscription.window(Window(slots, is_busy=True, singly=True))
        yield inbox


def test_a_steady_task_costs_only_acknowledgements(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    with fetch_singly(broker, queues, slots=1) as inbox:
        publish(broker, queues[3], 5)
        wire.commit(inbox.subscription, inbox.wait(1))
        inbox.wait(2)  # by a consumer on a separate channel
        until(lambda: consumers(broker, queues) == len(queues))
        wire.requests.clear()

        for number in range(2, 5):
            wire.commit(inbox.subscription, inbox.wait(number)[-1:])
        inbox.wait(5)

        assert wire.requests == {"Basic.Ack": 3}


def test_a_pause_ends_all_consumers_but_that_of_a_running_call(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    publish(broker, queues[0], 3)
    with fetch_singly(broker, queues[:4], slots=1) as inbox:
        running = inbox.wait(1)
        inbox.subscription.window(Window(0))
        until(lambda: consumers(broker, queues) == 1)

        wire.commit(inbox.subscription, running)
        until(lambda: consumers(broker, queues) == 0)

    with consume_into_inbox(broker, queues[0]) as later:
        assert [delivery.redelivered for delivery in later.wait(2)] == [False, False]


def test_a_busy_worker_leaves_new_messages_to_others(
    broker: RabbitBroker, queues: list[str]
) -> None:
    with fetch_singly(broker, queues, slots=1) as busy:
        publish(broker, queues[0], 1, start=7)
        busy.wait(1)
        until(lambda: consumers(broker, queues) == len(queues))

        bodies = publish(broker, queues[-1], 3)
        until(lambda: depth(broker, queues[-1]).consumers == 0)
        until_ready(broker, queues[-1], 3)

        with consume_into_inbox(broker, queues[-1]) as free:
            assert max(delivery.deliveries for delivery in free.wait(3)) == 1
        assert (free.bodies(), busy.bodies()) == (bodies, ["7"])


def test_a_call_that_was_fetched_singly_returns_beside_a_running_one(
    broker: RabbitBroker, queues: list[str]
) -> None:
    publish(broker, queues[0], 2)
    with fetch_singly(broker, queues[:1], slots=2) as inbox:
        _, waiting = inbox.wait(2)
        inbox.subscription.window(Window(1, is_busy=True, singly=True))
        inbox.subscription.nack([waiting.tag])
        until_ready(broker, queues[0], 1)

    with consume_into_inbox(broker, queues[0]) as later:
        assert [delivery.deliveries for delivery in later.wait(2)] == [1, 1]


def test_calls_in_bulk_return_once_the_running_one_is_settled(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    bodies = publish(broker, queues[0], 50)
    with consume_into_inbox(broker, queues[0], prefetch=50) as inbox:
        blocking: list[Any] = []
        inbox.subscription.on_blocking = blocking.append
        running, *waiting = inbox.wait(50)

        inbox.subscription.window(Window(0, is_busy=True))
        inbox.subscription.nack([delivery.tag for delivery in waiting])
        until(lambda: blocking)
        assert (blocking[0], depth(broker, queues[0]).ready) == ([running.tag], 0)
        assert inbox.subscription.flush() == {queues[0]}

        wire.commit(inbox.subscription, [running])
        until_ready(broker, queues[0], 49)

    assert [message.body.decode() for message in broker.peek(queues[0])] == bodies[1:]


def test_a_close_after_many_scattered_acknowledgements_loses_none(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    publish(broker, queues[0], 1500)
    with consume_into_inbox(broker, queues[0], prefetch=1500) as inbox:
        wire.commit(inbox.subscription, inbox.wait(1500)[1::2])

    until(lambda: consumers(broker, queues[:1]) == 0)
    assert depth(broker, queues[0]).ready == 750


def test_a_close_of_a_shared_channel_loses_no_acknowledgement_of_any_queue(
    broker: RabbitBroker, queues: list[str], wire: Wire, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(channel_pool, "_MOST_SEPARATE", 0)
    for queue in queues[:3]:
        publish(broker, queue, 500)
    with consume_into_inbox(broker, *queues[:3], prefetch=4500) as inbox:
        wire.commit(inbox.subscription, inbox.wait(1500)[1::2])

    until(lambda: consumers(broker, queues[:3]) == 0)
    assert ready(broker, queues[:3]) == 750


def test_a_close_after_scattered_acknowledgements_keeps_the_order_of_a_backlog(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    bodies = publish(broker, queues[0], 600)
    with consume_into_inbox(broker, queues[0], prefetch=200) as inbox:
        deliveries = inbox.wait(200)
        inbox.subscription.window(Window(0))
        wire.commit(inbox.subscription, deliveries[1::2])

    until_ready(broker, queues[0], 500)
    rest = [message.body.decode() for message in broker.peek(queues[0], limit=500)]
    assert rest == bodies[:200:2] + bodies[200:]


def test_queues_with_a_backlog_take_turns_between_long_calls(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    filled = queues[:3]
    for queue in filled:
        publish(broker, queue, 5)

    with fetch_singly(broker, queues[:4], slots=1) as inbox:
        for number in range(1, 16):
            running = inbox.wait(number)[-1:]
            until(lambda number=number: ready(broker, filled) == 15 - number)
            wire.commit(inbox.subscription, running)

    turns = [delivery.queue for delivery in inbox.all]
    assert all(set(turns[first : first + 3]) == set(filled) for first in range(0, 15, 3))
    assert sum(delivery.deliveries for delivery in inbox.all) == 2


def test_single_calls_of_many_queues_need_one_consumer_each(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    with fetch_singly(broker, queues, slots=1) as inbox:
        publish(broker, queues[0], 2)
        wire.commit(inbox.subscription, inbox.wait(1))
        inbox.wait(2)  # by a consumer on a separate channel
        until(lambda: consumers(broker, queues) == len(queues))
        wire.requests.clear()

        for count, queue in enumerate(queues[1:], 1):
            publish(broker, queue, 1)
            until(
                lambda count=count: (
                    ready(broker, queues) == count and not consumers(broker, [queues[count]])
                )
            )
        for number in range(2, len(queues) + 2):
            wire.commit(inbox.subscription, inbox.wait(number)[-1:])

    assert {delivery.queue for delivery in inbox.all} == set(queues)
    assert sum(delivery.redelivered for delivery in inbox.all) < len(queues) / 3
    assert wire.requests["Basic.Consume"] < 1.5 * len(queues)


@pytest.mark.parametrize("singly", [True, False])
def test_a_long_call_leaves_all_other_places_to_a_backlog(
    broker: RabbitBroker, queues: list[str], singly: bool
) -> None:
    with consume_into_inbox(broker, *queues, prefetch=0) as inbox:
        inbox.subscription.window(Window(8, is_busy=True, singly=singly))
        publish(broker, queues[0], 1)
        inbox.wait(1)

        publish(broker, queues[1], 20)
        inbox.wait(8)
        until_ready(broker, queues[1], 13)


def test_an_idle_consumer_shrinks_with_the_prefetch(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    with consume_into_inbox(broker, queues[0], prefetch=500) as inbox:
        until(lambda: consumers(broker, queues[:1]) == 1)
        inbox.subscription.window(Window(1, is_busy=True, singly=True))
        inbox.subscription.flush()

        publish(broker, queues[0], 20)
        for number in range(1, 21):
            wire.commit(inbox.subscription, inbox.wait(number)[-1:])

    assert not any(delivery.redelivered for delivery in inbox.all)


def test_a_queue_keeps_few_consumers_after_a_burst(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    with fetch_singly(broker, queues[:1], slots=30) as inbox:
        publish(broker, queues[0], 30)
        wire.commit(inbox.subscription, inbox.wait(30))

        until(lambda: 0 < consumers(broker, queues[:1]) <= 4)


def test_all_queues_are_served_again_after_the_broker_has_closed_the_connection(
    shared_rabbit: RabbitServer,
    sender: RabbitBroker,
    queues: list[str],
    caplog: pytest.LogCaptureFixture,
) -> None:
    url = shared_rabbit.permit("closed", configure=".*", write=".*", read=".*")
    with closing(RabbitBroker(url)) as broker, fetch_singly(broker, queues, len(queues)) as inbox:
        publish(sender, queues[0], 1)
        inbox.wait(1)
        until(lambda: consumers(sender, queues) > len(queues))

        shared_rabbit.disconnect("closed")
        inbox.wait_state(True)
        for queue in queues[1:]:
            publish(sender, queue, 1)

        assert {delivery.queue for delivery in inbox.wait(1 + len(queues))[1:]} == set(queues)
    assert "unexpected error" not in caplog.text


def test_deliveries_keep_their_order_while_the_prefetch_grows(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    bodies = publish(broker, queues[0], 600)
    with consume_into_inbox(broker, *queues[:2], prefetch=0) as inbox:
        committed = 0
        for size in (1, 2, 2, 2, 2, 3, 3, 3, 8, 8, 30, 30, *[100] * len(bodies)):
            inbox.subscription.window(Window(size, is_busy=True, singly=size < 8, in_order=True))
            arrived = inbox.wait(min(committed + 1 + size // 2, len(bodies)))
            wire.commit(inbox.subscription, arrived[committed:])
            committed = len(arrived)

    assert inbox.bodies() == bodies


def test_queues_share_channels_if_the_server_allows_few(
    rabbit_url: str, queues: list[str], wire: Wire
) -> None:
    with (
        closing(RabbitBroker(f"{rabbit_url}?channel_max=24")) as broker,
        fetch_singly(broker, queues, slots=len(queues)) as inbox,
    ):
        until(lambda: consumers(broker, queues) == len(queues))
        for queue in queues:
            publish(broker, queue, 2)

        wire.commit(inbox.subscription, inbox.wait(len(queues)))
        inbox.wait(2 * len(queues))
        assert not inbox.states


def channels(broker: RabbitBroker) -> int:
    return len(broker._consume_link.connection._channels)


def test_channels_follow_the_calls_and_not_the_queues(
    broker: RabbitBroker, queues: list[str], wire: Wire, monkeypatch: pytest.MonkeyPatch
) -> None:
    with fetch_singly(broker, queues, slots=2) as inbox:
        until(lambda: consumers(broker, queues) == len(queues))
        until(lambda: channels(broker) == 4)

        for number, queue in enumerate(queues * 2, 1):
            publish(broker, queue, 1)
            wire.commit(inbox.subscription, inbox.wait(number)[-1:])
        assert channels(broker) <= 20
        assert not any(delivery.redelivered for delivery in inbox.all)

    monkeypatch.setattr(consume, "IDLE_AFTER", 0.3)
    with fetch_singly(broker, queues, slots=len(queues)) as inbox:
        publish(broker, queues[0], 20)
        wire.commit(inbox.subscription, inbox.wait(20))
        until(lambda: channels(broker) == 4 and consumers(broker, queues) == len(queues))


def test_a_message_beside_a_running_call_returns_when_that_is_settled(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    with fetch_singly(broker, queues[:8], slots=1) as inbox:
        blocking: list[Any] = []
        inbox.subscription.on_blocking = blocking.append
        publish(broker, queues[0], 1)
        (running,) = inbox.wait(1)
        until(lambda: consumers(broker, queues) == 8)

        publish(broker, queues[1], 1)
        until(lambda: blocking)
        assert blocking[0] == [running.tag]

        inbox.subscription.window(Window(0, is_busy=True))  # as a worker that has claimed the call
        wire.commit(inbox.subscription, [running])
        until_ready(broker, queues[1], 1)


def test_a_call_that_is_never_settled_stops_no_queue_of_its_channel(
    broker: RabbitBroker, queues: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consume, "STUCK_AFTER", 0.2)
    with fetch_singly(broker, queues[:8], slots=4) as inbox:
        until(lambda: consumers(broker, queues) == 8)
        publish(broker, queues[0], 1)
        inbox.wait(1)
        inbox.subscription.drop(queues[1:2])
        inbox.subscription.flush()

        publish(broker, queues[2], 2, start=7)
        inbox.wait_body("8")


def test_a_queue_that_is_dropped_during_its_call_leaves_its_channel_to_the_others(
    broker: RabbitBroker, queues: list[str], wire: Wire
) -> None:
    with fetch_singly(broker, queues[:8], slots=1) as inbox:
        publish(broker, queues[0], 2)
        running = inbox.wait(1)
        until(lambda: consumers(broker, queues) == 8)
        inbox.subscription.drop(queues[:1])
        assert not inbox.subscription.flush()

        wire.commit(inbox.subscription, running)
        until(lambda: consumers(broker, queues) == 7)
        assert (depth(broker, queues[0]).ready, len(inbox.all)) == (1, 1)


@pytest.mark.parametrize(("seed", "count"), [(0, 4), (1, 4), (2, 12), (3, 12)])
def test_each_message_is_committed_once_whatever_the_receiver_does(
    broker: RabbitBroker, queues: list[str], wire: Wire, seed: int, count: int
) -> None:
    chance = Random(seed)
    used = queues[:count]
    sent = 0
    seen = 0
    held: list[Delivery] = []

    def receive() -> None:
        nonlocal seen
        subscription.flush()
        arrived = inbox.all[seen:]
        seen += len(arrived)
        assert not wire.committed.intersection(delivery.message.id for delivery in arrived)
        held.extend(arrived)

    def take_some() -> list[Delivery]:
        chance.shuffle(held)
        return [held.pop() for _ in range(chance.randint(0, len(held)))]

    def commits_the_rest() -> bool:
        receive()
        wire.commit(subscription, [held.pop() for _ in range(len(held))])
        return len(wire.committed) == sent

    with consume_into_inbox(broker, *used, prefetch=0) as inbox:
        subscription = inbox.subscription
        for step in chance.choices("pwandr", (5, 3, 6, 1, 1, 2), k=200):
            if step == "p":
                sent += len(publish(broker, chance.choice(used), chance.choice((1, 2, 20))))
            elif step == "w":
                size, is_busy = chance.choice((0, 1, 4, 40)), chance.random() < 0.7
                subscription.window(Window(size, is_busy=is_busy, singly=size < 40))
            elif step == "a":
                wire.commit(subscription, take_some())
            elif step == "n":
                subscription.nack([delivery.tag for delivery in take_some()])
            else:
                (subscription.drop if step == "d" else subscription.add)([chance.choice(used)])
            receive()

        subscription.add(used)
        subscription.window(Window(100))
        until(commits_the_rest)

        # Whether the steps above lead to turns depends on their timing; these backlogs always do.
        subscription.window(Window(0))
        until(lambda: consumers(broker, used) == 0)
        sent += sum(len(publish(broker, queue, 5)) for queue in used)
        subscription.window(Window(1, is_busy=True, singly=True))
        until(commits_the_rest)

    until(lambda: consumers(broker, used) == 0)
    assert (ready(broker, used), inbox.states) == (0, [])
    assert wire.requests["Basic.Cancel"]
    assert wire.requests["Queue.Declare"]


@pytest.fixture(params=["one channel", "several channels"])
def ids(
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    sender: RabbitBroker,
    queues: list[str],
) -> list[str]:
    """The IDs of 300 messages in the first queue, of which 250 were returned before."""
    messages = [outgoing(queues[0]) for _ in range(300)]
    sender.publish(messages)
    sender.peek(queues[0], limit=250)

    if request.param == "several channels":
        monkeypatch.setattr(queue_reader, "MAX_FETCHED", 4)
    return [sent.message.id for sent in messages]


def ids_in(broker: RabbitBroker, queue: str) -> list[str]:
    assert depth(broker, queue).consumers == 0
    return [message.id for page in broker.browse(queue) for message in page]


def test_reading_leaves_all_messages_in_their_order(
    broker: RabbitBroker, queues: list[str], ids: list[str]
) -> None:
    assert [message.id for message in broker.peek(queues[0], limit=3, offset=2)] == ids[2:5]
    assert broker.locate(ids[70], queues[:1]).ahead == 70

    copies: list[Outgoing] = []
    broker.export(queues[:1], copies.extend)
    assert [copy.message.id for copy in copies] == ids == ids_in(broker, queues[0])


@pytest.mark.parametrize("part", [slice(1, None, 2), slice(0, 210), slice(-1, None)], ids=str)
def test_a_move_of_chosen_messages_keeps_the_order_of_both_queues(
    broker: RabbitBroker, queues: list[str], wire: Wire, ids: list[str], part: slice
) -> None:
    wire.committed.update(ids[part])
    assert broker.move(queues[0], queues[1], ids=ids[part]) == len(ids[part])

    assert ids_in(broker, queues[1]) == ids[part]
    assert ids_in(broker, queues[0]) == [id_ for id_ in ids if id_ not in wire.committed]


def test_a_limited_move_and_a_removal_keep_the_order_of_the_rest(
    broker: RabbitBroker, queues: list[str], wire: Wire, ids: list[str]
) -> None:
    wire.committed.update(ids[:10])
    assert broker.move(queues[0], queues[1], limit=10) == 10

    wire.committed.add(removed := ids.pop(20))
    assert broker.remove(queues[0], removed)
    assert ids_in(broker, queues[0]) == ids[10:]


def test_a_failed_export_returns_its_messages(
    broker: RabbitBroker, queues: list[str], ids: list[str]
) -> None:
    def take(copies: list[Outgoing]) -> None:
        if copies[-1].message.id == ids[-1]:
            raise OSError("the disk is full")

    with pytest.raises(OSError, match="the disk is full"):
        broker.export(queues[:1], take)
    until_ready(broker, queues[0], len(ids))


def test_the_check_of_permissions_keeps_no_message(broker: RabbitBroker, queues: list[str]) -> None:
    bodies = publish(broker, queues[0], 3)
    assert broker.refusals([QueueSpec(name=name) for name in queues[:2]]) == []

    until(lambda: consumers(broker, queues) == 0)
    assert [message.body.decode() for message in broker.peek(queues[0])] == bodies
