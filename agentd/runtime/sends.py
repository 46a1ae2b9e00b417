"""The calls that a function sends: they are collected, and reach the worker with its result."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable
from typing import Any, NoReturn

from flowctl.portable.tasks import sending

from .origins import may_act_for_running_call
from .running_call import own_call
from .values import Fault, Outcome, encode, write_json

MOST_SENDS, MOST_BYTES, LARGEST = 10_000, 64 << 20, 16 << 20
"""Limits: the number and the bytes of the messages of one call, and the bytes of one message."""
_READS = ("result", "status", "progress", "done", "call", "trace", "cancel", "stream")
_NO_WAITING = (
    "a task cannot wait for another call or read its state: its sends take effect when it returns. "
    "Call the plain function, or return a composition: other.s(...).then(next_task)"
)


class SentCall:
    """The handle that `send` returns in a function: it has only the `id`."""

    def __init__(self, call_id: str) -> None:
        self.id = call_id

    def __repr__(self) -> str:
        return f"Handle({self.id!r})"

    def __getattr__(self, name: str) -> NoReturn:
        is_of_handle = name in _READS or (name.startswith("a") and name[1:] in _READS)
        raise RuntimeError(_NO_WAITING) if is_of_handle else AttributeError(name)


def _parent_in(batch: dict[str, Any], request: sending.Request) -> dict[str, Any]:
    """Return the head of the call that sends: the message belongs to its run, and needs its success."""
    call_id = getattr(request.parent, "call_id", None)
    for head, _size in batch["batch"]:
        if head["id"] == call_id:
            return head  # type: ignore[no-any-return]
    raise RuntimeError(
        "a batch function must name the call that sends, by an item of its list of contexts: "
        f"{request.task.name}.options(parent=context).send(...)"
    )


class Sends(sending.Dispatcher):
    """The dispatcher of one processor's code; any thread of the running call may use it."""

    def __init__(self, setup: dict[str, Any]) -> None:
        self.running: dict[str, Any] | None = None
        """The head of the running call; its entry `sends` gets the fields of the worker's `Send`."""
        self.tasks: list[Any] = []
        """The `Task` objects of this processor; their apps are this network, whatever its present name."""
        self.django: Any = None
        """What the backend for `django.tasks` uses, if the tasks are those of Django or Celery."""
        self.waiting = WaitingSends()
        self._place: dict[str, str] = setup.get("place") or {}
        self._key_scopes: dict[str, str] = setup.get("key_scopes") or {}
        self._pid, self._lock = os.getpid(), threading.Lock()

    def own_call(self) -> dict[str, Any] | None:
        """Return the head of the call that this code belongs to; None in a child process, or after its end."""
        if os.getpid() != self._pid:
            return None
        if own := own_call():
            return own.head
        call = self.running  # first: the next call may begin at any moment
        return call if call is not None and may_act_for_running_call() else None

    def send(self, request: sending.Request) -> SentCall:
        """Add a message to the outcome of the running call."""
        from flowctl.portable.tasks.derived_ids import sent_id  # their imports take time
        from flowctl.portable.tasks.durations import to_delay, to_lifetime

        if (call := self.own_call()) is None:
            # Background code often catches all errors, or ends without a trace.
            logging.getLogger("flowctl").error(
                "%s() was not sent: its code runs outside of a call", request.task.name
            )
            sending.refuse_outside_call(request)
        if request.is_for_join:
            raise RuntimeError(
                f"a task cannot answer the join of {request.task.name}(); return the value over a plug"
            )
        if "batch" in call:
            call = _parent_in(call, request)
        socket, delay = self._socket(request.task), to_delay(request.delay)
        lifetime = 0.0 if request.expires is None else to_lifetime(request.expires, delay)
        priority = sending.to_priority(request.priority)
        written = write_json(request.arguments, call)
        body, size, key = written.decode(), len(written), request.key
        if size > LARGEST:
            raise ValueError(
                f"{request.task.name}(): the arguments have {size:,} bytes, the limit is "
                f"{LARGEST >> 20} MiB; store the data elsewhere and send its location"
            )
        with self._lock:
            index = len(call.get("sends", ()))
            total = call.get("sent_bytes", 0) + size + len(key.encode())
            if index >= MOST_SENDS or total > MOST_BYTES:
                raise ValueError(
                    f"one call can send {MOST_SENDS:,} messages with {MOST_BYTES >> 20} MiB in total; "
                    "send batches to a task that sends their items"
                )
            call["sent_bytes"] = total
            sent = socket, key, delay, body, priority, lifetime
            tags = ("", False, request.tags) if request.tags else ()
            call.setdefault("sends", []).append((*sent, *tags))
        queue = f"{self._place['network']}.{socket}"
        scope = self._key_scopes.get(socket, queue) if key else queue
        return SentCall(sent_id(call["id"], index, scope, key))

    def compose(self, composition: Any, call: dict[str, Any]) -> Outcome:
        """Return the outcome of a call whose function has returned a `Composition`."""
        from flowctl.portable.tasks.steps import COMPOSITION, describe, steps_of

        if not hasattr(composition, "tree"):
            raise Fault("result", "the result is a chain without its arguments; add .s(...)")
        if (count := sum(1 for _ in steps_of(composition.tree))) > MOST_SENDS:
            raise Fault(
                "TooLarge",
                f"the composition has {count:,} steps, the limit is {MOST_SENDS:,}; "
                "map batches of values to a task that maps their items",
            )
        described = describe(
            composition.tree,
            lambda step: self._socket(step.target),
            lambda step: write_json(step.value, call),
        )
        if len(body := encode(described).encode()) > MOST_BYTES:
            raise Fault("TooLarge", f"the composition has more than {MOST_BYTES >> 20} MiB")
        return Outcome(COMPOSITION, body)

    async def asend(self, request: sending.Request) -> Any:
        """Do the same as `send`; between calls, wait for the next one."""
        if self.running is None and os.getpid() == self._pid and self.waiting.may_wait():
            return await self.waiting.wait(request)
        return self.send(request)

    def call(self, request: sending.Request) -> NoReturn:
        """Refuse to wait; nothing is sent."""
        raise RuntimeError(f"{request.task.name}.call(): {_NO_WAITING}")

    async def acall(self, request: sending.Request) -> NoReturn:
        """Refuse to wait; nothing is sent."""
        self.call(request)

    def send_stream(self, request: sending.Request) -> NoReturn:
        """Refuse to wait; nothing is sent."""
        raise RuntimeError(f"{request.task.name}.stream(): {_NO_WAITING}")

    def handle(self, _task: Any, call_id: str) -> SentCall:
        """Return a handle that has only the ID."""
        return SentCall(call_id)

    def django_tasks(self) -> Any:
        """Return the object that enqueues Django's tasks."""
        if self.django is None:
            raise RuntimeError(
                "in an executor, only tasks of Django and Celery can use django.tasks"
            )
        return self.django

    def _socket(self, task: Any) -> str:
        """Return the name of a task's socket in this network."""
        place = self._place
        if not place:
            raise RuntimeError("this worker is too old to send; run `flowctl restart` for it")
        own = {place["home"], *(other.app.name for other in self.tasks)}
        if task.app.name not in own:
            raise RuntimeError(
                f'cannot send to {task.app.name}/{task.socket}: a task of "{place["home"]}" '
                "sends only within its network; connect the networks with a plug"
            )
        prefix, declared = place["prefix"], self.tasks[0].processor if self.tasks else ""
        if prefix and declared and place["processor"].endswith(f"-{declared}"):
            prefix = place["processor"][: -len(declared)]  # longer in the copy of a copy
        return f"{prefix}{task.socket}"


class WaitingSends:
    """The `asend` of background tasks between calls: a message needs a call, so it waits for the next one."""

    def __init__(self) -> None:
        self.expects_calls = False
        """Whether a next call may come; a hook that waited for one would never end."""
        self._requests: dict[Any, sending.Request] = {}
        """By the future that their sender awaits."""
        self._is_reported = False

    def may_wait(self) -> bool:
        """Return whether this coroutine is a background task in the loop of the executor."""
        import asyncio  # it takes time to load

        if not self.expects_calls or threading.current_thread() is not threading.main_thread():
            return False
        cancelling = getattr(asyncio.current_task(), "cancelling", None)  # from Python 3.11 on
        return not (cancelling and cancelling())

    async def wait(self, request: sending.Request) -> Any:
        """Return the handle of a message when a call has taken it."""
        import asyncio

        if not self._is_reported:
            self._is_reported = True
            logging.getLogger("flowctl").warning(
                "%s.asend() of a background task waits for the next call of this executor, "
                "and is sent only if that succeeds",
                request.task.name,
            )
        future = asyncio.get_running_loop().create_future()
        self._requests[future] = request
        try:
            return await future
        finally:
            if self._requests.pop(future, None):
                logging.getLogger("flowctl").error(
                    "%s() was not sent: its background task was cancelled before the next call",
                    request.task.name,
                )

    def send_all(self, send: Callable[[sending.Request], Any]) -> None:
        """Send for the waiting tasks, which do not run during a plain function."""
        for future in list(self._requests):
            if future.cancelled():
                continue
            try:
                future.set_result(send(self._requests.pop(future)))
            except Exception as error:
                future.set_exception(error)
