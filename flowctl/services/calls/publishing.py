"""Publishes the messages of a sender to the queue of a socket, in confirmed batches."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from itertools import islice

from flowctl.broker.properties import encode_all, to_properties
from flowctl.clock import time_left, until_deadline, within
from flowctl.errors import (
    FULL,
    BrokerDenied,
    BrokerUnavailable,
    Denied,
    PublishFailed,
    StateDenied,
    Unavailable,
)
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster.access import DAEMONS, LIMITED, Right, Role
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.system.backoff import Backoff
from flowctl.system.polling import poll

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


def publish(
    control: Control,
    socket: Socket,
    made: Sequence[Message],
    *,
    delay: float = 0.0,
    meanwhile: Callable[[], object] | None = None,
    may_be_offered: bool = False,
) -> None:
    """Send messages, and return when they are durable; `meanwhile` is called before waiting for that.

    `meanwhile` returns whether the reply has arrived. With a `delay` in seconds, they wait in the database. If a
    message `may_be_offered` to its consumer, this also returns when its outcome is recorded.

    Raises:
        PublishFailed: the queue refused some; `accepted` names those that it took.
    """
    control.may_send(socket.network, socket.name)
    _prepare_urgency(control, socket, made)
    if not (made and (made[0].tags or socket.spec.tags)):
        _deliver(control, socket, made, delay, meanwhile, may_be_offered)
        return
    from flowctl.services.records import tags  # its imports take time

    size = len(made) if delay else _TAGGED_AT_ONCE  # timers are stored all or none
    for start in range(0, len(made), size):
        try:
            with tags.recording(
                control, socket, made[start : start + size], delay, meanwhile
            ) as some:
                _deliver(control, socket, some, delay, meanwhile, may_be_offered)
        except PublishFailed as error:
            error.accepted = (*(message.id for message in made[:start]), *error.accepted)
            raise


def _deliver(
    control: Control,
    socket: Socket,
    made: Sequence[Message],
    delay: float,
    meanwhile: Callable[[], object] | None,
    may_be_offered: bool,
) -> None:
    outgoing = [Outgoing(queue=socket.queue, message=message, delay=delay) for message in made]
    if delay:
        _set_timers(control, outgoing)
        return
    outgoing = _offer(control, outgoing) if may_be_offered else outgoing
    try:
        reasons, left = _publish_batches(control, outgoing, meanwhile)
    except BrokerDenied:
        _refuse_without_right(control, socket.network)
        raise
    if "unroutable" in reasons.values():
        # Nobody has used the queue yet. It is made only now, as it nearly always is there.
        queues.declare(control, queues.socket_specs(socket))
        reasons, left = _republish(control, outgoing, reasons, left, ("unroutable",))
    # RabbitMQ refuses messages while another process creates the queue, exactly as if it were full.
    if _is_refused(reasons) and not socket.spec.queue.max_length:
        # The first attempt was made above.
        for _ in islice(poll(_CREATION_PAUSES, attempts=5, timeout=until_deadline()), 1, None):
            reasons, left = _republish(control, outgoing, reasons, left, FULL)
            if not _is_refused(reasons):
                break
    if reasons:
        unpublished = reasons.keys() | {sent.message.id for sent in left}
        accepted = tuple(message.id for message in made if message.id not in unpublished)
        raise PublishFailed(reasons, accepted=accepted)


def _prepare_urgency(control: Control, socket: Socket, made: Sequence[Message]) -> None:
    """Let the scheduler look for expired messages; refuse a priority to an account that reaches only plain queues."""
    if not (made and (made[0].priority or made[0].expires)):
        return
    # Messages are accepted while the database is unavailable; workers check the expiry in any case.
    with suppress(Unavailable), within(_NOTE_TIMEOUT):
        own = control.store.accounts.cached
        if made[0].priority and own and own.role is Role.CALLER:
            remedy = "set `priority` on the socket, or call it over HTTP"
            raise Denied(f"{own.name} is a caller, and cannot set a priority", remedy=remedy)
        if made[0].expires:
            control.store.queue_traits.note_expiring(socket.queue)


def _is_refused(reasons: Mapping[str, str]) -> bool:
    return any(why in FULL for why in reasons.values())


def _set_timers(control: Control, outgoing: Sequence[Outgoing]) -> None:
    """Store delayed messages, or none of them if a broker would refuse one when it is due."""
    _, reasons = encode_all(outgoing, lambda delayed: to_properties(delayed.message))
    if reasons:
        raise PublishFailed(reasons)
    try:
        control.store.timers.add(outgoing)
    except StateDenied:
        _refuse_without_right(control, queues.network_of(outgoing[0].queue))
        raise


def _offer(control: Control, outgoing: list[Outgoing]) -> list[Outgoing]:
    """Offer a single message to its consumer; return what is left to publish."""
    if len(outgoing) != 1:
        return outgoing
    left = control.broker.offer(outgoing[0])
    return [] if left is None else [left]


def _republish(
    control: Control,
    outgoing: Sequence[Outgoing],
    reasons: dict[str, str],
    left: Sequence[Outgoing],
    temporary: Collection[str],
) -> tuple[dict[str, str], Sequence[Outgoing]]:
    """Repeat the messages that were refused for a temporary reason; return the same as `_publish_batches`."""
    again = [sent for sent in outgoing if reasons.get(sent.message.id) in temporary]
    others = {id_: why for id_, why in reasons.items() if why not in temporary}
    refused, untried = _publish_batches(control, again if others else [*again, *left])
    return refused | others, [*untried, *(left if others else ())]


def _refuse_without_right(control: Control, network: str) -> None:
    """Raise `BrokerDenied` in terms of rights if the account may not send to a network."""
    own = None
    with suppress(Unavailable):
        own = control.store.accounts.current()
    if own is not None and own.role not in DAEMONS | LIMITED and not own.may(Right.SEND, network):
        raise BrokerDenied(
            f'{own.name} lacks the right "send"',
            remedy=f"an administrator can grant it: flowctl user update {own.name} --grant send",
        )


def _publish_batches(
    control: Control, outgoing: Sequence[Outgoing], meanwhile: Callable[[], object] | None = None
) -> tuple[dict[str, str], Sequence[Outgoing]]:
    """Publish in batches until one is refused; return the reasons, and the messages not sent."""
    under_way: deque[Future[None]] = deque()
    reasons: dict[str, str] = {}
    begin = 0
    while under_way or (begin < len(outgoing) and not reasons):
        if begin < len(outgoing) and len(under_way) < AHEAD and not reasons:
            under_way.append(control.broker.publish_soon(outgoing[begin : begin + BATCH]))
            begin += BATCH
        elif meanwhile is not None:
            meanwhile()
            meanwhile = None
        else:
            reasons |= _await_refusals(under_way.popleft())
    return reasons, outgoing[begin:]


def _await_refusals(batch: Future[None]) -> dict[str, str]:
    """Wait until a batch is confirmed; return the reasons for refused messages.

    Raises:
        BrokerUnavailable: that did not happen in time.
    """
    timeout = time_left(PUBLISH_TIMEOUT) + GRACE
    try:
        batch.result(timeout)
    except PublishFailed as error:
        return error.reasons
    except TimeoutError as error:
        batch.cancel()
        raise BrokerUnavailable(f"the broker did not confirm within {timeout:g} s") from error
    return {}
