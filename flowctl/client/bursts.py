"""Sends the calls that coroutines make at the same moment together, as `send_many` does.

With `asyncio.gather`, each call would otherwise take a thread and a confirm of the broker. A
*burst* has the calls of one turn of an event loop with the same target and options. So no call
waits for further calls, or for the send of another burst. The first call is sent alone, since it is
usually the only one.
"""

import asyncio
import copy
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import NamedTuple

from flowctl.base.clock import within
from flowctl.client.session import ClientSession
from flowctl.errors import FlowError, PublishFailed, TimedOut, Unavailable
from flowctl.model.calls.messages import DEFAULT_OPTIONS, Payload, SendOptions
from flowctl.model.ids import CallId, call_ids
from flowctl.model.networks.flow import Socket
from flowctl.portable.formats.references import LARGE
from flowctl.services.calls import calls
from flowctl.services.calls.replies import PendingCall, to_pending_call
from flowctl.services.outages import sending


class Prepared(NamedTuple):
    """A call that is ready to be sent."""

    session: ClientSession
    record: Socket
    payloads: Sequence[Payload]
    options: SendOptions


class Sent(NamedTuple):
    """A call that its burst has sent."""

    session: ClientSession
    record: Socket
    pending: PendingCall


class Kind(NamedTuple):
    """What all calls of a burst have in common."""

    target: Hashable
    """The task or socket with its options, which have neither a key nor a delay."""
    timeout: float | None
    is_awaited: bool


_Outcome = Sent | FlowError | None
_Member = tuple[Callable[[], Prepared], asyncio.Future[_Outcome]]
_bursts: dict[Hashable, list[_Member]] = {}
"""The open bursts; each belongs to one event loop."""


async def join(kind: Kind, prepare: Callable[[], Prepared]) -> Sent | None:
    """Send a call in a burst; None if it is not sent, and the caller has to send it alone.

    `prepare` runs in a thread.

    Raises:
        FlowError: a server is unavailable, or may have accepted the call.
    """
    loop = asyncio.get_running_loop()
    # A burst is sent in the context of its first call, so the others must have the same span.
    key = (loop, kind, calls.with_current_span(DEFAULT_OPTIONS).traceparent)
    if key not in _bursts:
        _bursts[key] = []
        loop.call_soon(_close, key, kind)
        return None

    future: asyncio.Future[_Outcome] = loop.create_future()
    _bursts[key].append((prepare, future))
    outcome = await future
    if isinstance(outcome, FlowError):
        raise outcome
    return outcome


_sends: set[asyncio.Task[list[_Outcome]]] = set()
"""An event loop has only weak references to its tasks."""


def _close(key: Hashable, kind: Kind) -> None:
    members = [member for member in _bursts.pop(key) if not member[1].cancelled()]
    if not members:
        return

    steps, futures = zip(*members, strict=True)
    send = asyncio.create_task(asyncio.to_thread(_send, kind, steps))
    _sends.add(send)
    send.add_done_callback(partial(_report, futures))


def _report(
    futures: Sequence[asyncio.Future[_Outcome]], send: asyncio.Task[list[_Outcome]]
) -> None:
    _sends.discard(send)
    for place, future in enumerate(futures):
        if future.done():
            continue
        if send.cancelled():
            future.cancel()
        elif error := send.exception():
            future.set_exception(error)
        else:
            future.set_result(send.result()[place])


def _send(kind: Kind, steps: Sequence[Callable[[], Prepared]]) -> list[_Outcome]:
    with within(kind.timeout):
        try:
            with sending():
                prepared = [prepare() for prepare in steps]
        except FlowError as error:
            return [_outcome_of_error(error, CallId("")) for _ in steps]

        plain = {place: one for place, one in enumerate(prepared) if _is_plain(one)}
        sent = _send_plain(list(plain.values()), is_awaited=kind.is_awaited) if plain else []

    outcomes = dict(zip(plain, sent, strict=True))
    return [outcomes.get(place) for place in range(len(steps))]


def _is_plain(call: Prepared) -> bool:
    """Return whether a call is one small message, which can be sent again after a refusal."""
    if call.record.spec.has_period:  # the period chooses the ID, as a key does
        return False
    first, *others = call.payloads
    return not (others or first.argument) and 0 < len(first.body) <= LARGE


def _send_plain(prepared: Sequence[Prepared], *, is_awaited: bool) -> list[_Outcome]:
    session, record, _, options = prepared[0]
    payloads = [call.payloads[0] for call in prepared]
    ids = call_ids(record.scope_of_keys, "", range(len(payloads)))

    def without_reply(call_id: CallId) -> Sent:
        return Sent(session, record, to_pending_call(record, [call_id]))

    try:
        if not is_awaited:
            calls.send(session.control, record, payloads, options, ids=ids)
            return list(map(without_reply, ids))
        pending_calls = session.requester.send_each(record, payloads, options, ids=ids)
    except FlowError as error:
        accepted = set(error.accepted)
        return [
            without_reply(id_) if id_ in accepted else _outcome_of_error(error, id_) for id_ in ids
        ]

    for place, pending in enumerate(pending_calls):
        pending.ahead = place
    return [Sent(session, record, pending) for pending in pending_calls]


def _outcome_of_error(error: FlowError, call_id: CallId) -> FlowError | None:
    """Return the error of a burst as that of one call; None if another call may be its cause."""
    is_unconfirmed = call_id in error.unconfirmed
    if not (is_unconfirmed or isinstance(error, (Unavailable, TimedOut))):
        return None

    own = copy.copy(error)
    own.accepted = ()
    own.unconfirmed = (call_id,) if is_unconfirmed else ()
    if isinstance(own, PublishFailed):
        own.reasons = {id_: why for id_, why in own.reasons.items() if id_ == call_id}
    own.note_send([call_id])
    return own
