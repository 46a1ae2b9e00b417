"""Ends the calls whose messages no worker will receive.

Whatever waits for such a call then gets the reason.

Whoever removes messages at the broker calls this, in the transaction that parks them; for accounts
that may only publish, that is the scheduler. It also finds the messages that expired or lost their
consumer (`schedulerd/queues/parking.py`).

The call is recorded as failed or cancelled, and this module sends what a worker would have sent
then: the reply, and the messages for error plugs, gathers and joins. A `Destination` has what that
needs to know about the socket, which may no longer exist.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from functools import cache, partial
from itertools import batched
from typing import Self

from msgspec.structs import replace

from flowctl.base.failpoints import reach
from flowctl.broker.replies import reply_message
from flowctl.errors import BrokerUnavailable, PublishFailed, Refused, StateDenied
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    dead_queue,
    is_dead,
    is_trash,
    live_queue,
    network_of,
    processor_of,
    queue_of,
    queue_prefix,
    split_queue,
    trashed_queue,
    unroutable_queue,
)
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.joining import required_inputs
from flowctl.model.calls.messages import BROKER_REASONS, PURGED, REMOVED, Failure, Message, Outgoing
from flowctl.model.networks.flow import PlugKind, Socket, Track
from flowctl.model.networks.naming import resolve_target, target_in_name, with_queue
from flowctl.planning.unrun_calls import Destination, UnrunCall, given_up, timed_out
from flowctl.services.control import Control
lazy from flowctl.state.calls.unrun_calls import Consequences

log = logging.getLogger(__name__)

BATCH = 500
"""Calls that end in one transaction."""
_BY_BROKER = {
    "expired": "it waited in {} for longer than its ttl",
    "delivery_limit": "it was returned to {} more often than a policy of the broker allows",
    "maxlen": "it was the oldest in {}, whose length a policy of the broker limits",
}


class Endings:
    """Ends the calls of messages that arrive in a parked queue, or in one without a consumer.

    What follows from the ends is sent when the `with` block is left, so `record` needs no broker.
    """

    def __init__(self, control: Control, queue: QueueName, failure: Failure | None = None) -> None:
        """Without a `failure`, the kind of the queue gives the reason."""
        self._control = control
        self._queue = trashed_queue(queue)
        self._failure = failure or _failure_in(queue)
        self._destinations = _Destinations(control, network_of(queue))
        self._outgoing: list[Outgoing] = []
        self._answers: list[tuple[Message, Answer]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        # As repeats: after a long purge, the scheduler has sent the first ones from the outbox.
        _publish(self._control, [sent.as_repeat() for sent in self._outgoing], self._answers)

    def record(self, move: Callable[[], Sequence[Message]]) -> int:
        """End the calls of the messages that `move` returns, in its transaction; count them."""

        def move_and_end() -> tuple[int, list[Consequences]]:
            messages = move()
            return len(messages), [
                self._end(batch) for batch in batched(messages, BATCH, strict=False)
            ]

        try:
            count, ends = self._control.store.traffic.parked.together(move_and_end)
        except StateDenied as error:
            # The account has more rights at the broker than its role has.
            count, ends = len(self._control.store.traffic.parked.together(move)), []
            log.warning("cannot record that the calls in %s have ended: %s", self._queue, error)

        for outgoing, answers in ends:
            self._outgoing += outgoing
            self._answers += [(sent, answer) for sent, answer in answers if sent.reply_to]
        return count

    def _end(self, messages: Sequence[Message]) -> Consequences:
        queue = self._queue
        ending = [end for message in messages if (end := _reason(queue, message, self._failure))]
        if not ending:
            return Consequences([], [])

        cancelled = cancelled_ids(self._control, network_of(queue), [end[0] for end in ending])
        calls = [
            UnrunCall(
                message=message,
                destination=self._destinations.of_message(queue, origin),
                failure=BY_USER if message.id in cancelled else reason,
            )
            for message, origin, reason in ending
        ]
        return self._control.store.traffic.unrun_calls.end_unrun(calls)


def _failure_in(queue: QueueName) -> Failure | None:
    """Return why the calls in a queue that no worker reads have ended; None for dead letters."""
    if is_trash(queue):
        reason = f"a user removed it from {trashed_queue(queue)} to the trash"
        return Failure(type=PURGED, message=reason)
    if is_dead(queue):
        return None
    reason = f"its task or connection was removed; the message stays in {queue}"
    return Failure(type=REMOVED, message=reason)


def deletion(control: Control, queue: QueueName) -> Endings:
    """Return the `Endings` for messages that a user deletes from a queue for good."""
    reason = f"a user removed it from {queue} permanently"
    return Endings(control, queue, Failure(type=PURGED, message=reason))


def end_waiting(control: Control, queue: QueueName, pages: Iterable[Sequence[Message]]) -> None:
    """End the calls of messages that are in a parked queue, or in one without a consumer."""
    _end(control, queue, pages, None)


def cancelled_ids(control: Control, network: str, messages: Sequence[Message]) -> set[str]:
    """Return the IDs of the messages that workers of a network would drop."""
    calls = [Cancellable.of_message(message, Recipient(network)) for message in messages]
    return set(control.store.traffic.cancels.find_cancelled(calls)) if calls else set()


def check_can_end(control: Control, queue: QueueName) -> None:
    """Refuse to delete the messages of a queue for good while one of its workers may be lost.

    Its calls count as running until their leases expire, and cannot end without their messages.
    """
    if is_dead(queue):
        return
    target = destination_of(control, trashed_queue(queue))
    if silent := control.store.traffic.owners.silent_hosts(target.network, target.socket):
        raise Refused(
            f"host {min(silent)} has stopped answering during a call of {target.socket}",
            remedy="delete the messages permanently in two minutes, or keep them in the trash",
        )


def end_cancelled(control: Control, queue: QueueName, pages: Iterable[Sequence[Message]]) -> None:
    """End the cancelled calls among these messages.

    The messages stay in their queue until a worker drops them.
    """
    for page in pages:
        cancelled = cancelled_ids(control, network_of(queue), page)
        if chosen := [message for message in page if message.id in cancelled]:
            _end(control, queue, [chosen], BY_USER)


def end_dropped_steps(control: Control, keys: Sequence[str]) -> int:
    """End the waiting steps of the parts that these confirmed keys close; return their number."""
    stored = control.store.traffic.dropped_steps
    count = 0
    for canvas, paths in stored.find(keys).items():
        for start in range(0, len(paths), BATCH):
            committed = stored.end(canvas, paths[start : start + BATCH])
            outgoing = [sent for steps in committed.next_steps.values() for sent in steps]
            _publish(control, outgoing, committed.answers)
            count += len(committed.won)
    return count


def enforce_deadlines(control: Control) -> float:
    """Close the parts whose deadlines have passed; return the seconds until the next one."""
    deadlines = control.store.traffic.deadlines
    while (left := deadlines.seconds_left()) <= 0:
        deadlines.enforce()
    return left


def give_up(control: Control, queue: QueueName, letters: Sequence[tuple[Call, Message]]) -> None:
    """Let gathers and joins no longer wait for these failed calls of the socket with this queue."""
    network, name = split_queue(queue)
    traffic = control.store.traffic
    if not (letters and traffic.unrun_calls.collectors(network).by_name):
        return

    destinations = _Destinations(control, network)
    if (socket := destinations.sockets.get(name)) is None:
        return

    cancelled = cancelled_ids(control, network, [letter for _, letter in letters])
    ids = [call.id for call, _ in letters]
    fired = traffic.joins.find_fired(ids)
    passed = traffic.streams.passed(ids)
    present_origin = origin_finder(control, queue)
    present = {"network": network, "socket": name, "finished_at": control.clock.now()}

    ends = {
        call.id: given_up(
            letter,
            replace(call, **present),
            destinations.of(present_origin(letter.origin)),
            socket,
            destinations.plugs,
            has_fired=call.id in fired,
            passed=passed[call.id].count,
        )
        for call, letter in letters
        if call.id not in cancelled
    }

    traffic.unrun_calls.give_up(ends)
    _publish(control, [sent for after in ends.values() for sent in after.outgoing], ())


def end_overdue_values(control: Control, socket: Socket) -> float:
    """End a batch of the values whose join has timed out.

    Returns the seconds until the next ones are due.
    """
    timeout = socket.spec.join.timeout
    now = control.clock.now()
    first = control.store.traffic.joins.first_values(queue_of(socket.network, socket.name), BATCH)
    left = {call: timeout - (now - since).total_seconds() for call, since in first}
    if due := [call for call, seconds in left.items() if seconds <= 0]:
        consequences = end_values(control, socket, due)
        reach("scheduler.expired")
        _publish(control, *consequences)
    return max(0.0, min(left.values(), default=timeout))


def end_values(control: Control, socket: Socket, calls: Sequence[str]) -> Consequences:
    """Record the timeout of these values, unless they were used; return what is to be sent."""
    destinations = _Destinations(control, socket.network)
    socket = destinations.sockets.get(socket.name, socket)  # with the parameters of its task
    end = partial(
        timed_out,
        destination=destinations.of(socket.queue),
        join=socket.spec.join,
        needed=required_inputs(socket, destinations.plugs),
        at=control.clock.now(),
    )
    return control.store.traffic.unrun_calls.end_values(calls, end)


def expire(control: Control, queue: QueueName, ids: Sequence[str]) -> None:
    """Make dead letters of expired messages in a socket's queue, as a broker does after a `ttl`."""
    dead = dead_queue(queue)

    def park(messages: list[Message]) -> list[Message]:
        late = [replace(sent, reason="expired", origin=queue, expires=None) for sent in messages]
        control.store.traffic.parked.add([Outgoing(queue=dead, message=sent) for sent in late])
        return late

    def keep(messages: list[Message]) -> None:
        endings.record(partial(park, messages))

    with Endings(control, dead) as endings:
        control.broker.drain(queue, keep, ids=ids, limit=len(ids))


def _end(
    control: Control, queue: QueueName, pages: Iterable[Sequence[Message]], failure: Failure | None
) -> None:
    with Endings(control, queue, failure) as endings:
        for page in pages:
            endings.record(partial(list, page))


def _reason(
    queue: QueueName, message: Message, failure: Failure | None
) -> tuple[Message, QueueName, Failure] | None:
    """Return a message with the queue in which it waited and why it ended.

    Returns None if a worker has ended it.
    """
    if is_dead(queue):
        if message.reason not in BROKER_REASONS:
            return None
        origin = message.origin or live_queue(queue)
        return (
            message,
            origin,
            Failure(type=message.reason, message=_BY_BROKER[message.reason].format(origin)),
        )
    is_unroutable = queue == unroutable_queue(network_of(queue))
    return (message, (is_unroutable and message.origin) or queue, failure) if failure else None


def _publish(
    control: Control, outgoing: Sequence[Outgoing], answers: Sequence[tuple[Message, Answer]]
) -> None:
    """Send replies, and publish messages of the outbox; the scheduler sends those that are left."""
    if replies := [reply_message(sent, answer) for sent, answer in answers if sent.reply_to]:
        control.broker.send_replies(replies)
    if not (outgoing := [sent for sent in outgoing if sent.is_for_broker]):
        return
    try:
        control.broker.publish(outgoing)
    except PublishFailed as error:
        outgoing = [sent for sent in outgoing if sent.message.id not in error.reasons]
    except BrokerUnavailable:
        return
    control.store.traffic.outbox.mark_sent(outgoing)


def destination_of(control: Control, queue: QueueName) -> Destination:
    """Return the socket that the messages of a queue are for, also of dead letters."""
    live = live_queue(queue) if is_dead(queue) else queue
    return _Destinations(control, network_of(queue)).of(live)


def origin_finder(control: Control, socket_queue: QueueName) -> Callable[[QueueName], QueueName]:
    """Return a function that gives the present name of the queue that a dead letter came from.

    The dead letters are those of the socket with `socket_queue`.

    If several objects have had that name, it is the one that leads to the socket, or else the
    socket itself.
    """
    history = control.store.renaming.history()

    @cache
    def find(origin: QueueName) -> QueueName:
        meanings = history.meanings(origin)
        if len(meanings) == 1:
            return meanings[0] or socket_queue
        inbound = {
            plug.queue
            for plug in control.store.flows.plugs()
            if queue_of(*resolve_target(plug.network, plug.spec)) == socket_queue
        }
        return next((name for name in meanings if name in inbound), socket_queue)

    return find


class _Destinations:
    """The sockets that the queues of a network lead to."""

    def __init__(self, control: Control, network: str) -> None:
        flows = control.store.flows
        self._network = network
        self.sockets = {socket.name: socket for socket in flows.sockets(network)}
        self.plugs = flows.plugs(network)
        self._links = control.store.traffic.unrun_calls.plugs_from(network)
        self._tracks = {
            processor.name: processor.spec.track for processor in flows.processors(network)
        }
        self._collectors = control.store.traffic.unrun_calls.collectors(network)
        self._traits = control.store.queue_traits
        self._known: dict[QueueName, Destination] = {}

    def of(self, queue: QueueName) -> Destination:
        """Return the destination of a queue, whose socket or plug may be removed."""
        if queue not in self._known:
            self._known[queue] = self._find(queue)
        return self._known[queue]

    def of_message(self, queue: QueueName, origin: QueueName) -> Destination:
        """Return the destination of a message that has waited in `origin`.

        A dead letter belongs to its socket.
        """
        if not is_dead(queue):
            return self.of(origin)
        socket_queue = live_queue(queue)
        destination = self.of(origin)
        return (
            destination
            if queue_of(self._network, destination.socket) == socket_queue
            else self.of(socket_queue)
        )

    def _find(self, queue: QueueName) -> Destination:
        inbound = next((plug for plug in with_queue(self.plugs) if plug.queue == queue), None)
        name = SocketName(inbound.spec.target if inbound else self._named_socket(queue))
        outbound = [plug for plug in self.plugs if plug.spec.source == name]
        outbound_links = [plug for plug in self._links if plug.spec.source == name]
        socket = self.sockets.get(name)

        return Destination(
            queue=queue,
            network=self._network,
            socket=name,
            track=self._tracks.get(processor_of(name), Track.ALL),
            hide_input=self._hides_input(name),
            parameters=socket.parameters if socket else (),
            error_plugs=[
                plug for plug in (*outbound, *outbound_links) if plug.spec.kind is PlugKind.ERROR
            ],
            collectors=self._collectors,
            is_gather=bool(inbound and inbound.spec.gather),
            waits=required_inputs(socket, self.plugs) if socket and socket.spec.wait_all else (),
            priority=socket.default_priority(inbound) if socket else "",
        )

    def _hides_input(self, name: SocketName) -> bool:
        if socket := self.sockets.get(name):
            return socket.spec.hide_input
        return self._traits.was_hidden(queue_of(self._network, name))

    def _named_socket(self, queue: QueueName) -> str:
        """Return the socket in the name of a queue: its own, or the target of a removed plug."""
        name = queue.removeprefix(queue_prefix(self._network))
        targets = [socket for socket in self.sockets if f"-{socket}." in f"{name}."]
        # A socket is `price.total`; the derived name of a plug is `parse.rows-price.total`.
        if name.count(".") < 2:
            return name
        return max(targets, key=len, default=target_in_name(name))
