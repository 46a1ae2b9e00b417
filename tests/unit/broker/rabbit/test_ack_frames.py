"""Frames that acknowledge deliveries or confirm publishes, as pika encodes them."""

from pika import frame, spec

from flowctl.broker.rabbit.amqp.codec import (
    Confirm,
    encode_acks,
    encode_cancel,
    encode_consume,
    encode_count,
)
from flowctl.broker.rabbit.amqp.wire import Stream


def test_ack_frames_match_pika() -> None:
    far = 2**40
    acks = [spec.Basic.Ack(far, multiple=True), spec.Basic.Ack(far + 2), spec.Basic.Ack(far + 5)]
    frames = b"".join(frame.Method(7, ack).marshal() for ack in acks)
    assert encode_acks(7, far, [far + 2, far + 5]) == frames
    assert encode_acks(7, 0, []) == b""


def test_frames_of_consumers_match_pika() -> None:
    def by_pika(method: object) -> bytes:
        return frame.Method(7, method).marshal()

    assert encode_count(7, "ü.q") == by_pika(spec.Queue.Declare(queue="ü.q", passive=True))
    assert encode_cancel(7, "w:1") == by_pika(spec.Basic.Cancel("w:1", nowait=True))
    for nowait in (False, True):
        start = spec.Basic.Consume(queue="ü.q", consumer_tag="w:1", nowait=nowait)
        assert encode_consume(7, "ü.q", "w:1", nowait=nowait) == by_pika(start)


def test_confirms_are_read_where_they_are_awaited() -> None:
    got: list[object] = []

    class Pika:
        data_received = staticmethod(got.append)

    stream = Stream({5: got.append, 6: got.append}, {5: got.append}, lambda _size: None)
    stream.pika = Pika
    ack = frame.Method(5, spec.Basic.Ack(7, multiple=True)).marshal()
    nack = frame.Method(5, spec.Basic.Nack(8, requeue=False)).marshal()
    other = frame.Method(6, spec.Basic.Ack(9)).marshal()
    for size in (5, 100):
        got.clear()
        data = ack + frame.Heartbeat().marshal() + nack + other
        for at in range(0, len(data), size):
            stream.data_received(data[at : at + size])
        assert got == [
            Confirm(5, 7, True, False),
            frame.Heartbeat().marshal(),
            Confirm(5, 8, False, True),
            other,
        ]
