"""Fingerprints of sends with keys.

Of the messages with one idempotency key, only the first runs. A hash of its input
(`portable/formats/fingerprints.py`) shows whether a later message is an exact repeat. Arguments
that are sent `together` are separate messages of one call.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Raw, json

from flowctl.model.calls.canvas import Node, Step, nodes
from flowctl.model.calls.inputs import ARGUMENTS, as_json
from flowctl.model.calls.messages import Message, Payload
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, derived_id, keyed_call_id
from flowctl.portable.formats.fingerprints import CHECKSUM_MARK, Fingerprint, fingerprint
from flowctl.portable.tasks.list_keys import item_key

Fingerprints = dict[CallId, Fingerprint]


class KeyUse(NamedTuple):
    """One value that is sent with a key."""

    scope: str
    key: str
    input: Fingerprint
    position: int | None = None
    """In its list; None for a single send."""
    occurrence: int = 0
    """The number of equal values before it in the list."""

    @property
    def single_id(self) -> CallId:
        """The ID of the value if it is sent alone."""
        return keyed_call_id(self.scope, self.key)

    @property
    def item_id(self) -> CallId:
        """The ID of the value if it is sent in a list."""
        return keyed_call_id(self.scope, item_key(self.key, self.input.digest, self.occurrence))


def is_first_send(message: Message) -> bool:
    """Return whether a message has a key, and is neither a retry nor a replay of a call."""
    is_repair = message.attempt > 1 or message.reason or message.replays or message.plug
    return message.keyed and not is_repair


def is_compared(message: Message) -> bool:
    """Return whether a message may be dropped only if its key was used with the same input."""
    return is_first_send(message) and not (_is_one_of_several(message) or message.key_suffices)


def _is_one_of_several(message: Message) -> bool:
    """Return whether other messages have further arguments of its call."""
    return "," in message.together


def fingerprint_of(value: Payload | Message) -> Fingerprint:
    """Return the fingerprint of the input of a call."""
    if value.argument:
        return _of_arguments([value])
    return fingerprint(as_json(value), is_named=value.content_type == ARGUMENTS)


def fingerprints_of(messages: Iterable[Message]) -> Fingerprints:
    """Return those of the messages that are compared, by call."""
    return {message.id: fingerprint_of(message) for message in messages if is_compared(message)}


def fingerprints_of_send(messages: Sequence[Message]) -> Fingerprints:
    """Return the fingerprints of the messages of one send.

    The arguments of one call count together, as its first message.
    """
    if messages and messages[0].keyed and _is_one_of_several(messages[0]):
        return {messages[0].id: _of_arguments(messages)}
    return fingerprints_of(messages)


def has_other_arguments(first: Message, repeat: Message) -> bool:
    """Return whether a second message of a call may be no exact repeat of the first."""
    if not is_compared(repeat) or first.body == repeat.body:
        return False
    return not fingerprint_of(first).matches(fingerprint_of(repeat))


def fingerprints_of_canvases(
    program: Node, values: Iterable[Value], scopes: Mapping[str, str]
) -> list[Fingerprint]:
    """Return the fingerprint of a canvas for each input, with the arguments and tasks of its steps.

    `scopes` has the scope of the keys of each step's socket, which a renaming keeps.
    """
    steps = [node for _, node in nodes(program) if isinstance(node, Step)]
    arguments = [(text or "null").encode() for step in steps for text in (step.args, step.named)]
    shape = [
        f"{depth} {scopes[node.socket] if isinstance(node, Step) else type(node).__name__}"
        for depth, node in nodes(program)
    ]
    tasks = CHECKSUM_MARK + derived_id(*shape)

    inputs = (fingerprint(b"[%b]" % b",".join([as_json(value), *arguments])) for value in values)
    return [given._replace(stored=(*given.stored, tasks)) for given in inputs]


def _of_arguments(parts: Sequence[Payload | Message]) -> Fingerprint:
    named = {part.argument: Raw(as_json(part)) for part in parts}
    return fingerprint(json.encode(named), is_named=True)
