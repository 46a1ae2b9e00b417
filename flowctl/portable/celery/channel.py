"""The part of the kombu transport that senders and executors share: routing, and remote control."""

from __future__ import annotations

import logging
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from functools import cached_property, lru_cache
from queue import Empty
from typing import Any

from kombu import serialization
from kombu.exceptions import ChannelError
from kombu.transport import virtual
from kombu.transport.virtual.base import queue_declare_ok_t

from flowctl.portable.celery.publishing import (
    TaskMessage,
    parameters_of,
    task_message,
    to_protocol_2,
)

_CONTROL = ".pidbox"
_REPLIES = "reply."
"""kombu's remote control ends the names of its exchanges and queues with the first of these, and
those for replies also contain the second.
"""
_replies: dict[str, list[Any]] = {}
"""By the queue of the thread that has sent the command; it receives them over another connection.
"""


class _Declared:
    """The answer to a declaration.

    It counts messages only when its numbers are read, since sends declare their queues.
    """

    def __init__(self, queue: str, count: Callable[[str], tuple[int, int] | None]) -> None:
        self.queue = queue
        self._count = count

    @cached_property
    def _answer(self) -> Any:
        return queue_declare_ok_t(self.queue, *(self._count(self.queue) or (0, 0)))

    @property
    def message_count(self) -> int:
        return int(self._answer.message_count)

    @property
    def consumer_count(self) -> int:
        return int(self._answer.consumer_count)

    def __getitem__(self, index: Any) -> Any:
        return self.queue if index == 0 else self._answer[index]


class Channel(virtual.Channel, ABC):  # type: ignore[misc]
    """Sends tasks, and answers commands of `app.control` itself; it delivers nothing else."""

    supports_fanout = True

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self.transport = connection
        """Unlike `connection`, it stays when the channel is closed."""
        self._known: dict[tuple[Any, str], tuple[str, ...]] = {}
        """The parameters of each task that was sent, by its application and its name."""

    @abstractmethod
    def application(self, task: str) -> Any:
        """Return the application that sends a task, or a command if the name is empty."""

    @abstractmethod
    def send(self, message: TaskMessage, app: Any) -> None:
        """Send a task."""

    @abstractmethod
    def control(self, command: dict[str, Any]) -> dict[str, Any]:
        """Carry out a command for workers, and return their replies by name."""

    @abstractmethod
    def count(self, queue: str) -> tuple[int, int] | None:
        """Return the numbers of waiting tasks and consumers; None if the queue is not applied."""

    def queue_declare(self, queue: str = "", passive: bool = False, **_: Any) -> Any:
        """Return the name of a queue, and the numbers of its waiting tasks and its consumers.

        Raises:
            ChannelError: the declaration is passive, and the queue is not applied.
        """
        if not passive:
            return _Declared(queue, self.count)
        numbers = self.count(queue)
        if numbers is None:
            message = f"NOT_FOUND - no queue {queue!r} is applied in flowctl"
            raise ChannelError(message, (50, 10), "Channel.queue_declare", "404")
        return queue_declare_ok_t(queue, *numbers)

    def _size(self, queue: str) -> int:
        return _Declared(queue, self.count).message_count

    def queues_by_name(self) -> dict[str, Any]:
        """Return the queues in the settings of the application, by name."""
        return dict(self.application("").amqp.queues)

    def parameters(self, task: str, app: Any) -> tuple[str, ...]:
        """Return the positional parameters of a task that the application does not have."""
        return ()

    def prepare_message(self, body: Any, priority: Any = None, *others: Any, **named: Any) -> Any:
        """Return the parts of a message; a priority that was not given stays None."""
        message = super().prepare_message(body, priority, *others, **named)
        message["properties"]["priority"] = priority
        return message

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **_: Any) -> None:
        """Send a task or a command; Celery's events are dropped, since calls are recorded anyway.

        Raises:
            ValueError: it is another message, or it has not exactly one queue.
        """
        if exchange.endswith(_CONTROL):
            self._answer(message)
            return

        to_protocol_2(message)
        if not (task := message["headers"].get("task")):
            if exchange == self.application("").conf.event_exchange:
                _report_dropped_event(routing_key)
                return
            raise ValueError(
                f'cannot publish to "{exchange or routing_key}": flowctl carries only tasks; '
                "use a separate kombu.Connection for other messages"
            )

        app = self.application(task)
        parameters = self._look_up(task, app)
        message["properties"]["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
        queue = self._queue(app, exchange, routing_key) if exchange else routing_key
        self.send(task_message(message, queue, app, parameters), app)

    def _look_up(self, task: str, app: Any) -> tuple[str, ...]:
        if task not in app.tasks:
            return self.parameters(task, app)
        if (app, task) not in self._known:
            self._known[app, task] = parameters_of(app.tasks[task])
        return self._known[app, task]

    def _queue(self, app: Any, exchange: str, routing_key: str) -> str:
        """Return the queue that is bound to an exchange.

        Celery's workers would have declared the bindings.
        """
        queues = {
            queue
            for queue, name, kind, key in self._bindings(app)
            if name == exchange and matches(kind, key, routing_key)
        }

        if self.typeof(exchange).type == "fanout" or len(queues) > 1:
            raise ValueError(
                f'cannot broadcast a task over the exchange "{exchange}": in flowctl it runs once; '
                "send it to one queue"
            )
        if not queues:
            raise ValueError(
                f'no queue is bound to the exchange "{exchange}" with the routing key '
                f'"{routing_key}"; '
                "add one to task_queues"
            )
        return queues.pop()

    def _bindings(self, app: Any) -> Iterator[tuple[str, str, str, str]]:
        for queue in list(app.amqp.queues.values()):
            for bound in (queue, *queue.bindings):
                if bound.exchange:
                    yield queue.name, bound.exchange.name, bound.exchange.type, bound.routing_key
        for name, exchange, key in self.list_bindings():
            yield name, exchange, self.typeof(exchange).type, key

    def _answer(self, message: Any) -> None:
        from flowctl.portable.celery import remote_control  # few senders need it

        command = serialization.loads(
            message["body"], message["content-type"], message["content-encoding"], force=True
        )
        replies = remote_control.replies_to(message, command, self)
        if ticket := command.get("ticket"):
            queue = "{routing_key}.{exchange}".format(**command["reply_to"])
            serializer = remote_control.serializer_of(message)
            _replies[queue] = [self._reply(ticket, serializer, *item) for item in replies.items()]

    def _reply(self, ticket: str, serializer: str, worker: str, reply: Any) -> Any:
        content_type, encoding, body = serialization.dumps({worker: reply}, serializer)
        headers = {"ticket": ticket}
        properties = {"delivery_tag": worker}
        return self.prepare_message(body, 0, content_type, encoding, headers, properties)

    def basic_consume(self, queue: str, *others: Any, **named: Any) -> Any:
        """Receive the replies to a command.

        Raises:
            RuntimeError: it is any other queue.
        """
        if not (queue.endswith(_CONTROL) and _REPLIES in queue):
            raise RuntimeError(
                f'cannot consume "{queue}": flowctl\'s workers run the tasks; '
                "use `flowctl apply --celery` "
                "instead of `celery worker`, and `flowctl ui` instead of Celery's events"
            )
        return super().basic_consume(queue, *others, **named)

    def basic_get(self, queue: str, *_: Any, **__: Any) -> Any:
        """Raise RuntimeError; else a result of `rpc://` would be pending forever."""
        raise RuntimeError(
            f'cannot read a message from "{queue}": flowctl\'s workers run the tasks; '
            'for results, set result_backend = "flowctl://", and for tasks use `flowctl queue peek`'
        )

    def _get(self, queue: str, timeout: float | None = None) -> Any:
        if replies := _replies.get(queue):
            return replies.pop(0)
        raise Empty

    def _delete(self, queue: str, *_: Any, **__: Any) -> None:
        _replies.pop(queue, None)

    def _queue_bind(self, *_: Any) -> None:
        """Do nothing: kombu keeps the bindings."""

    def _purge(self, queue: str) -> int:
        raise RuntimeError(f'cannot purge "{queue}" from a task; use `flowctl queue purge`')


@lru_cache(maxsize=100)
def _report_dropped_event(routing_key: str) -> None:
    """Warn once of each kind of event, unless the record of a call replaces it."""
    if routing_key != "task.sent":
        logging.getLogger("flowctl").warning(
            'the event "%s" is dropped: flowctl sends no events of Celery', routing_key
        )


def matches(kind: str, binding: str, routing_key: str) -> bool:
    """Return whether an exchange of a kind passes a routing key to a binding.

    >>> matches("topic", "media.#", "media"), matches("topic", "*.small", "media.image.small")
    (True, False)
    """
    if kind != "topic":
        return kind == "fanout" or binding == routing_key
    wildcards = {"*": r"\.[^.]*", "#": r"(?:\.[^.]*)*"}
    pattern = "".join(wildcards.get(word) or re.escape(f".{word}") for word in binding.split("."))
    return bool(re.fullmatch(pattern, f".{routing_key}"))


class Transport(virtual.Transport):  # type: ignore[misc]
    """Ignores the URL of the broker."""

    driver_type = driver_name = "flowctl"
    can_parse_url = True
    implements = virtual.Transport.implements.extend(
        exchange_type=frozenset({"direct", "topic", "fanout"})
    )

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.polling_interval = None

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Deliver a reply; all were there when their command returned."""
        super().drain_events(connection, 0)

    def as_uri(self, *_: Any, **__: Any) -> str:
        """Return what Celery shows as the address of the broker."""
        return "flowctl://"
