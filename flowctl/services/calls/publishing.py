"""Publishes the messages of a sender to the queue of a socket, in confirmed batches.

An error reports the `SendOutcome` of each message: the broker has confirmed the message, may have
received it, or has not.
"""

import copy
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from itertools import islice

from msgspec import structs

from flowctl.base.clock import time_left, until_deadline, within
from flowctl.base.config.addresses import caller_in
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.broker.properties import encode_all, to_properties
from flowctl.errors import (
    FULL,
    BrokerDenied,
    BrokerUnavailable,
    Denied,
    FlowError,
    PublishFailed,
    StateDenied,
    Unavailable,
    Unsynced,
)
from flowctl.model.addresses import network_of
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster.access import DAEMONS, LIMITED, Right, Role
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
from flowctl.services.outages import (
    committing,
    needing_database,
    sending,
)
lazy from flowctl.services.queues import queues
lazy from flowctl.services.records import tags

BATCH = 500
"""Messages per batch."""
AHEAD = 4
"""Maximum number of unconfirmed batches."""
PUBLISH_TIMEOUT = 60.0
"""Seconds until a batch must be confirmed if the caller set no deadline."""
GRACE = 1.0
"""Seconds more for the broker to report why it confirmed nothing in time."""
_TAGGED_AT_ONCE = 2 * BATCH
"""Messages whose tags are recorded together, while workers run the earlier ones."""
_NOTE_TIMEOUT = 2.0
_CREATION_PAUSES = Backoff(0.05, 1.2, factor=4.0)
"""Seconds before each further attempt at a queue without a limit that refuses messages."""
_ATTEMPTS_OF_CALLERS = 15
"""At a missing queue; they take about as many seconds."""


def publish(
    control: Control,
    socket: Socket,
    made: Sequence[Message],
    *,
    delay: float = 0.0,
    meanwhile: Callable[[], object] | None = None,
) -> None:
    """Send messages, and return when they are durable.

    `meanwhile` is called before waiting for that, and returns whether the reply has arrived. With a
    `delay` in seconds, the messages wait in the database.

    Raises:
        PublishFailed: the queue refused some. This and all other errors have the `outcomes` of the
            messages.
    """
    with sending(control, len(made)):
        try:
            _publish_with_tags(control, socket, _with_sender(control, made), delay, meanwhile)
        except FlowError as error:
            error.note_send([message.id for message in made])
            raise


def _with_sender(control: Control, made: Sequence[Message]) -> Sequence[Message]:
    """Return the messages of a caller with its name, by which it may read their records."""
    # The URL names the account also while the database is unavailable.
    if name := caller_in(control.settings.broker):
        return [structs.replace(message, sender=name) for message in made]
    return made


def check(control: Control, socket: Socket, messages: Sequence[Message]) -> None:
    """Raise what `publish` would for messages that a transaction is going to store instead."""
    control.may_send(socket.network, socket.name)
    _prepare_urgency(control, socket, messages)
    _refuse_unencodable([Outgoing(queue=socket.queue, message=message) for message in messages])


def _refuse_unencodable(outgoing: Sequence[Outgoing]) -> None:
    _, reasons = encode_all(outgoing, lambda sent: to_properties(sent.message))
    if reasons:
        raise PublishFailed(reasons)


def publish_stored(
    control: Control, outgoing: Sequence[Outgoing], sockets: Sequence[Socket]
) -> None:
    """Publish messages of the outbox; the scheduler sends those that fail now, and delayed ones."""
    with suppress(Unavailable):  # they are accepted
        _publish_stored(control, [sent for sent in outgoing if not sent.delay], sockets)


def _publish_stored(
    control: Control, outgoing: Sequence[Outgoing], sockets: Sequence[Socket]
) -> None:
    for start in range(0, len(outgoing), BATCH):
        batch = outgoing[start : start + BATCH]
        refused = _try_publish(control, batch)
        if "unroutable" in refused.values():
            # The queue does not exist yet. That is rare, so it is declared only now.
            queues.declare(
                control,
                [socket_spec for socket in sockets for socket_spec in queues.socket_specs(socket)],
            )
            refused = _try_publish(control, batch)
        control.store.traffic.outbox.mark_sent(
            [message for message in batch if message.message.id not in refused]
        )


def _try_publish(control: Control, outgoing: Sequence[Outgoing]) -> dict[str, str]:
    try:
        control.broker.publish(outgoing, timeout=time_left(PUBLISH_TIMEOUT))
    except PublishFailed as error:
        return error.reasons
    except BrokerUnavailable as error:
        return {message.message.id: str(error) for message in outgoing}
    return {}


def _publish_with_tags(
    control: Control,
    socket: Socket,
    messages: Sequence[Message],
    delay: float,
    meanwhile: Callable[[], object] | None,
) -> None:
    control.may_send(socket.network, socket.name)
    _prepare_urgency(control, socket, messages)
    if not (messages and (messages[0].tags or socket.spec.tags)):
        _deliver(control, socket, messages, delay, meanwhile)
        return

    size = len(messages) if delay else _TAGGED_AT_ONCE  # timers are stored all or none
    for start in range(0, len(messages), size):
        try:
            with tags.recording(
                control, socket, messages[start : start + size], delay, meanwhile
            ) as batch:
                _deliver(control, socket, batch, delay, meanwhile)
        except FlowError as error:
            error.accepted = (*(message.id for message in messages[:start]), *error.accepted)
            raise


def _deliver(
    control: Control,
    socket: Socket,
    messages: Sequence[Message],
    delay: float,
    meanwhile: Callable[[], object] | None,
) -> None:
    """Store delayed messages, or publish others; an error reports which were accepted."""
    outgoing = [Outgoing(queue=socket.queue, message=message, delay=delay) for message in messages]
    if delay:
        _set_timers(control, outgoing)
        return

    if not outgoing:
        return

    progress = _Progress(control)
    try:
        _publish_all(control, socket, outgoing, progress, meanwhile)
    except FlowError as error:
        ids = [message.id for message in messages]
        error.accepted = tuple(id_ for id_ in ids if id_ in progress.accepted)
        doubtful = progress.unconfirmed - progress.accepted
        error.unconfirmed = tuple(id_ for id_ in ids if id_ in doubtful)
        if isinstance(error, BrokerDenied) and not error.may_be_accepted:
            _refuse_without_right(control, socket.network)
        raise


def _publish_all(
    control: Control,
    socket: Socket,
    outgoing: Sequence[Outgoing],
    progress: _Progress,
    meanwhile: Callable[[], object] | None,
) -> None:
    progress.publish(outgoing, meanwhile)
    if not progress.reasons:
        return
    if "unroutable" in progress.reasons.values():
        _repeat_with_queue(control, socket, outgoing, progress)
    # RabbitMQ refuses messages while another process creates the queue, exactly as if it were full.
    if _is_refused(progress.reasons) and not socket.spec.queue.max_length:
        # The first attempt was made above.
        for _ in islice(poll(_CREATION_PAUSES, attempts=5, timeout=until_deadline()), 1, None):
            progress.repeat(outgoing, FULL)
            if not _is_refused(progress.reasons):
                break
    if progress.reasons:
        raise PublishFailed(progress.reasons)


def _repeat_with_queue(
    control: Control, socket: Socket, outgoing: Sequence[Outgoing], progress: _Progress
) -> None:
    """Publish again once a missing queue exists; it is made only now, as it nearly always does."""
    attempts = 1
    try:
        # Not in an outage, in which the socket may be one that was removed since it was read.
        with needing_database(control, f"{socket.name} has no queue, and to create it"):
            queues.declare(control, queues.socket_specs(socket))
    except StateDenied:  # a caller must wait until the scheduler has seen the change
        attempts = _ATTEMPTS_OF_CALLERS

    for _ in poll(_CREATION_PAUSES, attempts=attempts, timeout=until_deadline()):
        progress.repeat(outgoing, ("unroutable",))
        if "unroutable" not in progress.reasons.values():
            return


def _prepare_urgency(control: Control, socket: Socket, messages: Sequence[Message]) -> None:
    """Note that messages expire, and refuse a priority to an account that may not set one.

    The scheduler then looks for the expired messages. A caller reaches only plain queues.
    """
    if not (messages and (messages[0].priority or messages[0].expires)):
        return
    # Messages are accepted while the database is unavailable; workers check the expiry in any case.
    with suppress(Unavailable), within(_NOTE_TIMEOUT):
        account = control.store.accounts.cached
        if messages[0].priority and account and account.role is Role.CALLER:
            remedy = "set `priority` on the task, or call it over HTTP"
            raise Denied(f"{account.name} is a caller, and cannot set a priority", remedy=remedy)
        if messages[0].expires:
            control.store.queue_traits.note_expiring(socket.queue)


def _is_refused(reasons: Mapping[str, str]) -> bool:
    return any(why in FULL for why in reasons.values())


def _set_timers(control: Control, outgoing: Sequence[Outgoing]) -> None:
    """Store delayed messages, or none of them if a broker would refuse one when it is due."""
    _refuse_unencodable(outgoing)
    ids = [delayed.message.id for delayed in outgoing]
    try:
        with needing_database(control, "a delay"), committing(ids):
            control.store.timers.add(outgoing)
    except StateDenied:
        _refuse_without_right(control, network_of(outgoing[0].queue))
        raise


def _refuse_without_right(control: Control, network: str) -> None:
    """Raise `BrokerDenied` in terms of rights if the account may not send to a network."""
    account = None
    with suppress(Unavailable):
        account = control.store.accounts.current()
    if (
        account is not None
        and account.role not in DAEMONS | LIMITED
        and not account.may(Right.SEND, network)
    ):
        raise BrokerDenied(
            f'{account.name} lacks the right "send"',
            remedy="an administrator can grant it: "
            f"flowctl user update {account.name} --grant send",
        )


class _Progress:
    """Publishes messages in batches, and knows what has become of each."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self.accepted: set[str] = set()
        self.unconfirmed: set[str] = set()
        self.reasons: dict[str, str] = {}
        """Why the queue has refused messages, by ID."""

    def publish(
        self, outgoing: Sequence[Outgoing], meanwhile: Callable[[], object] | None = None
    ) -> None:
        """Publish until a batch fails, and wait for all that are under way.

        Raises:
            FlowError: the error of the first batch that failed for another reason than a refusal.
        """
        under_way: deque[tuple[Sequence[Outgoing], Future[None]]] = deque()
        errors: list[FlowError] = []
        begin = 0

        while under_way or (begin < len(outgoing) and not errors):
            if begin < len(outgoing) and len(under_way) < AHEAD and not errors:
                batch = outgoing[begin : begin + BATCH]
                begin += BATCH
                try:
                    under_way.append((batch, self._control.broker.publish_soon(batch)))
                except FlowError as error:
                    errors.append(error)
            elif meanwhile is not None:
                meanwhile()
                meanwhile = None
            elif failure := self._await_batch(*under_way.popleft()):
                errors.append(failure)

        for failure in errors:
            if not isinstance(failure, PublishFailed):
                raise failure

    def repeat(self, outgoing: Sequence[Outgoing], temporary: Collection[str]) -> None:
        """Publish the messages that were refused for a temporary reason.

        If there are no other refusals, the messages that were not tried yet are published too.
        """
        again = {id_ for id_, why in self.reasons.items() if why in temporary}
        self.reasons = {id_: why for id_, why in self.reasons.items() if id_ not in again}
        if not self.reasons:
            again |= {sent.message.id for sent in outgoing} - self.accepted
        self.publish([sent for sent in outgoing if sent.message.id in again])

    def _await_batch(self, batch: Sequence[Outgoing], confirm: Future[None]) -> FlowError | None:
        """Wait until a batch is confirmed; return its error."""
        ids = [sent.message.id for sent in batch]
        timeout = time_left(PUBLISH_TIMEOUT) + GRACE

        try:
            confirm.result(timeout)
        except PublishFailed as error:
            self.reasons |= error.reasons
            self.accepted.update(id_ for id_ in ids if id_ not in error.reasons)
            self.unconfirmed.update(error.unconfirmed)
            return error
        except FlowError as error:
            self.accepted.update(error.accepted)
            self.unconfirmed.update(ids if isinstance(error, Unsynced) else error.unconfirmed)
            return copy.copy(error)  # the sends of other threads may have the same one
        except TimeoutError:
            confirm.cancel()
            self.unconfirmed.update(ids)
            return BrokerUnavailable(f"the broker did not confirm within {timeout:g} s")

        self.accepted.update(ids)
        return None
