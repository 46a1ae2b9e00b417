"""Declares queues and exchanges; shared by publishing, consuming and administration.

A queue that disappears is declared again with the same arguments. The generators are scripts
(`channel_script.py`), and `arguments.py` explains the exchanges. An account `by_network` may lack
the permission to declare: it then waits until the scheduler has done so.
"""

from collections.abc import Sequence
from typing import Any

from pika.exceptions import ChannelClosedByBroker

from flowctl.broker.base import REGISTERED_AFTER, QueueSpec
from flowctl.broker.properties import MAX_SHORT
from flowctl.broker.rabbit.arguments import (
    DUE,
    LOST,
    OVERFLOW,
    REFUSED,
    earlier_arguments,
    mismatch,
    network_exchange,
    queue_arguments,
    refusal,
    socket_exchange,
)
from flowctl.broker.rabbit.channel_script import (
    Script,
    bind,
    declare_exchange,
    declare_queue,
    passive,
    pause,
    together,
)
from flowctl.broker.rabbit.connection import is_missing, is_other
from flowctl.broker.rabbit.ownership import foreign_queue, is_foreign
from flowctl.errors import FlowError
from flowctl.model.addresses import QueueName, first_queue

APPEARANCE_CHECKS = 50
"""Number of checks for an object that the scheduler declares."""
APPEARANCE_PAUSE = 0.1
"""Seconds between those checks."""
MANY_QUEUES = 16
CHANNELS = 4
"""Channels that declare many queues: a new queue waits for the server's disk several times."""
_DOTS_OF_SOCKETS = 2
DELETION_CHECKS = 10
"""Number of checks whether a queue was deleted, after its consumers were cancelled."""
DELETION_PAUSE = 0.1
"""Seconds between those checks."""


class Topology:
    """What this broker object declared."""

    def __init__(self, *, by_network: bool = False, by_socket: bool = False) -> None:
        self.by_network = by_network
        """Whether this user may use only the exchanges of networks."""
        self.exchange_of = socket_exchange if by_socket else network_exchange
        """Returns the exchange through which such a user reaches a queue."""
        self.specs: dict[QueueName, QueueSpec] = {}
        """The last declaration by queue name."""

    def why_refused(self, queue: QueueName) -> str:
        """Return why a publish to `queue` was refused."""
        spec = self.specs.get(queue)
        return "refused" if spec is not None and not spec.max_length else "full"


def declare(specs: Sequence[QueueSpec], *, by_network: bool = False) -> Script[None]:
    """Declare queues; with `by_network`, use only the exchanges of their networks.

    Raises:
        QueueMismatch: one exists with other arguments; all others were declared.
        ForeignQueue: one belongs to another application; all others were declared.
    """
    for exchange in sorted({network_exchange(spec.name) for spec in specs}):
        yield from _network_exchange(exchange, by_network=by_network)
    fresh = False if by_network else (yield from _declare_due_route())

    errors: list[FlowError] = []
    if len(specs) < MANY_QUEUES:
        fresh |= yield from _declare_queues(specs, errors, by_network=by_network)
    else:
        shares = [specs[first::CHANNELS] for first in range(CHANNELS)]
        scripts = [_declare_queues(share, errors, by_network=by_network) for share in shares]
        fresh |= any((yield from together(scripts)))

    if fresh:
        yield pause(REGISTERED_AFTER)
    if errors:
        raise errors[0]


def _declare_queues(
    specs: Sequence[QueueSpec], errors: list[FlowError], *, by_network: bool
) -> Script[bool]:
    """Declare and bind queues; return whether one is new, and add to `errors`, the worst first."""
    fresh = False
    for spec in specs:
        try:
            fresh |= yield from _create_or_keep(spec, seems_new=fresh)
        except ChannelClosedByBroker as error:
            if by_network and error.reply_code == REFUSED and (yield from _appears(spec.name)):
                continue
            if (yield from _is_foreign(spec.name, error)):
                errors.insert(0, foreign_queue(spec.name))
                continue
            errors.append(mismatch(spec.name, error.reply_text))
        yield from _bind(spec.name, by_network=by_network)
    return fresh


def adopt(specs: Sequence[QueueSpec], *, waits: bool, by_network: bool = False) -> Script[None]:
    """Check queues that the scheduler declares, and `declare` those that are missing or differ.

    With `waits`, missing queues are left to the scheduler until one fails to appear: two processes
    that create the same queues take longer than one.
    """
    others = []
    has_waited = False
    for spec in specs:
        exists = yield from _exists(spec.name)
        if waits and not exists:
            exists = yield from _appears(spec.name)
            has_waited |= exists
            waits = exists
        if not (exists and (yield from _has_arguments(spec))):
            others.append(spec)
    if has_waited:
        yield pause(REGISTERED_AFTER)
    if others:
        yield from declare(others, by_network=by_network)


def _has_arguments(spec: QueueSpec) -> Script[bool]:
    """Return whether an existing queue is as desired, and so not another application's.

    AMQP can compare arguments only by a declaration, which then changes nothing.
    """
    try:
        yield declare_queue(spec.name, queue_arguments(spec))
    except ChannelClosedByBroker:
        return False
    return True


def _is_foreign(queue: QueueName, error: ChannelClosedByBroker) -> Script[bool]:
    """Return whether a queue with other arguments is another application's, or raise a refusal."""
    if not is_other(error):
        raise refusal(queue, error.reply_code, error.reply_text) from error
    return (yield from is_foreign(queue))


def ensure(queue: QueueName, spec: QueueSpec | None, *, cancelled: bool = False) -> Script[bool]:
    """Return whether `queue` exists, after declaring it as `spec` if it did not.

    Where the broker has `cancelled` its consumers, the queue is probably being deleted: it exists
    for some moments more, and consuming from it then would close the channel.
    """
    for _ in range(DELETION_CHECKS if cancelled else 0):
        if not (yield from _exists(queue)):
            break
        yield pause(DELETION_PAUSE)
    if (yield from _exists(queue)):
        return True
    if spec is None:
        return False
    yield from declare([spec])
    return True


def _exists(queue: QueueName) -> Script[bool]:
    try:
        yield passive(queue)
    except ChannelClosedByBroker as error:
        if is_missing(error):
            return False
        # From 4.2.6 on, the question is refused to users without any right to the queue. Consuming
        # is refused to them in every release, and is tried again until they get the right.
        if error.reply_code != REFUSED:
            raise refusal(queue, error.reply_code, error.reply_text) from error
    return True


def _bind(queue: QueueName, *, by_network: bool) -> Script[None]:
    yield bind(queue, network_exchange(queue), queue)
    if not by_network:
        yield bind(queue, DUE, queue)


def _bind_for_callers(queue: QueueName) -> Script[None]:
    """Bind a queue to the exchange of its socket, if an account has needed one."""
    # The dead letters of a plug have as many dots, but can have a longer name than any socket.
    if queue.count(".") != _DOTS_OF_SOCKETS or len(socket_exchange(queue)) > MAX_SHORT:
        return
    try:
        yield bind(queue, socket_exchange(queue), queue)
    except ChannelClosedByBroker as error:
        if not is_missing(error) and error.reply_code != REFUSED:
            raise


def _appears(queue: QueueName) -> Script[bool]:
    """Return whether a queue exists, after giving the scheduler time to declare it."""
    for _ in range(APPEARANCE_CHECKS):
        try:
            yield passive(queue)
        except ChannelClosedByBroker as error:
            if not is_missing(error):
                return False
        else:
            return True
        yield pause(APPEARANCE_PAUSE)
    return False


def _create(name: QueueName, arguments: dict[str, Any], *, seems_new: bool = False) -> Script[bool]:
    """Declare a queue; True if it is new, so that a crash of the broker may still empty it.

    One that `seems_new` is treated as new: the question for a missing queue costs a channel.
    """
    fresh = seems_new
    try:
        if not seems_new:
            yield passive(name)
    except ChannelClosedByBroker as error:
        if not is_missing(error):
            raise
        fresh = True
    yield declare_queue(name, arguments)
    if fresh or name != first_queue(name):  # a scheduler may have died before it bound a successor
        yield from _bind_for_callers(name)
    return fresh


def _create_or_keep(spec: QueueSpec, *, seems_new: bool) -> Script[bool]:
    """Declare a queue as `_create` does; one that an earlier release declared is kept."""
    arguments = queue_arguments(spec)
    earlier = earlier_arguments(spec)
    try:
        return (yield from _create(spec.name, arguments, seems_new=seems_new))
    except ChannelClosedByBroker as error:
        if earlier == arguments or not is_other(error) or OVERFLOW not in error.reply_text:
            raise
    return (yield from _create(spec.name, earlier))


def _network_exchange(name: str, *, by_network: bool) -> Script[None]:
    """Declare the exchange of a network, or wait until the scheduler has done that."""
    for _ in range(APPEARANCE_CHECKS if by_network else 1):
        try:
            yield lambda channel, callback: channel.exchange_declare(
                name, passive=True, callback=callback
            )
        except ChannelClosedByBroker as error:
            if not is_missing(error):
                raise
        else:
            return
        if by_network:
            yield pause(APPEARANCE_PAUSE)
    yield declare_exchange(name, "direct")


def _declare_due_route() -> Script[bool]:
    """Declare the route for messages that earlier releases delayed; return True if it is new."""
    yield declare_exchange(DUE, "direct", {"alternate-exchange": LOST})
    yield declare_exchange(LOST, "fanout")
    fresh = yield from _create(LOST, queue_arguments(QueueSpec(name=LOST)))
    yield bind(LOST, LOST, "")
    return fresh
