import pytest
from pika import BasicProperties

from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.broker.rabbit.publish import PendingMessage, PublishBatch, encode_messages
from flowctl.errors import BrokerUnavailable, PublishFailed
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import MAX_SENT
from tests.servers.ports import free_port
from tests.support.inbox import message, outgoing


def test_messages_go_out_durable_and_with_their_ids() -> None:
    one = message(b"7", plug="a-b")
    (item,), reasons = encode_messages([Outgoing(queue="q", message=one)])
    assert reasons == {}
    assert (item.queue, item.exchange, item.body) == ("q", "", b"7")
    sent = BasicProperties()
    sent.decode(item.header)
    assert sent.delivery_mode == 2
    assert sent.message_id == one.id
    assert sent.headers["x-fc-plug"] == "a-b"


def test_unencodable_message_is_reported_and_the_rest_is_sent() -> None:
    huge, odd = message(b"x" * (MAX_SENT + 1)), message(plug="\ud800")
    far, good = message(), message()
    items, reasons = encode_messages(
        [
            Outgoing(queue="q", message=huge),
            Outgoing(queue="q", message=odd),
            Outgoing(queue="q" * 256, message=far),
            Outgoing(queue="q", message=good),
        ]
    )
    assert [item.id for item in items] == [good.id]
    assert reasons == {
        huge.id: "too large",
        odd.id: "refused",
        far.id: "refused",
    }


def test_a_repeat_is_flagged_and_touches_no_other_copy() -> None:
    (item,), _ = encode_messages([outgoing("q")])
    (raw,) = (PendingMessage("q", "m", BasicProperties(headers={"mine": "x"}), b""),)
    assert isinstance(item.properties, dict)
    before = item.properties["headers"]
    for entry in (item, raw):
        entry.repeat()
        sent = BasicProperties()
        sent.decode(entry.header)
        assert sent.headers["x-fc-again"] is True
    assert before == {}


def test_a_batch_ends_with_its_last_message() -> None:
    batch = PublishBatch(2)
    batch.record_result("a")
    assert not batch.future.done()
    batch.record_result("b")
    assert batch.future.result(0) is None


def test_batch_reports_all_reasons() -> None:
    batch = PublishBatch(3)
    batch.record_result("a", "full")
    batch.record_result("b")
    batch.record_result("c", "unroutable")
    with pytest.raises(PublishFailed) as failure:
        batch.future.result(0)
    assert failure.value.reasons == {"a": "full", "c": "unroutable"}


def test_a_batch_that_ended_stays_ended() -> None:
    batch = PublishBatch(1)
    batch.end(BrokerUnavailable("late"))
    batch.record_result("a")
    batch.end(None)
    with pytest.raises(BrokerUnavailable, match="late"):
        batch.future.result(0)


def test_abandoned_publishes_do_not_accumulate_during_an_outage() -> None:
    broker = RabbitBroker(f"amqp://127.0.0.1:{free_port()}/")
    try:
        for _ in range(3):
            with pytest.raises(BrokerUnavailable):
                broker.publish([outgoing("q"), outgoing("q")], timeout=0.01)
        assert broker._loop.call_and_wait(lambda: broker._publisher.idle, 60.0)
    finally:
        broker.close()
