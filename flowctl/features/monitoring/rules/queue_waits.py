"""Decides whether a wait for a full queue is a stall.

It is one if its consumer cannot make room until a person acts.

A consumer that is only slow is healthy, however long its senders wait.
"""

from collections.abc import Callable, Iterator, Sequence
from datetime import datetime

from msgspec import Struct

from flowctl.base.text.formatting import age, first_of
from flowctl.features.monitoring.rules.stalls import (
    BLOCKING,
    NO_CALL,
    Stall,
    long_calls,
    longest_pause,
)
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.fleet import QueueWait, Worker
from flowctl.model.networks.flow import Processor
lazy from flowctl.planning import findings, socket_state


class QueueConsumer(Struct, frozen=True, kw_only=True):
    """The socket that consumes a queue."""

    processor: Processor
    socket: str
    """`processor.socket`."""
    workers: Sequence[Worker]
    is_stalled: bool
    """Whether the calls of its processor are stalled, apart from waits for queues."""


ConsumerOf = Callable[[str], QueueConsumer | None]


def find_stall(
    processor: Processor, workers: Sequence[Worker], consumer_of: ConsumerOf, now: datetime
) -> Stall | None:
    """Return the oldest wait of a processor that will not end by itself.

    Its text ends with the remedy.
    """
    for wait in _waits(workers):
        is_held = all(socket_state.is_held(processor, socket) for socket in wait.sockets or [""])
        if not is_held and (cause := _cause([wait], consumer_of, now)):
            senders = f"outputs of {first_of(wait.sockets)}" if wait.sockets else "outputs"
            text = (
                f"{processor.address} is stalled: {senders} have waited"
                f" {age(wait.since, now)} {findings.FOR_ROOM} {wait.queue}: {cause}"
            )
            return Stall((now - wait.since).total_seconds(), text)
    return None


def _cause(chain: Sequence[QueueWait], consumer_of: ConsumerOf, now: datetime) -> str:
    """Return why the last queue of a chain of waits gets no room, and the remedy.

    The text is empty if it may get room.
    """
    wait = chain[-1]
    seconds = (now - wait.since).total_seconds()
    consumer = consumer_of(wait.queue)
    if consumer is None or seconds < BLOCKING:
        return ""

    if obstacle := _obstacle(consumer, seconds):
        return obstacle
    if seconds < BLOCKING + longest_pause(consumer.processor):
        return ""

    queues = [link.queue for link in chain]
    for further in _blocking_waits(consumer):
        if further.queue in queues:
            return _deadlock(queues[queues.index(further.queue) :])
        if cause := _cause([*chain, further], consumer_of, now):
            return f"{consumer.socket} waits for queue {further.queue}: {cause}"

    return ""


def _obstacle(consumer: QueueConsumer, seconds: float) -> str:
    processor = consumer.processor
    name = processor.address
    request = socket_state.main_obstacle(processor, consumer.socket, among=socket_state.REQUESTS)
    if request:
        return request.finding.sentence
    if consumer.is_stalled:
        return f"its consumer {name} is stalled; flowctl why {name}"
    has_executors = processor.running_concurrency or long_calls(consumer.workers)
    if not has_executors and (processor.error or seconds >= NO_CALL):
        return f"its consumer {name} has no running executor; flowctl why {name}"
    return ""


def _blocking_waits(consumer: QueueConsumer) -> Iterator[QueueWait]:
    """Yield the waits that keep a socket from its next call.

    There are none while a call that may end occupies it.
    """
    waits = _waits(consumer.workers)
    senders = {socket for wait in waits for socket in wait.sockets}
    calls = long_calls(consumer.workers)
    paused_streams = {call.socket for call in calls if call.is_stream and call.socket in senders}
    working = {call.socket for call in calls} - paused_streams
    busy = sum(worker.busy for worker in consumer.workers)
    is_saturated = busy >= consumer.processor.running_concurrency
    if consumer.socket in working or (working and is_saturated):
        return
    # A paused stream keeps its executor.
    blocking = {consumer.socket, *(paused_streams if is_saturated else ())}
    yield from (wait for wait in waits if not blocking.isdisjoint(wait.sockets))


def _deadlock(queues: Sequence[QueueName]) -> str:
    remedy = "raise or remove the `max_length`"
    if len(queues) == 1:
        return f"deadlock, its consumer waits for room in the same queue; {remedy}"
    names = " and ".join(sorted(queues))
    return f"deadlock, the consumers of {names} wait for each other; {remedy} of one of them"


def _waits(workers: Sequence[Worker]) -> list[QueueWait]:
    """Return one wait for each queue, oldest first.

    The queue has had no room for any worker since then.
    """
    by_queue: dict[QueueName, QueueWait] = {}
    for report in filter(None, (worker.call_report for worker in workers)):
        for wait in report.queue_waits:
            other = by_queue.get(wait.queue, wait)
            by_queue[wait.queue] = QueueWait(
                queue=wait.queue,
                sockets=tuple(sorted({*wait.sockets, *other.sockets})),
                since=max(wait.since, other.since),
            )
    return sorted(by_queue.values(), key=lambda wait: wait.since)
