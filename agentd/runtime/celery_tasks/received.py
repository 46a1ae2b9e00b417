"""The signals that the main process of Celery's worker sends when a message arrives."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from celery import signals
from flowctl.portable.celery.messages import CANVAS


def message_of(request: dict[str, Any]) -> Any:
    """Return the attributes of a kombu message that handlers and Celery's `Request` read."""
    payload = request["args"], request["kwargs"], {name: request[name] for name in CANVAS}
    return SimpleNamespace(
        headers=request,
        body=payload,
        payload=payload,
        content_type=None,
        content_encoding=None,
        delivery_info=request["delivery_info"],
        properties=request["properties"],
    )


def announce(worker: Any, task: Any, request: dict[str, Any]) -> None:
    """Send `task_received` with Celery's own request."""
    from celery.worker.request import Request  # it takes time to load

    options = {"app": worker.app, "hostname": worker.hostname, "task": task, "decoded": True}
    message = message_of(dict(request))
    message.properties = {**message.properties, "priority": message.delivery_info["priority"]}
    signals.task_received.send(sender=worker, request=Request(message, **options))


def report_unknown(worker: Any, request: dict[str, Any], error: Exception) -> None:
    """Send `task_unknown`."""
    about = {"name": request["task"], "id": request["id"], "message": message_of(request)}
    signals.task_unknown.send(sender=worker, exc=error, **about)
