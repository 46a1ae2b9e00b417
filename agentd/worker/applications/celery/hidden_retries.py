"""Keeps the arguments of a Celery task hidden in a retry, which Celery sends without `argsrepr`."""

from contextlib import suppress

import msgspec
from msgspec import Raw, structs

from agentd.worker.call.sent_calls import Send
from flowctl.base import decoding
from flowctl.model.calls.values import Value
from flowctl.portable.celery.hidden_arguments import STAND_IN
from flowctl.portable.celery.messages import CELERY

_Fields = dict[str, Raw]


def hidden_like(send: Send, given: Value) -> Send:
    """Return a send with the stand-in of the input `given`, if it repeats that task."""
    with suppress(msgspec.DecodeError, KeyError):
        own = decoding.decode(decoding.decode(given.body, _Fields)[CELERY], _Fields)
        arguments = decoding.decode(send.arguments.encode(), _Fields)
        entry = decoding.decode(arguments[CELERY], _Fields)
        if entry["id"] == own["id"]:
            arguments[CELERY] = Raw(msgspec.json.encode({STAND_IN: own[STAND_IN], **entry}))
            return structs.replace(send, arguments=msgspec.json.encode(arguments).decode())
    return send
