"""The transport of an application in an executor: tasks are collected by the running call."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol

import kombu
from flowctl.portable.celery import channel
from flowctl.portable.celery.hidden_arguments import noting_texts
from flowctl.portable.celery.other_brokers import watched
from flowctl.portable.celery.publishing import TaskMessage

if TYPE_CHECKING:
    from .backend import StoredByTask
    from .outbox import Outbox


class Sender(Protocol):
    """The running call, as the transport and the result backend use it."""

    outbox: Outbox
    stored: StoredByTask


class Channel(channel.Channel):
    """Reaches the cluster only through the worker."""

    def application(self, _task: str) -> Any:
        """Return the application that has opened the connection."""
        return self.transport.app

    def send(self, message: TaskMessage, _app: Any) -> None:
        """Add a task to the sends of the running call."""
        self.transport.running(f"send {message.task}").outbox.add(message)

    def control(self, command: dict[str, Any]) -> dict[str, Any]:
        """Pass a command to the worker."""
        run = self.transport.running("use app.control")
        if command["method"] == "revoke" and command["arguments"]["task_id"] == run.stored.unsent:
            return {}
        return run.stored.request("control", command)  # type: ignore[no-any-return]

    def count(self, queue: str) -> tuple[int, int] | None:
        """Request the numbers of a queue from the worker; they include what the task has sent."""
        run = self.transport.running("read the length of a queue")
        run.outbox.flush()
        numbers = run.stored.request("count", run.outbox.prefix + queue)
        return None if numbers is None else (numbers[0], numbers[1])


def install(app: Any, running: Callable[[str], Sender]) -> None:
    """Let all connections of an app use this transport, whatever its settings are.

    `running` returns the running call, or raises an error that names the purpose which it is given.
    """
    attributes = {"Channel": Channel, "app": app, "running": staticmethod(running)}
    transport_class = type("Transport", (channel.Transport,), attributes)
    app.amqp.Connection = lambda *_, **__: kombu.Connection(transport=transport_class)
    app._pool = app.amqp._producer_pool = None  # noqa: SLF001
    create = app.amqp._create_task_sender  # noqa: SLF001
    app.amqp._create_task_sender = lambda: watched(noting_texts(create()))  # noqa: SLF001
