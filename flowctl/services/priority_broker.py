"""Priorities on any broker.

A message with another priority than the default of its queue waits in `QUEUE:PRIORITY`.

Such a queue is created for its first message. All who use a `Control` see these parts as one queue,
in the order of their priorities. Only consumers name them, and have a separate prefetch for each.

The successors of a queue whose limits have changed are further parts
(`model/calls/queue_switches.py`).
"""

import itertools
import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from itertools import chain
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from msgspec import structs

from flowctl.base.clock import Clock, OutageWait, during_outage, within
from flowctl.base.system.polling import poll
from flowctl.broker.base import Broker, Depth, Envelope, QueuePosition, QueueSpec
from flowctl.errors import BrokerDenied, FlowError, NotFound, PublishFailed
from flowctl.model.addresses import (
    LEADER_QUEUE,
    QueueName,
    dead_queue,
    priority_of,
    priority_queue,
    successor,
    whole_queue,
)
from flowctl.model.calls.messages import LOW, PRIORITIES, Message, Outgoing, rank_of
from flowctl.model.calls.queue_switches import SEEN_WITHIN, Switches, receiver, with_successors
from flowctl.model.calls.received_messages import ReceivedMessages

if TYPE_CHECKING:
    from flowctl.state.store import Store

log = logging.getLogger(__name__)

KEPT = 10.0
"""Seconds for which a publisher keeps the queue that it has found for a priority."""
_LOOKUP = 1.0
"""Seconds for which a publisher waits for the switches of queues."""
_PAGE = 2000
_priority = attrgetter("message.priority")


class PriorityBroker:
    """The interface `Broker`, which documents the methods, for queues with several parts."""

    def __init__(
        self, broker: Broker, store: Store, clock: Clock, *, has_switches: bool = False
    ) -> None:
        self.physical = broker
        """The broker at which each part is a queue."""
        self._store = store
        self._clock = clock
        self._priorities: Mapping[QueueName, tuple[str, ...]] = {}
        self._routes: dict[tuple[QueueName, str], tuple[QueueName, float]] = {}
        self._switches: Switches = {}
        self._switches_due = -inf if has_switches else inf
        """When a publisher reads the switches again."""

    def __getattr__(self, name: str) -> Any:
        """Return the methods that priorities do not concern."""
        return getattr(self.physical, name)

    # Publishing

    def publish(self, messages: Sequence[Outgoing], *, timeout: float = 30.0) -> None:
        """Publish each message to the part for its priority."""
        try:
            self.physical.publish(self._routed(messages), timeout=timeout)
        except FlowError as error:
            self._forget_routes(error)
            raise

    def publish_soon(self, messages: Sequence[Outgoing]) -> Future[None]:
        """Like `publish`, without waiting, except for a part that must be created."""
        future = self.physical.publish_soon(routed := self._routed(messages))
        if routed is not messages:
            future.add_done_callback(self._forget_routes_after_failure)
        return future

    def _forget_routes_after_failure(self, future: Future[None]) -> None:
        if not future.cancelled() and (error := future.exception()):
            self._forget_routes(error)

    def _forget_routes(self, error: BaseException) -> None:
        self._routes = {}
        is_missing = isinstance(error, PublishFailed) and "unroutable" in error.reasons.values()
        if is_missing and self._switches:  # the queue may have been deleted with its successors
            self._switches_due = -inf

    def _routed(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        if self._clock.monotonic() >= self._switches_due:
            self._read_switches()
        if not (self._switches or any(map(_priority, messages))):
            return messages
        return [
            structs.replace(sent, queue=self._route(sent.queue, sent.message.priority))
            for sent in messages
        ]

    def _read_switches(self) -> None:
        """Keep the known switches if the database does not answer: earlier queues are read, too."""
        now = self._clock.monotonic()
        try:
            with during_outage(OutageWait.NONE), within(_LOOKUP):
                _, self._switches = self._store.queue_parts.read()
        except FlowError:
            self._switches_due = now + KEPT
        else:
            self._switches_due = now + SEEN_WITHIN

    def _route(self, queue: QueueName, priority: str) -> QueueName:
        """Return the queue at the broker that takes the messages of a priority now."""
        part = self._part_for(queue, priority)
        return receiver(part, self._switches, self._clock.now()) if part in self._switches else part

    def _part_for(self, queue: QueueName, priority: str) -> QueueName:
        """Return the part of a queue for a priority.

        Without the database, returns the last known part, or else the queue.
        """
        if priority not in PRIORITIES:
            return queue
        part, until = self._routes.get((queue, priority), (queue, 0.0))
        if self._clock.monotonic() >= until:
            try:
                part = self._provide(queue, priority)
            except FlowError as error:
                log.warning("cannot look up the priorities of queue %s: %s", queue, error)
            self._routes[queue, priority] = part, self._clock.monotonic() + KEPT
        return part

    def _provide(self, queue: QueueName, priority: str) -> QueueName:
        """Return the part of a queue for a priority, which is recorded and created if necessary."""
        records = self._store.queue_traits
        if (owner := records.owner(queue)) is None:
            return queue
        socket, plug = owner
        if rank_of(priority) == rank_of(socket.default_priority(plug)):
            return queue
        if priority not in records.priorities().get(queue, ()):
            records.add(queue, priority)
        part = priority_queue(queue, priority)
        # If this fails, so does the publish, which callers repeat as for other missing queues.
        with suppress(FlowError):
            self._create(QueueSpec.of(part, (plug or socket).spec.queue, dead_queue(socket.queue)))
        return part

    def _create(self, spec: QueueSpec) -> None:
        if self.physical.depth([spec.name]):
            return
        try:
            self.physical.declare([spec])
        except BrokerDenied:  # the scheduler declares it
            any(self.physical.depth([spec.name]) for _ in poll(0.1, attempts=50))

    # Whole queues

    def _read(self, queues: Iterable[QueueName]) -> dict[QueueName, list[QueueName]]:
        """Return the parts of each queue in the order of delivery.

        Without the database, returns those that were known last.
        """
        # A part is not found by its own name, which locks and rights would not recognize.
        names = [name for name in queues if name == whole_queue(name)]
        if names != [LEADER_QUEUE]:  # workers that are cut off from the database read this one
            with suppress(FlowError):
                self._priorities, self._switches = self._store.queue_parts.read()
        return {name: self._known_parts(name) for name in names}

    def _known_parts(self, queue: QueueName) -> list[QueueName]:
        parts = _parts(queue, self._priorities.get(queue, ()))
        if not self._switches:
            return parts
        return [name for part in parts for name in with_successors(part, self._switches)]

    def _all_parts(self, queues: Iterable[QueueName]) -> list[QueueName]:
        return list(chain.from_iterable(self._read(queues).values()))

    def _present_parts(self, queue: QueueName) -> list[QueueName]:
        """Return the parts that exist, or else the queue.

        For a missing queue, the broker then raises `NotFound`.
        """
        if not (parts := self._all_parts([queue])):
            raise NotFound("queue", queue)
        present = self.physical.depth(parts) if parts[1:] else {}
        return [part for part in parts if part in present] or [queue]

    def declare(self, queues: Iterable[QueueSpec]) -> None:
        """Declare these queues with their parts, which have the same limits."""
        self.physical.declare(self._specs_of_parts(queues))

    def adopt(self, queues: Iterable[QueueSpec], *, waits: bool) -> None:
        """Adopt these queues with their parts."""
        self.physical.adopt(self._specs_of_parts(queues), waits=waits)

    def _specs_of_parts(self, queues: Iterable[QueueSpec]) -> list[QueueSpec]:
        """Return the specs of all parts, except of existing ones that keep their former limits."""
        specs = list(queues)
        parts = self._read(spec.name for spec in specs)
        former = [
            name
            for part in self._switches
            if whole_queue(part) in parts
            for name in with_successors(part, self._switches)[:-1]
        ]
        kept = self.physical.depth(former) if former else {}
        return [
            structs.replace(spec, name=part)
            for spec in specs
            for part in parts.get(spec.name, ())
            if part not in kept
        ]

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        """Return the sums of the parts."""
        parts = self._read(queues)
        depths = self.physical.depth(list(chain.from_iterable(parts.values())))
        for name in _divided(parts):
            if of_parts := [depths.pop(part) for part in parts[name] if part in depths]:
                depths[name] = Depth(
                    ready=sum(depth.ready for depth in of_parts),
                    unacked=sum(depth.unacked for depth in of_parts),
                    delayed=sum(depth.delayed for depth in of_parts),
                    consumers=max(depth.consumers for depth in of_parts),
                )
        return depths

    def queues(self) -> list[QueueName]:
        """Return the names of whole queues."""
        return sorted(set(map(whole_queue, self.physical.queues())))

    def peek(self, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
        """Return ready messages, by priority and then oldest first."""
        messages: list[Message] = []
        *first, last = self._present_parts(queue)
        depths = self.physical.depth(first) if first else {}
        for part in first:
            ready = depths.get(part, Depth()).ready
            if offset < ready and len(messages) < limit:
                messages += self.physical.peek(part, limit=limit - len(messages), offset=offset)
            offset = max(0, offset - ready)
        if not messages or len(messages) < limit:
            messages += self.physical.peek(last, limit=limit - len(messages), offset=offset)
        return list(map(_with_whole_origin, messages))

    def newest(self, queue: QueueName, limit: int) -> list[Envelope] | None:
        """Return the last messages of each part."""
        envelopes: list[Envelope] = []
        for part in self._all_parts([queue]):
            if (of_part := self.physical.newest(part, limit)) is None:
                return None
            envelopes += of_part
        return envelopes

    def sample(self, queue: QueueName, limit: int) -> list[Message] | None:
        """Return messages of each part, in proportion to its length."""
        depths = self.physical.depth(self._all_parts([queue]))
        ready = max(1, sum(depth.ready for depth in depths.values()))

        messages: list[Message] = []
        for part, depth in depths.items():
            if (of_part := self.physical.sample(part, limit * depth.ready // ready)) is None:
                return None
            messages += of_part
        return messages

    def browse(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all ready messages in the order of `peek`."""
        for part in self._present_parts(queue):
            for page in self.physical.browse(part):
                yield list(map(_with_whole_origin, page))

    def export(self, queues: Iterable[QueueName], take: Callable[[list[Outgoing]], None]) -> None:
        """Pass copies of all messages to `take`, under the names of their whole queues."""
        self.physical.export(self._all_parts(queues), lambda page: take(list(map(_whole, page))))

    def take_received(self) -> ReceivedMessages:
        """Return what this object has received, under the names of whole queues."""
        received = self.physical.take_received()
        returned = {call: whole_queue(queue) for call, queue in received.returned.items()}
        return structs.replace(
            received, messages=tuple(map(_whole, received.messages)), returned=returned
        )

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        """Return where a message is; those of higher priorities are ahead of it."""
        parts = self._read(queues)
        position = self.physical.locate(message_id, list(chain.from_iterable(parts.values())))
        if position is None or position.queue not in (
            siblings := parts.get(whole_queue(position.queue), [])
        ):
            return position
        ahead = position.ahead
        higher = siblings[: siblings.index(position.queue)]
        if ahead is not None and higher:
            ahead += sum(depth.ready for depth in self.physical.depth(higher).values())
        return structs.replace(position, queue=whole_queue(position.queue), ahead=ahead)

    def purge(self, queue: QueueName) -> int:
        """Remove the ready messages of all parts."""
        return sum(map(self.physical.purge, self._present_parts(queue)))

    def remove(self, queue: QueueName, message_id: str) -> bool:
        """Remove one ready message from its part."""
        return any(self.physical.remove(part, message_id) for part in self._present_parts(queue))

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move ready messages, which keep their priorities."""
        if target != whole_queue(target):
            raise NotFound("queue", target)
        parts = self._present_parts(source)
        count = 0
        if parts == [source] and target in self._priorities and source != target:
            return self._sort_into(source, target, ids, limit)
        for part in parts:
            if not limit or count < limit:
                goal = self._route(target, priority_of(part))
                count += self.physical.move(part, goal, ids=ids, limit=limit and limit - count)
        return count

    def drain(
        self,
        queue: QueueName,
        keep: Callable[[list[Message]], None],
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Drain the parts in the order of `peek`."""

        def keep_whole(messages: list[Message]) -> None:
            keep(list(map(_with_whole_origin, messages)))

        count = 0
        for part in self._present_parts(queue):
            if not limit or count < limit:
                count += self.physical.drain(
                    part, keep_whole, ids=ids, limit=limit and limit - count
                )
        return count

    def _sort_into(
        self, source: QueueName, target: QueueName, ids: Sequence[str] | None, limit: int
    ) -> int:
        """Move messages of all priorities, each to its part of the target."""
        if ids is not None:
            named = set(ids)
            every = chain.from_iterable(self.physical.browse(source))
            chosen = [message for message in every if message.id in named]
            return self._move_each(source, target, chosen[: limit or None])
        count = 0
        while size := min(_PAGE, limit - count if limit else _PAGE):
            moved = self._move_each(source, target, self.peek(source, limit=size))
            count += moved
            if moved < size:
                break
        return count

    def _move_each(self, source: QueueName, target: QueueName, messages: Iterable[Message]) -> int:
        groups = defaultdict[QueueName, list[str]](list)
        for message in messages:
            groups[self._route(target, message.priority)].append(message.id)
        return sum(self.physical.move(source, part, ids=ids) for part, ids in groups.items())

    def delete(self, queue: QueueName, *, if_empty: bool = True) -> bool:
        """Delete all parts; `declare` creates them again."""
        parts = self._present_parts(queue)
        if if_empty and parts[1:] and self.depth([queue]).get(queue, Depth()).total:
            return False
        return all(self.physical.delete(part, if_empty=if_empty) for part in parts)

    def delete_all(self, queues: Iterable[QueueName]) -> int:
        """Delete these queues with their messages, and forget their traits."""
        parts = self._read(queues)
        if divided := _divided(parts):
            self.physical.delete_all(set(self._all_parts(divided)) - set(divided))
        with suppress(FlowError):  # a row that is left only causes empty parts
            self._store.queue_traits.forget(list(parts))
        return self.physical.delete_all(parts)

    def clear(self, queues: Iterable[QueueName]) -> None:
        """Delete these queues with all parts, also those of a database that was replaced."""
        possible = [part for name in queues for part in _parts(name, PRIORITIES)]
        self.physical.clear([name for name in possible if not priority_of(name)])
        present = self.physical.depth(filter(priority_of, possible))
        self.physical.delete_all(present)

        parts = [name for name in possible if not priority_of(name) or name in present]
        for number in itertools.count(2):
            successors = self.physical.depth(successor(part, number) for part in parts)
            if not successors:
                break
            self.physical.delete_all(successors)
            parts = list(successors)


def is_ordered(store: Store, part: QueueName) -> bool:
    """Return whether the order of the messages in a part of a queue decides that of calls.

    Returns False if that is unknown.
    """
    try:
        owner = store.queue_traits.owner(whole_queue(part))
    except FlowError:
        return False
    if owner is None:
        return False
    socket, plug = owner
    return socket.spec.keeps_order and not (plug and plug.spec.gather)


def physical(broker: Broker) -> Broker:
    """Return the broker of a `Control` in which each part of a queue is a separate one."""
    return getattr(broker, "physical", broker)


def _divided(parts: Mapping[QueueName, Sequence[QueueName]]) -> list[QueueName]:
    """Return the queues with several parts."""
    return [queue for queue, of_queue in parts.items() if len(of_queue) > 1]


def _parts(queue: QueueName, priorities: Sequence[str]) -> list[QueueName]:
    """Return the parts of a queue with these priorities, in the order of delivery."""
    if not priorities:
        return [queue]
    parts = [priority_queue(queue, priority) for priority in priorities]
    return [*parts[:-1], queue, parts[-1]] if priorities[-1] == LOW else [*parts, queue]


def _with_whole_origin(message: Message) -> Message:
    """Return a dead letter with the queue of its socket or plug.

    The broker names the part in which it expired.
    """
    origin = whole_queue(message.origin)
    return message if origin == message.origin else structs.replace(message, origin=origin)


def _whole(copy: Outgoing) -> Outgoing:
    return structs.replace(copy, queue=whole_queue(copy.queue))
