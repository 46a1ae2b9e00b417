"""The keys by which a call can be cancelled; `state/calls/cancels.py` lists their forms."""

from __future__ import annotations

from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import FAILURE
from flowctl.model.calls.messages import Message
from flowctl.model.calls.pointers import Pointer, path_text, read_pointer
from flowctl.model.ids import alone, steps_of


def keys_of(call: Message | Call) -> set[str]:
    """Return all keys of a call: its own, and those of its scopes."""
    return {alone(call.id), *scope_keys(call)}


def scope_keys(call: Message | Call) -> list[str]:
    """Return the keys of its run and of the parts around it, except those that it cleans up."""
    pointer = read_pointer(call.canvas) if call.canvas else None
    if isinstance(call, Message):
        cleans_up = call.cleans_up
        if call.content_type == FAILURE:  # that of an inner canvas, which has ended
            pointer = None
    else:
        cleans_up = pointer is not None and pointer.cleans_up
    keys: list[str] = [] if cleans_up else [call.run_id]
    return [*keys, *keys_of_parts(pointer)] if pointer else keys


def keys_of_parts(pointer: Pointer) -> list[str]:
    """Return the keys of the parts around a step; none of them drops a handler."""
    if pointer.is_handler:
        return []
    parts = (path_text(pointer.path[:depth]) for depth in range(len(pointer.path) + 1))
    keys = [steps_of(pointer.canvas, part) for part in parts]
    # Commands of 0.6.0 cancelled a canvas by its plain ID, which may also be that of a run.
    return keys if pointer.cleans_up else [*keys, pointer.canvas]
