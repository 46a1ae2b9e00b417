"""Converts a message that Celery publishes into the input of a call, and back.

`messages.py` describes that input, and its entry `$celery`, which is `entry` here.
"""

from __future__ import annotations

import base64
import json
import logging
from datetime import datetime
from typing import Any, NamedTuple

from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu import compression, serialization
from kombu.utils import json as tagged

from flowctl.portable.celery.hidden_arguments import STAND_IN, stand_in_of
from flowctl.portable.celery.messages import (
    CANVAS,
    CELERY,
    HEADERS,
    REST,
    pack_arguments,
    pack_headers,
)
from flowctl.portable.celery.names import priority_of, socket_of
from flowctl.portable.formats import json_values
from flowctl.portable.formats.function_signatures import signature_of
from flowctl.portable.formats.references import LARGE
from flowctl.portable.tasks.durations import to_delay

JSON = "application/json"
PERSISTENT = 2
"""The usual `delivery_mode`."""
_STORED_ELSEWHERE = {"delivery_info", "priority", "redelivered", *HEADERS}
"""Properties of a message that other parts of the entry have."""
_IDS = ("id", "root_id", "parent_id", "group")
_TEXT = (str, type(None))
REDIS_OPTIONS = ("priority_steps", "queue_order_strategy")
_SHORT = 4096
"""Characters of a body whose `argsrepr` is omitted if it follows from the arguments."""


class TaskMessage(NamedTuple):
    """A task that Celery sends."""

    task: str
    task_id: str
    queue: str
    value: dict[str, Any]
    """The input of its call."""
    priority: str
    eta: datetime | None

    @property
    def socket(self) -> str:
        """The socket of its task in the processor of its queue, which may not exist."""
        return socket_of(self.queue, self.task)

    def delay(self) -> float:
        """Return the seconds from now until it is due.

        Raises:
            ValueError: that is more than 100 years.
        """
        if self.eta is None:
            return 0.0
        return to_delay(max(0.0, (self.eta - datetime.now(self.eta.tzinfo)).total_seconds()))


def parameters_of(task: Any) -> tuple[str, ...]:
    """Return the names of the parameters of a task that take positional arguments."""
    try:
        parameters = signature_of(task.run).parameters.values()
    except (TypeError, ValueError):
        return ()
    return tuple(
        parameter.name
        for parameter in parameters
        if parameter.kind <= parameter.POSITIONAL_OR_KEYWORD
    )


def priority_in(app: Any, number: Any) -> str:
    """Return the priority that a number has by the settings of an application."""
    if number is None:
        return ""
    is_redis = any(name in app.conf.broker_transport_options for name in REDIS_OPTIONS)
    return priority_of(int(number), app.conf.task_default_priority, is_redis=is_redis)


def requires_signatures(app: Any) -> bool:
    """Return whether an application runs only signed tasks, as after `setup_security`."""
    return list(app.conf.accept_content or ()) == ["auth"]


def accepts_json(app: Any) -> bool:
    """Return whether `accept_content` of an application allows JSON."""
    accepted = serialization.prepare_accept_content(app.conf.accept_content)
    return accepted is None or JSON in accepted


def time_of(text: str, app: Any) -> datetime:
    """Return the time in the header `eta` or `expires`."""
    return maybe_make_aware(maybe_iso8601(text), app.timezone)  # type: ignore[no-any-return]


def to_protocol_2(message: dict[str, Any]) -> None:
    """Decompress a message that this process has made; convert a task from protocol 1."""
    headers = message["headers"]
    if method := headers.pop("compression", None):
        message["body"] = compression.decompress(message["body"], method)

    if "task" in headers:
        return

    fields = serialization.loads(
        message["body"], message["content-type"], message["content-encoding"], force=True
    )
    if not (isinstance(fields, dict) and {"task", "id"} <= fields.keys()):
        return

    canvas = {name: fields.pop(name, None) for name in CANVAS}
    body = fields.pop("args", ()), fields.pop("kwargs", {}), canvas
    serializer = serialization.registry.type_to_name[message["content-type"]]
    message["body"] = serialization.dumps(body, serializer)[2]
    headers.update((name, fields[name]) for name in fields.keys() - {"utc", "taskset"})
    headers.setdefault("ignore_result", None)  # the option of the task applies


def task_message(
    message: dict[str, Any], queue: str, app: Any, parameters: tuple[str, ...]
) -> TaskMessage:
    """Return the task in a message of protocol 2, as `Channel.prepare_message` returns it."""
    headers = message["headers"]
    properties = message["properties"]
    for name in _IDS:
        if not isinstance(headers.get(name), _TEXT):  # such as a `uuid.UUID`
            headers[name] = str(headers[name])

    entry = pack_headers(headers)
    number = properties["priority"]
    delivery = {**properties["delivery_info"], "priority": number}
    entry["delivery"] = {name: value for name, value in delivery.items() if value not in (None, "")}
    if reply_to := properties.get("reply_to"):
        entry["reply_to"] = str(reply_to)
    if given := _further_properties(properties, headers):
        entry["properties"] = given

    for name in entry.keys() & {"headers", "stamps"}:
        entry[name] = json.loads(tagged.dumps(entry[name]))

    priority = priority_in(app, number)
    eta = time_of(headers["eta"], app) if headers.get("eta") else None
    if stand_in := stand_in_of(message, app):
        entry[STAND_IN] = stand_in

    value = _input(message, entry, parameters)
    return TaskMessage(headers["task"], headers["id"], queue, value, priority, eta)


def _further_properties(properties: dict[str, Any], headers: dict[str, Any]) -> dict[str, Any]:
    """Return the properties that do not follow from the rest, such as the sender's own options."""
    usual = {"correlation_id": headers["id"], "delivery_mode": PERSISTENT}
    further = {}
    for name in sorted(properties.keys() - _STORED_ELSEWHERE):
        value = properties[name]
        if name in usual and str(value) == str(usual[name]):
            continue
        try:
            further[name] = _decode(tagged.dumps(value))
        except (TypeError, ValueError):  # RabbitMQ drops it too, so the send must not fail
            logging.getLogger("flowctl").warning(
                'the option "%s" does not reach %s: its value is not JSON', name, headers["task"]
            )
    return further


def _input(
    message: dict[str, Any], entry: dict[str, Any], parameters: tuple[str, ...]
) -> dict[str, Any]:
    body = message["body"]
    parts = _strict_json(body) if message["content-type"] == JSON else None
    if parts is None or CELERY in parts[1] or REST in parts[1]:
        return _with_encoded_body(message, entry)

    args, kwargs, canvas = parts
    of_headers = dict(entry) if STAND_IN in entry else None
    entry.update((name, part) for name, part in canvas.items() if part is not None)
    if len(body) < _SHORT:
        for name, value in (("argsrepr", tuple(args)), ("kwargsrepr", kwargs)):
            if entry.get(name) == repr(value):
                del entry[name]

    value = pack_arguments(args, kwargs, parameters, entry)
    # The message must keep the stand-in, or records would show the stored arguments.
    if of_headers and len(body) >= _SHORT and _is_stored_whole(value):
        return _with_encoded_body(message, of_headers)
    return value


def _with_encoded_body(message: dict[str, Any], entry: dict[str, Any]) -> dict[str, Any]:
    """Return the input in which arguments and canvas are one text."""
    kind, encoding = message["content-type"], message["content-encoding"]
    entry["body"] = encode_body(kind, encoding, message["body"])

    for name in entry.keys() & {"argsrepr", "kwargsrepr"}:
        entry[name] = entry[name].encode(errors="backslashreplace").decode()
    return {CELERY: entry}


def _is_stored_whole(value: dict[str, Any]) -> bool:
    """Return whether an input is so large that its message would have only a reference."""
    from flowctl.portable.formats.value_files import ValueWriter  # its imports take time

    body = json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="replace")
    return len(body) > LARGE and not ValueWriter().separate_members(value, body)


_decode = json.JSONDecoder(parse_constant=json_values.refuse_constant).decode


def _strict_json(body: str | bytes) -> Any:
    """Return the value of a JSON text; None if a call would change it.

    It would change NaN, half a surrogate pair, or a text that begins with `$flowctl`, which marks
    the references to large values.
    """
    try:
        text = body if isinstance(body, str) else body.decode()
        value = _decode(text)
        json_values.refuse_half_characters(value, text)
    except ValueError:
        return None
    return None if '"$flowctl' in text else value


def untagged(value: Any) -> Any:
    """Return a JSON value with the objects that kombu's tags stand for."""
    if type(value) is dict:
        return tagged.object_hook({name: untagged(item) for name, item in value.items()})
    return [untagged(item) for item in value] if type(value) is list else value


def encode_body(content_type: str, encoding: str, body: str | bytes) -> list[str]:
    """Return serialized data in the form of the entry `body`."""
    data = body.encode(encoding) if isinstance(body, str) else body
    return [content_type, encoding, base64.b64encode(data).decode()]


def decode_body(body: list[str], app: Any) -> Any:
    """Return the value in the result of `encode_body`, such as arguments and canvas.

    Raises:
        kombu.exceptions.ContentDisallowed: `accept_content` does not name its serializer.
    """
    content_type, encoding, data = body
    accept = {JSON, *serialization.prepare_accept_content(app.conf.accept_content)}
    return serialization.loads(base64.b64decode(data), content_type, encoding, accept=accept)
