"""The keys by which a call can be cancelled; `state/calls/cancels.py` lists their forms."""

from collections.abc import Iterable
from typing import NamedTuple

from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import FAILURE
from flowctl.model.calls.messages import Message
from flowctl.model.calls.pointers import Pointer, path_text, read_pointer
from flowctl.model.ids import alone, in_network, steps_of


class Recipient(NamedTuple):
    """Where a call runs; workers elsewhere need not confirm its cancellation."""

    network: str = ""
    """Empty if it is unknown."""
    socket: str = ""
    """Empty for any socket of the network."""


ANYWHERE = Recipient()


class Cancellable(NamedTuple):
    """What decides whether a cancellation covers a call.

    The ID alone is enough: the rest is read from the record, and a call without one starts a run.
    """

    id: str
    recipient: Recipient = ANYWHERE
    run_id: str = ""
    canvas: str = ""
    """Its position, as `Pointer.text`."""
    cleans_up: bool | None = None
    """`Message.cleans_up`; None without the message, because a record lacks it."""
    parent: str = ""

    @staticmethod
    def of_message(message: Message, recipient: Recipient) -> Cancellable:
        """Return the call that a message would start."""
        position = _position(message)
        return Cancellable(message.id, recipient, message.run_id, position, message.cleans_up)

    @staticmethod
    def of_record(call: Call, recipient: Recipient | None = None) -> Cancellable:
        """Return a recorded call; `recipient` replaces the names in its record."""
        recipient = recipient or Recipient(call.network, call.socket)
        return Cancellable(call.id, recipient, call.run_id, call.canvas, parent=call.parent)


def keys_of(message: Message) -> set[str]:
    """Return all keys of a message: that of its call, and those of its scopes."""
    return {alone(message.id), *scope_keys(message)}


def scope_keys(message: Message) -> list[str]:
    """Return the `keys_around` the call of a message."""
    return keys_around(message.run_id, _position(message), cleans_up=message.cleans_up)


def keys_around(run_id: str, position: str, *, cleans_up: bool) -> list[str]:
    """Return the keys of a call's run and of the parts around it, except those it cleans up."""
    pointer = read_pointer(position) if position else None
    keys = [] if cleans_up else [run_id]
    return [*keys, *keys_of_parts(pointer)] if pointer else keys


def _position(message: Message) -> str:
    """Return where a message is a step; the failure of an ended inner canvas is no step."""
    return "" if message.content_type == FAILURE else message.canvas


def keys_of_parts(pointer: Pointer) -> list[str]:
    """Return the keys of the parts around a step; none of them drops a handler."""
    if pointer.is_handler:
        return []
    parts = (path_text(pointer.path[:depth]) for depth in range(len(pointer.path) + 1))
    keys = [steps_of(pointer.canvas, part) for part in parts]
    # Commands of 0.6.0 cancelled a canvas by its plain ID, which may also be that of a run.
    return keys if pointer.cleans_up else [*keys, pointer.canvas]


def for_network(keys: Iterable[str], network: str) -> list[str]:
    """Return the keys that apply to a network, in the form that applies to no other.

    >>> for_network(["a1", "shop:a2", "other:a3"], "shop")
    ['shop:a1', 'shop:a2']
    """
    parts = (key.rpartition(":") for key in keys)
    return [in_network(network, name) for prefix, _, name in parts if prefix in ("", network)]
