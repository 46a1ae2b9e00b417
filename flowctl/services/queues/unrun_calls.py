"""Ends the calls whose messages no worker will receive.

Whatever waits for such a call then gets the reason.

Whoever removes messages at the broker calls this; for accounts that may only publish, that is the
scheduler. It also finds the messages that expired or lost their consumer
(`schedulerd/queues/unrun_calls.py`).

The call is recorded as failed or cancelled, and this module sends what a worker would have sent
then: the reply, and the messages for error plugs, gathers and joins. A `Destination` has what that
needs to know about the socket, which may no longer exist.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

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
    parked_queue,
    processor_of,
    queue_of,
    queue_prefix,
    split_queue,
    trashed_queue,
)
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.joining import required_inputs
from flowctl.model.calls.messages import BROKER_REASONS, PURGED, REMOVED, Failure, Message, Outgoing
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import PlugKind, Socket, Track
from flowctl.model.networks.naming import target_in_name, with_queue
from flowctl.planning.unrun_calls import Destination, UnrunCall, given_up, timed_out
from flowctl.services.control import Control
from flowctl.services.queues.cancelled_runs import cancelled_ids
from flowctl.services.queues.letter_origins import origin_finder

if TYPE_CHECKING:
    from flowctl.state.calls.unrun_calls import Consequences

log = logging.getLogger(__name__)

BATCH = 500
"""Calls that end in one transaction."""
_BY_BROKER = {
    "expired": "it waited in {} for longer than its ttl",
    "delivery_limit": "it was returned to {} more often than a policy of the broker allows",
    "maxlen": "it was the oldest in {}, whose length a policy of the broker limits",
}


def end_purged(control: Control, queue: QueueName, pages: Iterable[Sequence[Message]]) -> None:
    """End the calls of messages that a user deleted from a queue, or moved to this trash."""
    origin = trashed_queue(queue)
    destination = "to the trash" if is_trash(queue) else "permanently"
    _end(
        control,
        origin,
        pages,
        Failure(type=PURGED, message=f"a user removed it from {origin} {destination}"),
    )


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


def end_orphaned(control: Control, queue: QueueName, pages: Iterable[Sequence[Message]]) -> None:
    """End the calls of messages in a queue without a consumer."""
    reason = f"its task or connection was removed; the message stays in {queue}"
    _end(control, queue, pages, Failure(type=REMOVED, message=reason))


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


def end_expired(control: Control, dead: QueueName, pages: Iterable[Sequence[Message]]) -> None:
    """End the calls of those dead letters that the broker made."""
    _end(control, dead, pages, None)


def delete_duplicates(
    control: Control, dead: QueueName, expired: Mapping[CallId, datetime | None], most: int
) -> None:
    """Delete the expired messages, left by a crash, of calls whose functions have returned.

    `expired` tells when each message was sent.
    """
    traffic = control.store.traffic
    started = traffic.calls.find(sorted(traffic.retries.find_started(list(expired))))
    returned = [call for call in started if call.has_returned]

    # Two sends of a Celery task ID can share a record; the letter of the other one stays.
    duplicates = [call.id for call in returned if call.sent_at == expired[call.id]]
    for call_id in duplicates[:most]:
        control.broker.remove(dead, call_id)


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


def expire(control: Control, queue: QueueName, messages: Sequence[Message]) -> None:
    """Make dead letters of expired messages in a socket's queue, as a broker does after a `ttl`."""
    dead = dead_queue(queue)
    letters = [replace(late, reason="expired", origin=queue, expires=None) for late in messages]
    control.broker.publish([Outgoing(queue=dead, message=letter) for letter in letters])
    end_expired(control, dead, [letters])
    for letter in letters:
        control.broker.remove(queue, letter.id)


def _end(
    control: Control, queue: QueueName, pages: Iterable[Sequence[Message]], failure: Failure | None
) -> None:
    """End the calls of these messages with a failure; None is for the broker's dead letters."""
    network = network_of(queue)
    destinations = _Destinations(control, network)

    for page in pages:
        for start in range(0, len(page), BATCH):
            ending = [
                end
                for message in page[start : start + BATCH]
                if (end := _reason(queue, message, failure))
            ]
            if not ending:
                continue

            cancelled = cancelled_ids(control, network, [message for message, _, _ in ending])
            calls = [
                UnrunCall(
                    message=message,
                    destination=destinations.of_message(queue, origin),
                    failure=BY_USER if message.id in cancelled else reason,
                )
                for message, origin, reason in ending
            ]

            try:
                outgoing, answers = control.store.traffic.unrun_calls.end_unrun(calls)
            except StateDenied as error:
                # The account has more rights at the broker than its role has.
                log.warning(
                    "cannot record that the calls of messages in %s have ended: %s", queue, error
                )
                return
            _publish(control, outgoing, answers)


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
    is_parked = queue == parked_queue(network_of(queue))
    return (message, (is_parked and message.origin) or queue, failure) if failure else None


def _publish(
    control: Control, outgoing: Sequence[Outgoing], answers: Sequence[tuple[Message, Answer]]
) -> None:
    """Send replies, and publish messages of the outbox; the scheduler sends those that are left."""
    if replies := [reply_message(sent, answer) for sent, answer in answers if sent.reply_to]:
        control.broker.send_replies(replies)
    if not (outgoing := [sent for sent in outgoing if not sent.delay]):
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
