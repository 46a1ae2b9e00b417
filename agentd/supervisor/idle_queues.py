"""Watches the queues of idle deployments and reports the first message of each.

RabbitMQ and the embedded broker push messages only to consumers. So this is a consumer of all these
queues, which returns each message unread: the worker that starts for it receives it first. A watch
ends with its first message.

One thread runs the jobs in `_work`, and sets `_subscription` before the first. Only `_return` runs
in a thread of the broker, where it must not block.
"""

import logging
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING

from agentd.machine.inputs import Key, MessageArrived
from agentd.supervisor.event_sources import QueueItem
from flowctl.base.system.polling import poll
from flowctl.broker.base import Broken, Broker, Delivery, Subscription
from flowctl.errors import FlowError
from flowctl.model.addresses import QueueName

if TYPE_CHECKING:
    from flowctl.services.control import Control

_log = logging.getLogger(__name__)
RETRY_INTERVAL = 2.0
"""Seconds between attempts to connect to the broker."""
REFRESH_INTERVAL = 60.0


class IdleQueues:
    """One subscription for all idle deployments of an agent; without any there is no connection."""

    def __init__(
        self,
        opener: Callable[[], AbstractContextManager[Control]],
        inbox: SimpleQueue[QueueItem],
        name: str,
    ) -> None:
        self._opener = opener
        self._inbox = inbox
        self._name = name
        self._work: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._thread: threading.Thread | None = None
        self._watched: dict[Key, frozenset[QueueName]] = {}
        self._lock = threading.Lock()

    def watch(self, key: Key, queues: frozenset[QueueName]) -> None:
        """Watch exactly these queues for a deployment, without waiting for the broker."""
        self._work.put(partial(self._replace, key, queues))
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="idle queues", daemon=True)
            self._thread.start()

    def _run(self) -> None:
        with self._opener() as control:
            self._subscription = self._subscribe(control.broker)
            while True:
                try:
                    work = self._work.get(timeout=REFRESH_INTERVAL)
                except Empty:
                    work = self._refresh
                work()

    def _replace(self, key: Key, queues: frozenset[QueueName]) -> None:
        self._forget([key])
        if queues:
            with self._lock:
                self._watched[key] = queues
                self._subscription.add(queues)

    def _refresh(self) -> None:
        """Watch all queues again: the broker may have been unable to add one."""
        with self._lock:
            if queues := set().union(*self._watched.values()):
                self._subscription.add(queues)

    def _subscribe(self, broker: Broker) -> Subscription:
        for _ in poll(RETRY_INTERVAL):
            try:
                # Of each queue, one message at most is held here.
                return broker.consume([], prefetch=1, on_delivery=self._return, name=self._name)
            except FlowError as error:
                _log.warning("cannot watch the queues of idle deployments: %s", error)
        raise AssertionError

    def _forget(self, keys: Iterable[Key]) -> None:
        """Watch the queues of these deployments no longer, except those that others share."""
        with self._lock:
            gone = {queue for key in keys for queue in self._watched.pop(key, ())}
            gone.difference_update(*self._watched.values())
            if gone:
                self._subscription.drop(gone)

    def _return(self, batch: Sequence[Delivery | Broken]) -> None:
        """Return messages to their queues, and report the deployments that they are for."""
        for delivery in batch:
            with self._lock:
                keys = [key for key, queues in self._watched.items() if delivery.queue in queues]
            # Before the nack, or the broker would deliver the message here again.
            self._forget(keys)
            self._subscription.nack([delivery.tag])
            self._work.put(partial(self._report, keys))

    def _report(self, keys: Iterable[Key]) -> None:
        """Wait until the returned message is in its queue again, then report the deployments.

        A worker that started earlier could receive later messages before that one.
        """
        with suppress(FlowError):  # without a broker, no worker gets any
            self._subscription.flush()
        for key in keys:
            self._inbox.put(MessageArrived(key))
