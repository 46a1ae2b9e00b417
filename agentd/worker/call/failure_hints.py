"""Adds the cause to a failure's message, where the worker knows more than the exception. Pure."""

from __future__ import annotations

from msgspec import structs

from flowctl.model.calls.messages import Failure, Message
from flowctl.model.networks.flow import Socket


def with_hint(failure: Failure, message: Message, socket: Socket) -> Failure:
    """Return a failure that explains why `context.due_at` is None, if that has caused it."""
    if message.due or "NoneType" not in failure.message or "due_at" not in failure.traceback:
        return failure
    hint = "context.due_at is None, because no schedule started this run"
    if hint in failure.message:  # that of a step
        return failure
    if socket.spec.schedule:
        hint += f"; use flowctl schedule fire {socket.name}"
    return structs.replace(failure, message=f"{failure.message} ({hint})")
