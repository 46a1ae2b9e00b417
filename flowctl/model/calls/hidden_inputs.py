"""Inputs that only their function may see: by `hide_input`, a sender or a parameter's name.

Messages keep the input. Records, failures and screens get a stand-in text instead, with the content
type `HIDDEN`. A record stores that text without a content type, so the call counts as having no
input.
"""

from collections.abc import Sequence
from contextlib import suppress

import msgspec
from msgspec import structs

from flowctl.base import decoding
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import HIDDEN, Value
from flowctl.portable.celery.hidden_arguments import STAND_IN
from flowctl.portable.celery.messages import CELERY
lazy from flowctl.model.calls.secret_parameters import without_secret_arguments

SENDER_OPTIONS = CELERY
"""The key of an input that has options of its sender instead of an argument."""
USUAL_STAND_IN = "(hidden)"
_STAND_IN = Value(USUAL_STAND_IN.encode(), HIDDEN)
_MARK = f'"{STAND_IN}":'.encode()
_CELERY_MARK = f'"{CELERY}":'.encode()


def is_hidden_by_sender(value: Value) -> bool:
    """Return whether an input is, or contains, a Celery task whose sender hides arguments."""
    return _MARK in value.body and _CELERY_MARK in value.body


def shown_input(value: Value, *, hide_input: bool, parameters: Sequence[str] = ()) -> Value:
    """Return an input, or its stand-in if its socket or its sender hides it, or it has a secret.

    `parameters` name the arguments that the input does not name.

    >>> task = Value(b'{"pin": 1234, "$celery": {"$hidden": "() {pin: ...}"}}')
    >>> [shown_input(task, hide_input=key).body for key in (False, True)]
    [b'() {pin: ...}', b'(hidden)']
    """
    if hide_input:
        return _STAND_IN
    if not is_hidden_by_sender(value):
        text = without_secret_arguments(value, parameters)
        return value if text is None else Value(text, HIDDEN)
    with suppress(msgspec.DecodeError, RecursionError, LookupError, TypeError):
        text = decoding.json_value(value.body)[CELERY][STAND_IN]
        return Value(str(text).encode(errors="replace"), HIDDEN)
    return _STAND_IN


def shown_message(message: Message, *, hide_input: bool, parameters: Sequence[str] = ()) -> Message:
    """Return a message with the body that `shown_input` gives it."""
    names = [message.argument] if message.argument else parameters
    shown = shown_input(message, hide_input=hide_input, parameters=names)
    if shown is message:
        return message
    return structs.replace(message, body=shown.body, content_type=HIDDEN)
