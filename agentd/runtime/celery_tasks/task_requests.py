"""Restores the message of a task from the input of its call, and gives it to Celery's `Request`.

That class is the worker's side of one attempt: it derives `self.request` of the task, and handles
expiry, time limits and lost processes. A task may name a subclass.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Any

import kombu
from celery import Task
from celery.utils.imports import symbol_by_name
from flowctl.portable.celery.entries import CHORD_TASK, FAILURE_TASK
from flowctl.portable.celery.messages import CANVAS, CELERY, HEADERS, unpack_arguments
from flowctl.portable.celery.names import BEAT_TASK, task_id_of
from flowctl.portable.celery.publishing import (
    JSON,
    PERSISTENT,
    accepts_json,
    decode_body,
    requires_signatures,
    untagged,
)
from kombu.exceptions import ContentDisallowed

from ..tasks import context_of
from ..values import Fault

OWN_TASKS = (BEAT_TASK, CHORD_TASK, FAILURE_TASK)
"""The tasks that flowctl sends itself, and cannot sign."""
_TAG = b'"__type__"'
_class_named = lru_cache(maxsize=None)(symbol_by_name)


class _Decoded(kombu.Message):  # type: ignore[misc]
    """A message whose body is arguments, keyword arguments and canvas."""

    def decode(self) -> Any:
        return self.body

    payload = property(decode)


def request_of(
    value: Any, call: dict[str, Any], body: bytes, app: Any, hostname: str, *, unknown: Any = Task
) -> Any:
    """Return the request for an object of arguments, with or without the entry `$celery`.

    For a task that the application lacks, its `task` is `unknown`.
    """
    try:
        is_tagged = _TAG in body or "reader" in call
        message = _message_of(untagged(value) if is_tagged else value, call, app)
        task = app.tasks.get(message.headers["task"], unknown)
        request = _class_named(task.Request)(
            message,
            app=app,
            hostname=hostname,
            task=task,
            decoded=True,
            utc=app.uses_utc_timezone(),
        )
    except Exception as error:
        text = f"the input is no valid task message: {type(error).__name__}: {error}"
        raise Fault("malformed", text) from error

    request.request_dict.update(message.payload[2], is_eager=False)
    return request


def rejected_message(value: Any, body: bytes) -> Any:
    """Return the message for an input that has no request, with the ID and name that it has."""
    entry = value.get(CELERY) if isinstance(value, dict) else None
    headers = {name: entry.get(name) for name in ("id", "task")} if isinstance(entry, dict) else {}
    return kombu.Message(body, content_type=JSON, content_encoding="utf-8", headers=headers)


def _message_of(value: Any, call: dict[str, Any], app: Any) -> Any:
    args, kwargs, entry = unpack_arguments(value)
    content_type, encoding = JSON, "utf-8"
    if "body" in entry:
        content_type, encoding, _ = entry["body"]
        args, kwargs, canvas = decode_body(entry["body"], app)
    else:
        canvas = {name: entry.get(name) for name in CANVAS}

    context = context_of(call)
    headers = _headers(entry, call)
    is_own = headers["task"] in OWN_TASKS and not any((canvas or {}).values())
    if content_type == JSON and not is_own and requires_signatures(app):
        raise ContentDisallowed("the application accepts only signed tasks")
    # Only what Celery has sent has `delivery`; flowctl's own senders always write JSON.
    if content_type == JSON and "delivery" in entry and not (is_own or accepts_json(app)):
        raise ContentDisallowed("`accept_content` of the application does not allow JSON")

    headers["argsrepr"] = headers["argsrepr"] or repr(tuple(args))[:1024]
    headers["kwargsrepr"] = headers["kwargsrepr"] or repr(kwargs)[:1024]
    if isinstance(headers["expires"], (int, float)):  # from the due time of a schedule
        due = context.get("due") and datetime.fromisoformat(context["due"])
        headers["expires"] = (
            (due + timedelta(seconds=headers["expires"])).isoformat() if due else None
        )

    delivery = {
        "exchange": "",
        "routing_key": context["socket"].partition(".")[0],
        # The broker's flag would not do: workers often return what they have only prefetched.
        "redelivered": context.get("attempt", 1) > headers["retries"] + 1,
        **entry.get("delivery", {}),
    }

    properties = {
        "content_type": content_type,
        "content_encoding": encoding,
        "application_headers": headers,
        "delivery_mode": PERSISTENT,
        "correlation_id": headers["id"],
        "reply_to": headers.pop("reply_to"),
        **entry.get("properties", {}),
    }
    if "priority" in delivery:
        properties["priority"] = delivery.pop("priority")

    parts = {"delivery_info": delivery, "properties": properties, "headers": headers}
    return _Decoded((args, kwargs, canvas), content_type=content_type, **parts)


def _headers(entry: dict[str, Any], call: dict[str, Any]) -> dict[str, Any]:
    """Return Celery's headers and those of the user."""
    headers = {**entry.get("headers", {}), **HEADERS, "stamps": {}}
    headers.update((name, entry[name]) for name in entry if name in HEADERS)
    headers["id"] = headers["id"] or task_id_of(call["id"])
    headers["task"] = headers["task"] or call["task"]
    headers["root_id"] = headers["root_id"] or headers["id"]
    return headers


@contextmanager
def logging_errors(request: Any) -> Iterator[None]:
    """Log an error in a method of a request, as Celery's pool does: the outcome does not change."""
    try:
        yield
    except Exception:
        logging.getLogger("celery.worker.request").exception("the request %s has failed", request)
