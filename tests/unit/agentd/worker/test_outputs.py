"""What becomes of outputs that the broker does not take at once."""

import threading
from collections.abc import Sequence
from concurrent.futures import Future
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from agentd.worker.commit.outputs import LATE, OutputBatch, Outputs
from flowctl.base.clock import SystemClock
from flowctl.errors import BrokerUnavailable, PublishFailed
from flowctl.model.calls.messages import Outgoing
from flowctl.model.networks.nodes import ProcessorType
from tests.support.flows import item, message, processor, route

TIMEOUT = 90.0


class Broker:
    """Queues with room for so many messages; a queue that is not in `room` does not exist."""

    def __init__(self, **room: int) -> None:
        self.room = room
        self.taken: SimpleQueue[Outgoing] = SimpleQueue()
        self.is_away = False
        self.tries = 0
        self.tried = threading.Event()
        self.lock = threading.Lock()

    def publish_soon(self, messages: Sequence[Outgoing]) -> Future[None]:
        future: Future[None] = Future()
        with self.lock:
            self.tries += 1
            is_away = self.is_away  # the test changes it as soon as `tried` is set
            reasons = {} if is_away else dict(filter(None, map(self._take, messages)))
            self.tried.set()
        if is_away:
            future.set_exception(BrokerUnavailable("gone"))
        elif reasons:
            future.set_exception(PublishFailed(reasons))
        else:
            future.set_result(None)
        return future

    def _take(self, outgoing: Outgoing) -> tuple[str, str] | None:
        if outgoing.message.body == b"large":
            return outgoing.message.id, "too large"
        if outgoing.queue not in self.room:
            return outgoing.message.id, "unroutable"
        if not self.room[outgoing.queue]:
            return outgoing.message.id, "full"
        self.room[outgoing.queue] -= 1
        self.taken.put(outgoing)
        return None

    def make_room(self, queue: str, count: int) -> None:
        with self.lock:
            self.room[queue] += count

    def next(self, count: int) -> list[str]:
        """Return the next ids that queues took."""
        return [self.taken.get(timeout=TIMEOUT).message.id for _ in range(count)]

    def try_again(self) -> None:
        """Wait until something is published once more."""
        self.tried.clear()
        assert self.tried.wait(TIMEOUT)


@pytest.fixture
def done() -> SimpleQueue[OutputBatch]:
    return SimpleQueue()


def outputs(
    broker: Broker,
    done: SimpleQueue[OutputBatch],
    on_diverted: Any = pytest.fail,
    on_error: Any = lambda _why: None,
    **options: Any,
) -> Outputs:
    control: Any = SimpleNamespace(broker=broker, clock=SystemClock())

    def put(batches: list[OutputBatch]) -> None:
        for own in batches:
            done.put(own)

    return Outputs(control, put, on_error, lambda _: None, on_diverted, **options)


def batch(*ids: str, queue: str = "q", body: bytes = b"1") -> OutputBatch:
    return OutputBatch([], [Outgoing(queue=queue, message=message(i, body)) for i in ids])


def test_a_full_queue_gets_the_rest_in_order_as_soon_as_it_has_room(
    done: SimpleQueue[OutputBatch],
) -> None:
    broker = Broker(q=2, other=9)
    sender = outputs(broker, done)
    first, second = batch("a", "b", "c", "d"), batch("e", "f")
    sender.publish([first])
    sender.publish([second])
    sender.publish([beside := batch("x", queue="other")])
    assert done.get(timeout=TIMEOUT) is beside, "other queues do not wait"
    assert sorted(broker.next(3)) == ["a", "b", "x"]
    broker.try_again()
    assert broker.taken.empty()
    broker.make_room("q", 1)
    assert broker.next(1) == ["c"]
    broker.make_room("q", 9)
    assert broker.next(3) == ["d", "e", "f"]
    assert [done.get(timeout=TIMEOUT) for _ in range(2)] == [first, second]
    assert [outgoing.message.again for outgoing in first.outgoing] == [False] * 4


@pytest.mark.parametrize("was_full", [False, True])
def test_the_error_of_an_outage_ends_with_the_last_message_that_waits(
    done: SimpleQueue[OutputBatch], was_full: bool
) -> None:
    broker = Broker(q=0)
    errors: SimpleQueue[str] = SimpleQueue()
    sender = outputs(broker, done, on_error=errors.put)
    broker.is_away = not was_full
    sender.publish([batch(*map(str, range(10)))])
    broker.is_away = True
    assert "gone" in errors.get(timeout=TIMEOUT)

    broker.make_room("q", 10)
    broker.is_away = False
    done.get(timeout=TIMEOUT)
    assert (errors.get_nowait(), errors.empty()) == ("", True)


def test_a_message_that_becomes_a_timer_in_an_outage_leaves_no_error(
    done: SimpleQueue[OutputBatch],
) -> None:
    broker = Broker()
    broker.is_away = True
    errors: list[str] = []
    diverted: list[object] = []
    sender = item(route())
    to_itself = Outgoing(queue=sender.route.socket.queue, message=message("again"))

    outputs(broker, done, diverted.extend, errors.append).publish(
        [OutputBatch([sender], [to_itself])]
    )
    assert (len(diverted), errors) == (1, [])


def test_outputs_that_wait_for_room_during_an_outage_leave_as_repeats(
    done: SimpleQueue[OutputBatch],
) -> None:
    """The worker that receives the message of their sender again may have published copies."""
    broker = Broker(q=1)
    sender = item(route())
    outputs(broker, done).publish([OutputBatch([sender], batch("a", "b").outgoing)])

    sender.has_met_outage = True
    broker.try_again()
    broker.make_room("q", 1)

    found = [broker.taken.get(timeout=TIMEOUT).message for _ in range(2)]
    assert [(sent.id, sent.again) for sent in found] == [("a", False), ("b", True)]


def test_after_a_lost_connection_all_is_published_again_as_repeats(
    done: SimpleQueue[OutputBatch],
) -> None:
    broker = Broker(q=9)
    broker.is_away = True
    sender = outputs(broker, done)
    sender.publish([made := batch("a", "b")])
    broker.try_again()
    broker.is_away = False
    found = [broker.taken.get(timeout=TIMEOUT) for _ in range(2)]
    assert [(item.message.id, item.message.again) for item in found] == [("a", True), ("b", True)]
    assert done.get(timeout=TIMEOUT) is made


def test_message_that_no_queue_accepts_stays_in_the_outbox(done: SimpleQueue[OutputBatch]) -> None:
    """Its calls are done nevertheless: the scheduler knows what to do with it."""
    broker = Broker(q=9)
    sender = outputs(broker, done)
    made = batch("a", "b")
    made.outgoing += batch("c", "d", queue="gone").outgoing + batch("e", body=b"large").outgoing
    sender.publish([made])
    assert done.get(timeout=TIMEOUT) is made
    assert [outgoing.message.id for outgoing in made.outgoing] == ["a", "b"]


def test_long_blocked_output_is_reported_until_leased(done: SimpleQueue[OutputBatch]) -> None:
    broker = Broker(q=0)
    sender = outputs(broker, done)
    sender.publish([made := batch("a")])
    assert sender.late() == []
    made.since -= 60
    assert sender.late() == [made]
    made.is_leased = True
    assert sender.late() == []
    broker.make_room("q", 1)
    assert done.get(timeout=TIMEOUT) is made


def call_of(socket: str, **spec: Any) -> Any:
    own = SimpleNamespace(name=socket, queue=f"shop.{socket}")
    route = SimpleNamespace(socket=own, processor=processor("tasks", **spec))
    return SimpleNamespace(route=route, message=message(), stream=None, has_met_outage=False)


def steps_of(socket: str, *ids: str, queue: str) -> OutputBatch:
    steps = [Outgoing(queue=queue, message=message(id_, canvas="k:0")) for id_ in ids]
    return OutputBatch([call_of(socket)], steps)


def test_steps_for_the_full_queue_of_their_sender_are_diverted(
    done: SimpleQueue[OutputBatch],
) -> None:
    diverted: list[Any] = []
    sender = outputs(Broker(**{"shop.tasks.walk": 1}), done, diverted.extend)
    sender.publish([made := steps_of("tasks.walk", "a", "b", "c", queue="shop.tasks.walk")])
    assert [step.message.id for _, step in diverted] == ["b", "c"]
    assert (done.empty(), sender.waits()) == (True, [])
    sender.confirm_diverted(diverted)
    assert done.get(timeout=TIMEOUT) is made
    assert [step.message.id for step in made.outgoing] == ["a"], "timers reuse the outbox rows"


def test_accepted_outputs_leave_the_outbox_before_those_that_wait(done):
    broker = Broker(q=1)
    sender = outputs(broker, done)
    waiting = batch("a", "b")
    sender.publish([waiting])
    waiting.since -= 2 * LATE
    assert [sent.message.id for sent in sender.take_accepted()] == ["a"]
    assert sender.take_accepted() == []
    broker.make_room("q", 1)
    assert done.get(timeout=TIMEOUT) is waiting
    assert [sent.message.id for sent in waiting.outgoing] == ["b"]


def test_refused_outputs_of_an_approval_are_diverted(done):
    diverted = []
    sender = outputs(Broker(q=1), done, diverted.extend)
    decided = batch("a", "b")
    decided.calls = [call_of("tasks.review", type=ProcessorType.APPROVAL)]
    sender.publish([decided])
    assert [sent.message.id for _, sent in diverted] == ["b"]
    assert sender.waits() == []


def test_only_the_outputs_of_a_cyclic_wait_are_diverted(done: SimpleQueue[OutputBatch]) -> None:
    broker = Broker(q=0)
    diverted: SimpleQueue[list[Any]] = SimpleQueue()
    sender = outputs(broker, done, diverted.put)
    sound, plain = steps_of("tasks.receive", "a", queue="q"), batch("b")
    plain.calls = [call_of("tasks.ping")]
    sender.publish([steps_of("tasks.ping", "c", queue="q"), sound, plain])
    broker.try_again()
    assert diverted.empty()
    sender.divert({("tasks.ping", "q")})
    assert [step.message.id for _, step in diverted.get(timeout=TIMEOUT)] == ["c", "b"]
    sender.publish([steps_of("tasks.ping", "d", queue="q")])
    assert [step.message.id for _, step in diverted.get(timeout=TIMEOUT)] == ["d"]
    assert done.empty()
    broker.make_room("q", 9)
    assert broker.next(1) == ["a"]
    assert done.get(timeout=TIMEOUT) is sound


def test_a_call_waits_only_for_its_own_outputs(done: SimpleQueue[OutputBatch]) -> None:
    broker = Broker(q=0, other=9)
    sender = outputs(broker, done)
    blocked, sending, silent = batch("a"), batch("b", queue="other"), batch()
    blocked.calls = [call_of("tasks.receive")]
    sender.publish([blocked, sending, silent])
    assert {done.get(timeout=TIMEOUT) for _ in range(2)} == {sending, silent}
    assert done.empty()
    assert [(wait.queue, wait.sockets) for wait in sender.waits()] == [("q", ("tasks.receive",))]
    broker.make_room("q", 1)
    assert done.get(timeout=TIMEOUT) is blocked
    assert sender.waits() == []


def test_a_waiting_send_that_no_call_holds_becomes_a_repeat(done: SimpleQueue[OutputBatch]) -> None:
    """After a minute the scheduler publishes it, too, and the call must not run twice."""
    broker = Broker(q=0)
    early, of_outcome = batch("early"), batch("of outcome")
    of_outcome.calls = [call_of("tasks.load")]
    outputs(broker, done).publish([early, of_outcome])
    broker.make_room("q", 2)
    messages = [broker.taken.get(timeout=TIMEOUT).message for _ in range(2)]
    assert [(own.id, own.again) for own in messages] == [("early", True), ("of outcome", False)]


def test_the_end_of_a_stream_waits_only_for_its_own_values(done: SimpleQueue[OutputBatch]) -> None:
    broker = Broker(q=0, other=9)
    sender = outputs(broker, done)
    values, ends = [batch("a"), batch("b", queue="other")], [batch(), batch()]
    for own, end in zip(values, ends, strict=True):
        own.stream = call_of("tasks.read")
        own.stream.stream = object()
        end.calls = [own.stream]
    sender.publish(values)
    sender.publish(ends)
    assert [done.get(timeout=TIMEOUT) for _ in range(2)] == [values[1], ends[1]]
    assert done.empty()
    broker.make_room("q", 1)
    assert [done.get(timeout=TIMEOUT) for _ in range(2)] == [values[0], ends[0]]


def test_a_full_part_of_a_queue_holds_back_no_other_priority(
    done: SimpleQueue[OutputBatch],
) -> None:
    class FullForNormal(Broker):
        def _take(self, outgoing: Outgoing) -> tuple[str, str] | None:
            return None if outgoing.message.priority else super()._take(outgoing)

    broker = FullForNormal(q=0)
    sender = outputs(broker, done)
    sender.publish([normal := batch("a")])
    urgent = OutputBatch([], [Outgoing(queue="q", message=replace(message("b"), priority="high"))])
    sender.publish([urgent])
    assert done.get(timeout=TIMEOUT) is urgent
    broker.make_room("q", 1)
    assert done.get(timeout=TIMEOUT) is normal
