"""The subscriptions of a worker, and when it acknowledges."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs

from agentd.worker.intake.consumer import (
    ACK_DELAY,
    CALLS,
    GATHERS,
    MAX_ACK_DELAY,
    Consumer,
    Windows,
)
from flowctl.broker.base import Broken, Delivery, Window
from flowctl.errors import BrokerUnavailable
from tests.support.flows import delivery
from tests.support.screen import StillClock


class Subscription(SimpleNamespace):
    """Remembers what it was told."""

    def add(self, queues: set[str]) -> None:
        self.queues |= queues

    def drop(self, queues: set[str]) -> None:
        self.queues -= queues

    def window(self, window: Window) -> None:
        self.prefetch = window.prefetch
        self.is_busy = window.is_busy
        self.singly = window.singly

    def ack(self, tags: Sequence[tuple[int, int]]) -> None:
        self.acked += tags

    def nack(self, tags: Sequence[tuple[int, int]]) -> None:
        self.nacked += tags

    def close(self) -> None:
        self.acked_before_close = list(self.acked)


class Broker:
    def __init__(self) -> None:
        self.made: list[Subscription] = []

    def consume(self, queues: set[str], **options: Any) -> Subscription:
        self.made.append(Subscription(queues=set(queues), acked=[], nacked=[], **options))
        return self.made[-1]


def test_a_lane_that_cannot_begin_in_an_outage_begins_later() -> None:
    broker: Any = Broker()
    consumer = Consumer(broker, "w1", StillClock(), print, lambda *_: None)
    consumer.consume({"calls": CALLS})

    def refuse(*_queues: object, **_options: object) -> None:
        raise BrokerUnavailable("no connection")

    broker.consume = refuse
    lanes = {"slow": "p.slow", "other": CALLS}
    with pytest.raises(BrokerUnavailable):
        consumer.consume(lanes)
    assert [made.queues for made in broker.made] == [{"other"}]
    del broker.consume
    consumer.consume(lanes)
    assert [made.queues for made in broker.made] == [{"other"}, {"slow"}]


def test_a_subscription_that_fails_has_delivered_nothing() -> None:
    def refuse(*_queues: object, prefetch: int, **_options: object) -> None:
        assert prefetch == 0
        raise BrokerUnavailable("no answer")

    broker: Any = SimpleNamespace(consume=refuse)
    consumer = Consumer(broker, "w1", StillClock(), print, lambda *_: None)
    consumer.set_prefetch(Windows({CALLS: 4}))
    with pytest.raises(BrokerUnavailable):
        consumer.consume({"calls": CALLS})
    consumer.flush()


def test_a_connection_that_is_lost_while_subscribing_does_not_stay_lost() -> None:
    def lose(*_queues: object, on_state: Any, **_options: object) -> None:
        on_state(False, "connection reset")
        raise BrokerUnavailable("no answer")

    states: list[bool] = []
    broker: Any = SimpleNamespace(consume=lose)
    consumer = Consumer(broker, "w1", StillClock(), print, lambda up, _why: states.append(up))
    with pytest.raises(BrokerUnavailable):
        consumer.consume({"calls": CALLS})

    # The worker tries again only while it takes the broker for connected.
    assert states == [False, True]


def test_tags_and_windows_go_to_the_subscription_that_they_belong_to() -> None:
    broker: Any = Broker()
    received: list[Delivery | Broken] = []
    consumer = Consumer(broker, "w1", StillClock(), received.extend, lambda *_: None)
    consumer.set_prefetch(Windows({CALLS: 5, GATHERS: 256, "p.slow": 2}))
    consumer.consume({"calls": CALLS})
    assert len(broker.made) == 1
    consumer.consume({"calls": CALLS, "values": GATHERS, "slow": "p.slow"})
    calls, gathers, slow = broker.made
    assert (calls.queues, calls.prefetch, calls.name) == ({"calls"}, 5, "w1")
    assert (gathers.queues, gathers.prefetch) == ({"values"}, 256)
    for item in (calls, gathers):
        item.on_delivery([delivery(7)])
    one, other = received
    assert one.tag == (1, 7)
    assert structs.replace(other, tag=one.tag) == one
    consumer.ack([one.tag, other.tag])
    consumer.nack([other.tag])
    assert (calls.acked, calls.nacked) == ([(1, 7)], [])
    assert (gathers.acked, gathers.nacked) == ([(1, 7)], [(1, 7)])
    slow.on_delivery([delivery(7)])
    consumer.ack([received[-1].tag])
    assert (slow.prefetch, slow.acked, gathers.acked) == (2, [(1, 7)], [(1, 7)])
    blocking: list[tuple[int, int]] = []
    consumer.on_blocking = blocking.extend
    gathers.on_blocking([(1, 7)])
    assert (blocking, consumer.lane_of(other.tag)) == ([other.tag], GATHERS)
    consumer.set_prefetch(Windows({CALLS: 0, GATHERS: 256}, singly={CALLS}))
    assert (calls.prefetch, calls.singly, gathers.prefetch, gathers.singly) == (0, True, 256, False)
    consumer.consume({"calls": CALLS, "values": CALLS})
    assert (calls.queues, gathers.queues) == ({"calls", "values"}, set())


def start_consumer(prefetch: int, *queues: str) -> tuple[Consumer, Subscription, StillClock]:
    broker, clock = Broker(), StillClock()
    consumer = Consumer(broker, "w1", clock, lambda _: None, lambda *_: None)
    consumer.consume(dict.fromkeys(queues, CALLS))
    consumer.set_prefetch(Windows({CALLS: prefetch}, for_ended=prefetch // 4))
    return consumer, broker.made[0], clock


def test_a_busy_worker_that_stops_accepting_calls_pauses_its_subscription() -> None:
    consumer, subscription, _ = start_consumer(1, "calls")
    consumer.set_prefetch(Windows({CALLS: 0}, accepts=True))
    assert (subscription.prefetch, subscription.is_busy) == (0, True)
    consumer.set_prefetch(Windows({CALLS: 0}, accepts=False))
    assert (subscription.prefetch, subscription.is_busy) == (0, False)


def test_delayed_acknowledgements_leave_together_after_a_pause() -> None:
    consumer, subscription, clock = start_consumer(100, "calls")
    for number in (1, 2):
        consumer.send_due_acks()
        consumer.ack_later([(1, number)])
        assert subscription.acked == []
        clock.pass_by(0.6 * ACK_DELAY)
    consumer.send_due_acks()
    assert subscription.acked == []
    clock.pass_by(0.6 * ACK_DELAY)
    consumer.send_due_acks()
    assert subscription.acked == [(1, 1), (1, 2)]
    assert consumer.acks_due == float("inf")


def test_calls_without_a_pause_delay_acknowledgements_for_a_limited_time() -> None:
    consumer, subscription, clock = start_consumer(1000, "calls")
    for _ in range(2):
        began, acked = clock.monotonic(), len(subscription.acked)
        for number in range(100):
            consumer.ack_later([(1, number)])
            clock.pass_by(0.6 * ACK_DELAY)
            consumer.send_due_acks()
            if len(subscription.acked) > acked:
                break
        assert MAX_ACK_DELAY <= clock.monotonic() - began < MAX_ACK_DELAY + ACK_DELAY


@pytest.mark.parametrize(("prefetch", "queues", "held"), [(2, "a", 0), (8, "a", 2)])
def test_delayed_acknowledgements_never_use_up_the_prefetch(
    prefetch: int, queues: str, held: int
) -> None:
    consumer, subscription, _ = start_consumer(prefetch, *queues)
    for number in range(held + 1):
        assert subscription.acked == []
        consumer.ack_later([(1, number)])
    assert len(subscription.acked) == held + 1


def test_delayed_acknowledgements_are_sent_before_closing() -> None:
    consumer, subscription, _ = start_consumer(100, "calls")
    consumer.ack_later([(1, 1)])
    consumer.close()
    assert subscription.acked_before_close == [(1, 1)]


def test_deliveries_do_not_count_for_a_lane_that_their_queue_has_left() -> None:
    broker: Any = Broker()
    consumer = Consumer(broker, "w1", StillClock(), lambda _: None, lambda *_: None)
    waiting = [("sender", (1, 7)), ("sender", (1, 8))]
    consumer.consume({"sender": CALLS, "other": CALLS})
    consumer.set_prefetch(Windows({CALLS: 2}), waiting)
    assert [own.prefetch for own in broker.made] == [2]
    consumer.consume({"sender": f"{CALLS}:p.sender", "other": CALLS})
    consumer.set_prefetch(Windows({CALLS: 2}), waiting)
    assert [own.prefetch for own in broker.made] == [4, 2]
    consumer.set_prefetch(Windows({CALLS: 0}), waiting)
    assert [own.prefetch for own in broker.made] == [0, 0]
