"""The request of a task, as Celery's worker makes it, from the input of its call."""

from __future__ import annotations

from typing import Any

from flowctl.portable.celery.messages import CANVAS, HEADERS, unpack_arguments
from flowctl.portable.celery.names import task_id_of
from flowctl.portable.celery.publishing import decode_body, untagged

from ..values import Fault

_DEFAULTS = {**HEADERS, **dict.fromkeys(CANVAS), "is_eager": False}
_TAG = b'"__type__"'


def request_of(value: Any, call: dict[str, Any], body: bytes, app: Any) -> dict[str, Any]:
    """Return the request for an object of arguments, with or without the entry `$celery`."""
    try:
        is_tagged = _TAG in body or "reader" in call
        args, kwargs, entry = unpack_arguments(untagged(value) if is_tagged else value)
        if "body" in entry:
            args, kwargs, canvas = decode_body(entry.pop("body"), app)
            entry.update(canvas)
        delivery = entry.pop("delivery", {})
        custom = entry.pop("headers", {})
        request = {**custom, **_DEFAULTS, "stamps": {}, **entry, "args": args, "kwargs": kwargs}
        task_id = request["id"] = request["id"] or task_id_of(call["id"])
        request["delivery_info"] = {
            "exchange": "",
            "routing_key": call["context"]["socket"].partition(".")[0],
            "priority": None,
            "redelivered": False,
            **delivery,
        }
        request["properties"] = {"correlation_id": task_id, **entry.get("properties", {})}
    except Exception as error:
        message = f"the input is no valid task message: {type(error).__name__}: {error}"
        raise Fault("malformed", message) from error
    request["correlation_id"] = task_id
    request["headers"] = custom
    request["task"] = request["task"] or call["task"]
    request["root_id"] = request["root_id"] or task_id
    request["argsrepr"] = request["argsrepr"] or repr(tuple(args))[:1024]
    request["kwargsrepr"] = request["kwargsrepr"] or repr(kwargs)[:1024]
    return request
