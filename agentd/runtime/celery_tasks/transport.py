"""The transport of an application in its executor: tasks are collected by the running call."""

from __future__ import annotations

from typing import Any

import kombu
from flowctl.portable.celery import channel
from flowctl.portable.celery.publishing import TaskMessage


class Channel(channel.Channel):
    """Reaches the cluster only through the worker."""

    def application(self, _task: str) -> Any:
        """Return the application of this executor."""
        return self.connection.application.app

    def send(self, message: TaskMessage, _app: Any) -> None:
        """Add a task to the sends of the running call."""
        self.connection.application.running(f"send {message.task}").outbox.add(message)

    def control(self, command: dict[str, Any]) -> dict[str, Any]:
        """Pass a command to the worker."""
        run = self.connection.application.running("use app.control")
        if command["method"] == "revoke" and command["arguments"]["task_id"] == run.stored.unsent:
            return {}
        call = run.outbox.call
        return call["wire"].request(call["id"], "control", command)  # type: ignore[no-any-return]


def install(app: Any, application: Any) -> None:
    """Let all connections of an app use this transport, whatever its settings are."""
    own = type("Transport", (channel.Transport,), {"Channel": Channel, "application": application})
    app.amqp.Connection = lambda *_, **__: kombu.Connection(transport=own)
    app._pool = app.amqp._producer_pool = None  # noqa: SLF001
