"""The tasks that a running task sends; they are committed with its outcome."""

from __future__ import annotations

from typing import Any

from flowctl.portable.celery.messages import CELERY
from flowctl.portable.celery.publishing import TaskMessage

from ..values import write_json


class Outbox:
    """The sends of one call; any thread may add to them."""

    def __init__(self, call: dict[str, Any], request: dict[str, Any], prefix: str) -> None:
        self._call, self._request, self._prefix = call, request, prefix
        self._waiting: list[tuple[TaskMessage, str]] = []
        self.retry: tuple[TaskMessage, str] | None = None
        """The next attempt of the call."""

    def add(self, message: TaskMessage) -> None:
        """Collect a task, and raise what its sender should see."""
        message.delay()
        item, request = (message, write_json(message.value, self._call).decode()), self._request
        is_later = message.value[CELERY].get("retries", 0) > request["retries"]
        if is_later and message.task_id == request["id"] and self.retry is None:
            self.retry = item
        else:
            self._waiting.append(item)

    def close(self) -> dict[str, Any]:
        """Return what the frame of the outcome reports."""
        report: dict[str, Any] = {}
        if self._waiting:
            report["sends"] = [self._send(*item) for item in self._waiting]
        if self.retry:
            report["retry"] = self._send(*self.retry)
        return report

    def _send(self, message: TaskMessage, body: str) -> tuple[Any, ...]:
        """Return the fields of the worker's `Send`."""
        socket = self._prefix + message.socket
        return socket, "", message.delay(), body, message.priority, 0.0, message.task_id
