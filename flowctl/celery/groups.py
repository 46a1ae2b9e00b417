"""Publishes the tasks of a group in batches, although Celery passes them one by one.

Celery holds one connection of its pool while it sends a group. A thread publishes what has arrived,
so nothing is held back, and the release of the connection waits until all is durable.
"""

import threading
from collections import deque
from itertools import groupby
from typing import Any, NamedTuple

from flowctl.celery.call_ids import with_unique_call_ids
from flowctl.celery.cluster import CLUSTER
from flowctl.celery.outages import raise_outage
from flowctl.errors import FlowError, Unavailable
from flowctl.model.calls.messages import Message
from flowctl.model.networks.flow import Socket
from flowctl.services.calls.publishing import publish

_SAME_DELAY = 0.05
"""Seconds by which the delays of a batch may differ; all get the longest."""


class Send(NamedTuple):
    """A task of a group."""

    socket: Socket
    message: Message
    """Its ID is empty if the database must choose one; see `call_ids.py`."""
    delay: float
    task_id: str


class GroupSender:
    """Publishes one group. It stands in for `release` of the connection, so the pool calls it."""

    def __init__(self, connection: Any, app: Any) -> None:
        self._connection = connection
        self._app = app
        self._release = connection.release
        connection.release = self
        self._waiting: deque[Send] = deque()
        self._arrived = threading.Event()
        self._is_complete = False
        self._error: BaseException | None = None
        self._added: list[Send] = []
        self._accepted: list[str] = []
        self._call_id_by_task_id: dict[str, str] = {}
        """The IDs of calls by those of their tasks."""
        self._thread = threading.Thread(target=self._run, name="flowctl-group", daemon=True)
        self._thread.start()

    @staticmethod
    def of(connection: Any, app: Any) -> GroupSender | None:
        """Return the sender of a connection; None unless the connection is from a pool.

        Only a pool sets `release` on the instance.
        """
        release = vars(connection).get("release")
        if release is None or isinstance(release, GroupSender):
            return release
        return GroupSender(connection, app)

    def add(self, send: Send) -> None:
        """Publish a message soon; raises the error of an earlier one."""
        if error := self._error:
            raise error
        self._added.append(send)
        self._waiting.append(send)
        if not self._arrived.is_set():
            self._arrived.set()

    def note_progress(self, error: FlowError) -> None:
        """End the group, and note on an error the outcome of each task added so far."""
        self._finish()
        if isinstance(self._error, FlowError):
            error.accepted = self._error.accepted
            error.unconfirmed = self._error.unconfirmed
        ids = [self._call_id_by_task_id.get(send.task_id, "") for send in self._added]
        error.note_send(ids, self._accepted)

    def _finish(self) -> None:
        self._is_complete = True
        self._arrived.set()
        self._thread.join()

    def __call__(self) -> None:
        """Wait until all messages are durable, and release the connection."""
        self._connection.release = self._release
        try:
            self._finish()
            if isinstance(self._error, FlowError):
                self.note_progress(self._error)
            if isinstance(self._error, Unavailable):
                raise_outage(self._error)
            if self._error:
                raise self._error
        except BaseException:
            self._release_producer()
            raise
        self._release()

    def _release_producer(self) -> None:
        """Release the producer, which its pool omits after an error.

        A pool without producers would block forever.
        """
        pool = self._app.producer_pool
        for producer in list(pool._dirty):  # noqa: SLF001
            if producer.__connection__ is self._connection:
                pool.release(producer)
                return
        self._release()

    def _run(self) -> None:
        try:
            is_last = False
            while not is_last:
                self._arrived.wait()
                self._arrived.clear()
                is_last = self._is_complete
                self._publish([self._waiting.popleft() for _ in range(len(self._waiting))])
        except Exception as error:  # noqa: BLE001 - it is raised in the thread that sends
            self._error = error

    def _publish(self, sends: list[Send]) -> None:
        def batch_of(send: Send) -> tuple[str, str, float]:
            # The last item is the delay in units of `_SAME_DELAY`, rounded up.
            return send.socket.queue, send.message.priority, -(-send.delay // _SAME_DELAY)

        control = CLUSTER.session.control
        for _, batch in groupby(sorted(sends, key=batch_of), batch_of):
            (socket, *_), messages, delays, task_ids = zip(*batch, strict=True)
            identified = with_unique_call_ids(control, socket, messages, task_ids)
            ids = [message.id for message in identified]
            self._call_id_by_task_id.update(zip(task_ids, ids, strict=True))
            publish(control, socket, identified, delay=max(delays))
            self._accepted += ids
