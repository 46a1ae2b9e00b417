"""The tasks that a running task of Celery or Django sends.

They are committed with its outcome. They leave earlier after `HELD_FOR` seconds, when there are too
many, from Django's `on_commit`, and before the task reads a result, for which it may wait. A send
of the task's own ID with more `retries` is no new call, but its next attempt.

`call` is the head of the CALL frame (`wire.py`). `prefix` begins the names of the sockets if the
network is embedded in another one, and is empty otherwise.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from inspect import currentframe
from traceback import walk_stack
from typing import TYPE_CHECKING, Any

from flowctl.portable.celery.messages import CELERY

from ..commit_hooks import is_after_commit
from ..sends import LARGEST, MOST_BYTES, MOST_SENDS, send_at_once
from ..values import LARGE, encode, write_json
from ..wire import Wire
from .alarms import alarms

if TYPE_CHECKING:
    from flowctl.portable.celery.publishing import TaskMessage
    from flowctl.portable.django.messages import Enqueued

    _Item = tuple[TaskMessage | Enqueued, bytes]

HELD_FOR = 1.0
"""Seconds for which a send waits for the outcome of its call."""
_TASK_ID = 6
"""Its place among the fields of a send."""
_CANVAS_MODULES = ("celery.backends.", "celery.app.builtins", f"{__package__}.backend")
"""They send the bodies of chords, errbacks and the members of groups."""


def _is_after_function() -> bool:
    """Return whether Celery's tracer sends: it has a state once the function has ended."""
    return any(
        frame.f_globals.get("__name__") == "celery.app.trace" and frame.f_locals.get("state")
        for frame, _ in walk_stack(currentframe())
    )


def _is_for_canvas() -> bool:
    """Return whether Celery sends to continue a canvas."""
    modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_stack(currentframe()))
    return any(module.startswith(_CANVAS_MODULES) for module in modules) or _is_after_function()


class Outbox:
    """The sends of one call; any thread may add to them."""

    retry: TaskMessage | Enqueued | None = None
    """The next attempt of the call."""
    is_immediate = False
    """Whether each send is committed at once, and starts a separate run, as those of beat do.

    So a refused one does not affect the others, and a slow task does not delay the next check.
    """
    _refusal: RuntimeError | None = None
    _alarm: object = None
    _size = 0

    def __init__(self, call: dict[str, Any], request: dict[str, Any], prefix: str) -> None:
        self.call = call
        self._request = request
        self.prefix = prefix
        self._waiting: list[_Item] = []
        self._flushed: set[str] = set()
        """The IDs of the tasks that were committed.

        The worker takes a second send of one for that of a call that runs again after a crash.
        """
        self._of_canvas: set[str] = set()
        """The IDs of the tasks that Celery has sent after the end of the function."""
        self._reachable: set[str] = set()
        """The sockets for which the worker has a receiver."""
        self._lock = threading.RLock()

    def add(self, message: TaskMessage | Enqueued) -> None:
        """Collect a task, and raise what its sender should see."""
        message.delay()
        body = encode(message.value).encode()
        request = self._request
        is_later = message.value.get(CELERY, {}).get("retries", 0) > request["retries"]

        with self._lock:
            if not self.is_immediate:
                self._check_queue(message)

            if is_later and message.task_id == request["id"] and self.retry is None:
                self.retry = message
                return
            if self.is_immediate and len(body) <= LARGEST:
                self._commit_alone(message, body)
                return

            if _is_after_function():
                self._of_canvas.add(message.task_id)
            self._waiting.append((message, body))
            self._size += len(body)
            self._flush_if_due()

    def _flush_if_due(self) -> None:
        if is_after_commit.get():
            with suppress(RuntimeError):
                self._flush_with(self._commit_at_once)
        if len(self._waiting) >= MOST_SENDS or self._size >= MOST_BYTES:
            self.flush()
        elif self._waiting and self._alarm is None and type(self.call["wire"]) is Wire:
            self._alarm = alarms.set(HELD_FOR, self._flush_late)  # not in a local run

    def flush(self) -> None:
        """Commit the sends now.

        A send that no message can carry waits for the outcome, which stores large values.

        Raises:
            RuntimeError: the worker refused them; they stay here, and fail the call.
        """
        self._flush_with(self._commit)

    def _flush_with(self, commit: Callable[[list[_Item]], None]) -> None:
        with self._lock:
            ready = [send for send in self._waiting if len(send[1]) <= LARGEST]
            self._waiting = [send for send in self._waiting if len(send[1]) > LARGEST]
            self._size = 0
            self._cancel_alarm()
            try:
                if ready:
                    commit(ready)
            except RuntimeError:
                self._waiting += ready
                raise

    def detach_retry(self) -> None:
        """Make the next attempt a separate call, so that this one can finish with its result."""
        with self._lock:
            if self.retry:
                self._waiting.append((self.retry, encode(self.retry.value).encode()))
                self.retry = None

    def without_canvas(self, sends: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
        """Return a report's sends without a chain's next step and the tasks linked to a success."""
        return [send for send in sends if send[_TASK_ID] not in self._of_canvas]

    def raise_refusal(self) -> None:
        """Raise the error of the first immediate send that the worker has refused."""
        if self._refusal:
            raise self._refusal

    def _check_queue(self, message: TaskMessage | Enqueued) -> None:
        """Raise RuntimeError if a task's queue is not applied.

        The worker would refuse all sends with it.

        Celery would swallow that error in a canvas. There the refusal fails the call, which can be
        retried.
        """
        socket = self.prefix + message.socket
        own_socket = self.call["context"]["socket"]
        if socket in self._reachable or socket.partition(".")[0] == own_socket.partition(".")[0]:
            return
        refusal = self.call["wire"].request(self.call["id"], "check", self._send(message, b""))
        if not refusal:
            self._reachable.add(socket)
        elif not _is_for_canvas():
            raise RuntimeError(refusal)

    def _commit_alone(self, message: TaskMessage | Enqueued, body: bytes) -> None:
        try:
            self._commit([(message, body)])
        except RuntimeError as error:
            refusal = RuntimeError(f"{message.task} was not sent: {error}")
            self._refusal = self._refusal or refusal
            raise refusal from None

    def _commit(self, items: list[_Item]) -> None:
        self.call["wire"].request(self.call["id"], "send", [self._send(*item) for item in items])
        self._flushed.update(message.task_id for message, _ in items)

    def _commit_at_once(self, items: list[_Item]) -> None:
        """Commit the sends of `on_commit`, which a comparison of versions refuses.

        It does not refuse `_commit`.
        """
        sends = [self._send(*item) for item in items]
        send_at_once(self.call, self.call["id"], sends)
        self._flushed.update(message.task_id for message, _ in items)

    def _flush_late(self) -> None:
        with suppress(RuntimeError):
            self.flush()

    def _cancel_alarm(self) -> None:
        alarms.cancel(self._alarm)
        self._alarm = None

    def close(self) -> dict[str, Any]:
        """Return what the frame of the outcome reports."""
        report: dict[str, Any] = {}
        with self._lock:
            if self._waiting:
                self._cancel_alarm()
                waiting = self._waiting
                self._waiting = []
                report["sends"] = [
                    self._send(
                        sent, write_json(sent.value, self.call) if len(body) > LARGE else body
                    )
                    for sent, body in waiting
                ]

            if self.retry:
                report["retry"] = self._send(self.retry, write_json(self.retry.value, self.call))
        return report

    def _send(self, message: TaskMessage | Enqueued, body: bytes) -> tuple[Any, ...]:
        """Return the fields of the worker's `Send`."""
        socket = self.prefix + message.socket
        task_id = message.task_id
        fields = socket, "", message.delay(), body.decode(), message.priority, 0.0, task_id
        is_of_django = CELERY not in message.value
        return (*fields, task_id in self._flushed, (), is_of_django, "", self.is_immediate)


class SignalOutbox(Outbox):
    """The sends of a worker signal; each is committed at once, and starts a run."""

    def __init__(self, wire: Wire, prefix: str) -> None:
        super().__init__({"id": "", "wire": wire}, {}, prefix)

    def add(self, message: TaskMessage | Enqueued) -> None:
        """Send a task, or raise RuntimeError."""
        self._commit_at_once([(message, encode(message.value).encode())])
