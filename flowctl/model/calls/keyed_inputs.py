"""Fingerprints of messages with keys, and the report of a dropped one whose input is new.

Of the messages with one idempotency key, only the first runs. A hash of its input
(`portable/formats/fingerprints.py`) shows whether a later message had other arguments. Arguments
that are sent `together` are separate messages of one call.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime

from msgspec import Raw, json

from flowctl.base.text.formatting import first_of
from flowctl.model.calls.calls import Event
from flowctl.model.calls.canvas import Node, Step, nodes
from flowctl.model.calls.inputs import ARGUMENTS, as_json
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.portable.formats.fingerprints import Fingerprint, fingerprint
from flowctl.portable.formats.references import LARGE, MARK

Fingerprints = dict[CallId, Fingerprint]


def fingerprints_of(messages: Iterable[Message]) -> Fingerprints:
    """Return those of the first attempts with keys, by call.

    A value that is large and not stored has none, since it could not be compared with its stored
    form.
    """
    return {
        message.id: _of_message(message)
        for message in messages
        if message.keyed and message.attempt == 1 and not message.together
        if len(message.body) <= LARGE
    }


def fingerprints_of_send(messages: Sequence[Message]) -> Fingerprints:
    """Return the fingerprints of the messages of one send.

    The arguments of one call count together, as its first message.
    """
    if messages and messages[0].keyed and messages[0].together:
        return {messages[0].id: _of_arguments(messages)}
    return fingerprints_of(messages)


def has_other_arguments(first: Message, repeat: Message) -> bool:
    """Return whether two messages of one call with a key have different inputs."""
    if not repeat.keyed or first.body == repeat.body:
        return False
    one, other = (fingerprints_of([message]).get(message.id) for message in (first, repeat))
    return one is not None and other is not None and one.differs(other)


def is_uncompared(first: Fingerprint, later: Fingerprint) -> bool:
    """Return whether two inputs are equal except for large values, whose contents are not read."""
    return first.stored != later.stored and not first.differs(later)


def has_uncompared_values(first: Message, repeat: Message) -> bool:
    """Return the same as `is_uncompared` for two messages of one call with a key."""
    if not repeat.keyed or MARK not in repeat.body or first.body == repeat.body:
        return False
    one, other = (fingerprints_of([message]).get(message.id) for message in (first, repeat))
    return one is not None and other is not None and is_uncompared(one, other)


def uncompared_values(ids: Iterable[str]) -> str:
    """Return the report that keys were sent again with large values that may differ."""
    return (
        f"the key of call {first_of(sorted(ids))} was used again with a large value of the same "
        "size, which is dropped without a comparison; if it may differ, put a checksum into the key"
    )


def fingerprint_of_canvas(program: Node, value: Value) -> Fingerprint:
    """Return the fingerprint of a canvas's input and of the arguments of its steps.

    The names of sockets may change.
    """
    steps = [node for _, node in nodes(program) if isinstance(node, Step)]
    arguments = [(text or "null").encode() for step in steps for text in (step.args, step.named)]
    return fingerprint(b"[%b]" % b",".join([as_json(value), *arguments]))


def other_arguments(ids: Iterable[str]) -> str:
    """Return the report that the keys of these calls were sent again with other arguments."""
    calls = sorted(ids)
    if len(calls) == 1:
        return (
            f"the key of call {calls[0]} was used again with other arguments, which are dropped; "
            "put what distinguishes the work into the key"
        )
    return (
        f"the keys of {len(calls):,} calls were used again with other arguments, which are dropped "
        f"({first_of(calls)}); put what distinguishes the work into the key"
    )


def reuse_event(call_id: str, network: str, at: datetime, run_id: str = "") -> Event:
    """Return the event for a key that was sent again with other arguments; it quotes no input."""
    return Event(
        id=0,
        at=at,
        kind="call",
        object=call_id,
        action="key reused",
        note=other_arguments([call_id]),
        network=network,
        run_id=run_id,
    )


def _of_message(message: Message) -> Fingerprint:
    if message.argument:
        return _of_arguments([message])
    return fingerprint(as_json(message), is_named=message.content_type == ARGUMENTS)


def _of_arguments(parts: Sequence[Message]) -> Fingerprint:
    named = {part.argument: Raw(as_json(part)) for part in parts}
    return fingerprint(json.encode(named), is_named=True)
