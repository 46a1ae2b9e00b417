"""The calls that a function sends: they are collected, and reach the worker with its result.

Two kinds leave at once, because no outcome decides on them: those of Django's `on_commit`, and
those of background work that has outlived its call.

`call` is the head of a CALL frame (`wire.py`). A send travels as a tuple of the fields of `Send` in
`worker/call/sent_calls.py`, in their order; defaults at its end are omitted. The executor derives
the ID of the new call as the worker does, so `send` can return it at once.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from typing import Any, NoReturn

from flowctl.portable.tasks import sending
from flowctl.portable.tasks.list_keys import item_key, split_item_key

from .commit_hooks import is_after_commit
from .origins import is_left_behind, may_act_for_running_call
from .outcome_frames import report_collected
from .running_call import own_call
from .values import Fault, Outcome, encode, write_json
from .wire import APP_REQUEST, AT_ONCE, Wire

log = logging.getLogger("flowctl")

MOST_SENDS = 10_000
"""Maximum number of the messages of one call."""
MOST_BYTES = 64 << 20
"""Maximum bytes of the messages of one call."""
LARGEST = 16 << 20
"""Maximum bytes of one message."""
_SENDS_PER_COMMIT = 1000
_KEY = 1
_ARGUMENTS = 3
"""Their places among the fields of a send."""
_READS = (
    "result",
    "status",
    "progress",
    "done",
    "call",
    "trace",
    "cancel",
    "stream",
    "dropped_sends",
)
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


class _Refusal(RuntimeError):
    """The worker has not accepted a send."""


def send_at_once(call: dict[str, Any], parent_id: str, sends: list[tuple[Any, ...]]) -> None:
    """Pass the fields of sends to the worker, and return when it has stored them durably.

    Raises:
        RuntimeError: the worker has refused them; it is a `_Refusal` if none has left.
    """
    error_type: type[RuntimeError] = _Refusal
    for part in _parts_to_commit(sends):
        try:
            call["wire"].request(call["id"], AT_ONCE, [parent_id, part])
        except RuntimeError as error:
            raise error_type(str(error)) from None
        error_type = RuntimeError


def _parts_to_commit(sends: list[tuple[Any, ...]]) -> Iterator[list[tuple[Any, ...]]]:
    """Divide sends into parts that each fit into a frame and a short transaction.

    A list with a key is one part, since only the whole list shows which earlier values it lacks.
    """
    if sends and split_item_key(sends[0][_KEY]):
        if sum(len(send[_ARGUMENTS]) for send in sends[:-1]) >= LARGEST:
            raise _Refusal(f"a list with a key has more than {LARGEST >> 20} MiB")
        yield sends
        return

    part: list[tuple[Any, ...]] = []
    size = 0
    for send in sends:
        if len(part) == _SENDS_PER_COMMIT or size >= LARGEST:
            yield part
            part = []
            size = 0
        part.append(send)
        size += len(send[_ARGUMENTS])
    if part:
        yield part


def _refuse_outside_call(request: sending.Request) -> NoReturn:
    # Background code often catches all errors, or ends without a trace.
    log.error("%s() was not sent: its code runs outside of a call", request.task.name)
    sending.refuse_outside_call(request)


def _checked_key(call: dict[str, Any], socket: str, request: sending.Request, body: bytes) -> str:
    """Return the key of a send; a value of a list gets one by its content.

    Raises:
        ValueError: this attempt has used the key with other arguments.
    """
    from flowctl.portable.formats.fingerprints import fingerprint  # its imports take time

    if request.items:
        digest = fingerprint(body, is_named=True).digest
        return item_key(request.key, digest, request.items.add(digest))

    # The worker merges the sends of one key.
    first = call.setdefault("keyed_bodies", {}).setdefault((socket, request.key), body)
    if first != body and not fingerprint(first).matches(fingerprint(body)):
        raise ValueError(
            f"{request.task.name}() was not sent: this call has used the key with other arguments; "
            "put what distinguishes the work into the key"
        )
    return request.key


def _further_fields(request: sending.Request, nonce: str = "") -> tuple[Any, ...]:
    """Return the fields of the worker's `Send` from `task_id` on."""
    fields = "", False, request.tags, False, nonce, bool(request.separate)
    return (*fields, True) if request.restart_failed else fields


def _nonce(
    call: dict[str, Any], parent_id: str, request: sending.Request, fields: tuple[Any, ...]
) -> str:
    """Return what replaces the position in the ID of a send that leaves at once.

    The send at that position of the next attempt is another one. But an equal event of the next
    attempt reports the same fact, and a second wait must not receive it.
    """
    from flowctl.portable.tasks.derived_ids import derived_id, random_digits  # imports take time
    from flowctl.portable.tasks.events import Event

    if not (parent_id and isinstance(request.task, Event)):
        return random_digits()

    from flowctl.portable.formats.fingerprints import fingerprint, with_checksums

    body = with_checksums(fields[_ARGUMENTS].encode(), call.get("values") or "")
    event = derived_id(parent_id, fields[0], fingerprint(body).digest)
    counts = call.setdefault("event_counts", {})
    counts[event] = counts.get(event, 0) + 1
    return derived_id(event, str(counts[event]))


def _is_power_of_two(number: int) -> bool:
    return number & (number - 1) == 0


def _parent_in(batch: dict[str, Any], request: sending.Request) -> dict[str, Any]:
    """Return the head of the sending call: the message belongs to its run and needs its success."""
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
        """The running call's head; its entry `sends` gets the fields of the worker's `Send`."""
        self.tasks: list[Any] = []
        """This processor's `Task` objects; their apps are this network, whatever its name now."""
        self.django: Any = None
        """What the backend for `django.tasks` uses, if the tasks are those of Django or Celery."""
        self.idle_wire: Wire | None = None
        """Set while the event loop runs between calls."""
        self.requesting = threading.RLock()
        """Keeps the running call from ending while a thread reads the wire for an answer."""
        self.read_setup(setup)
        self.pid = os.getpid()
        """The process that may send."""
        self._lock = threading.Lock()

    def read_setup(self, setup: dict[str, Any]) -> None:
        """Take what depends on the worker from the head of SETUP."""
        self._values = setup.get("values")
        self._place: dict[str, str] = setup.get("place") or {}
        self._key_scopes: dict[str, str] = setup.get("key_scopes") or {}

    def own_call(self) -> dict[str, Any] | None:
        """Return the head of the call that this code belongs to.

        It is None in a child process, or after its end.
        """
        if os.getpid() != self.pid:
            return None
        if running := own_call():
            return running.head
        call = self.running  # first: the next call may begin at any moment
        return call if call is not None and may_act_for_running_call() else None

    def send(self, request: sending.Request) -> SentCall:
        """Add a message to the outcome of the running call, or send it at once."""
        if (call := self.own_call()) is None:
            return self._send_between_calls([request])[0]
        if is_left_behind() and not own_call():
            return self._send_beside(call, [request])[0]
        if is_after_commit.get():
            return self._send_committed(call, [request])[0]
        return self._collect(call, request)

    def send_many(self, requests: Sequence[sending.Request]) -> list[Any]:
        """Do the same as `send` for each; those that leave at once share transactions."""
        if (call := self.own_call()) is None:
            return self._send_between_calls(sending.as_list(requests))
        if is_left_behind() and not own_call():
            return self._send_beside(call, sending.as_list(requests))
        if is_after_commit.get():
            return self._send_committed(call, sending.as_list(requests))
        return super().send_many(requests)

    def _collect(self, running: dict[str, Any], request: sending.Request) -> SentCall:
        call = _parent_in(running, request) if "batch" in running else running
        fields, size = self._fields(call, request)
        has_further = request.tags or request.separate or request.restart_failed
        further = _further_fields(request) if has_further else ()
        index = self._add(call, (*fields, *further), size + len(fields[1].encode()))
        return self._handle(call["id"], index, fields)

    def _add(self, call: dict[str, Any], send: tuple[Any, ...], size: int) -> int:
        """Add the fields of a send to the outcome of a call, and return its position."""
        with self._lock:
            index = len(call.get("sends", ()))
            total = call.get("sent_bytes", 0) + size
            if index >= MOST_SENDS or total > MOST_BYTES:
                raise ValueError(
                    f"one call can send {MOST_SENDS:,} messages with "
                    f"{MOST_BYTES >> 20} MiB in total; "
                    "send batches to a task that sends their items"
                )
            call["sent_bytes"] = total
            call.setdefault("sends", []).append(send)
        # In case the executor is killed; a frame for each send would slow a large fan-out.
        if _is_power_of_two(index + 1):
            report_collected(call, is_final=False)
        return index

    def _send_committed(
        self, call: dict[str, Any], requests: Sequence[sending.Request]
    ) -> list[SentCall]:
        """Send for a callback of `on_commit`; in a batch, a send without a parent starts a run."""
        first = requests[0]
        parent_id = call["id"]
        if "batch" in call:
            parent_id = "" if first.parent is None else _parent_in(call, first)["id"]

        try:
            with nullcontext() if call["wire"].has_reader else self.requesting:
                if self.own_call() is not call:
                    _refuse_outside_call(first)
                return self._send_at_once(call, parent_id, requests)
        except _Refusal as refusal:
            log.warning(
                "%s() is sent only if this attempt succeeds, although Django has committed: %s",
                first.task.name,
                refusal,
            )

        if first.items:  # they have been counted once
            requests = sending.as_list(requests)
        return [self._collect(call, request) for request in requests]

    def _send_beside(
        self, call: dict[str, Any], requests: Sequence[sending.Request]
    ) -> list[SentCall]:
        """Start runs for what an earlier call has left behind; the running call may fail."""
        with nullcontext() if call["wire"].has_reader else self.requesting:
            if self.own_call() is not call:
                _refuse_outside_call(requests[0])
            return self._start_runs(call["wire"], requests)

    def _send_between_calls(self, requests: Sequence[sending.Request]) -> list[SentCall]:
        """Start runs for a background task of the event loop."""
        is_in_loop = threading.current_thread() is threading.main_thread()
        if self.idle_wire is None or not is_in_loop or os.getpid() != self.pid:
            _refuse_outside_call(requests[0])
        return self._start_runs(self.idle_wire, requests)

    def _start_runs(self, wire: Wire, requests: Sequence[sending.Request]) -> list[SentCall]:
        from flowctl.portable.tasks.derived_ids import random_digits  # its imports take time

        no_call = {"id": random_digits(), "wire": wire, "values": self._values}
        try:
            return self._send_at_once(no_call, "", requests)
        except _Refusal as refusal:
            name = requests[0].task.name
            log.error("%s() was not sent: %s", name, refusal)
            raise RuntimeError(f"{name}() was not sent: {refusal}") from None

    def _send_at_once(
        self, call: dict[str, Any], parent_id: str, requests: Sequence[sending.Request]
    ) -> list[SentCall]:
        """Send without waiting for an outcome; raises as `send_at_once` does."""
        sends = []
        handles = []
        for request in requests:
            fields, _size = self._fields(call, request)
            nonce = _nonce(call, parent_id, request, fields)
            sends.append((*fields, *_further_fields(request, nonce)))
            handles.append(self._handle(parent_id, nonce, fields))
        send_at_once(call, parent_id, sends)
        return handles

    def _fields(
        self, call: dict[str, Any], request: sending.Request
    ) -> tuple[tuple[Any, ...], int]:
        """Return the first fields of the worker's `Send`, and the bytes of its arguments."""
        from flowctl.portable.tasks.durations import to_delay, to_lifetime  # its imports take time

        if request.is_for_join:
            raise RuntimeError(
                f"a task cannot answer the join of {request.task.name}(); "
                "return the value over a plug"
            )
        socket = self._socket(request.task)
        delay = to_delay(request.delay)
        lifetime = 0.0 if request.expires is None else to_lifetime(request.expires, delay)
        priority = sending.to_priority(request.priority)
        body = write_json(request.arguments, call)
        if len(body) > LARGEST:
            raise ValueError(
                f"{request.task.name}(): the arguments have {len(body):,} bytes, the limit is "
                f"{LARGEST >> 20} MiB; store the data elsewhere and send its location"
            )

        if key := request.key:
            from flowctl.portable.formats.fingerprints import with_checksums

            body = with_checksums(body, call.get("values") or "")
            key = _checked_key(call, socket, request, body)
        return (socket, key, delay, body.decode(), priority, lifetime), len(body)

    def _handle(self, parent_id: str, position: int | str, fields: tuple[Any, ...]) -> SentCall:
        from flowctl.portable.tasks.derived_ids import sent_id

        socket, key = fields[:2]
        queue = f"{self._place['network']}.{socket}"
        scope = self._key_scopes.get(socket, queue) if key else queue
        return SentCall(sent_id(parent_id, position, scope, key))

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
            composition.as_part(),
            lambda step: self._socket(step.target),
            lambda step: write_json(step.value, call),
        )
        if len(body := encode(described).encode()) > MOST_BYTES:
            raise Fault("TooLarge", f"the composition has more than {MOST_BYTES >> 20} MiB")
        return Outcome(COMPOSITION, body)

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

    def run_client(self, app: Any) -> Any:
        """Return the object that requests cancellations and deletions."""
        return self.schedule_client(app, None)

    def schedule_client(self, app: Any, task: Any) -> Any:
        """Return the object that requests changes of schedules."""
        from .app_requests import AppRequests  # its imports take time

        call = self.own_call()
        if call is None or "batch" in call:
            raise RuntimeError(
                f"the runs and schedules of {app.name} cannot be changed in a batch function or "
                "outside of a call; send a task that does it"
            )
        if app.name not in self._own_apps():
            raise RuntimeError(
                f"cannot change the runs or schedules of {app.name}: a task reaches only its app"
            )

        def collect(request: dict[str, Any]) -> None:
            body = write_json({"request": request}, call)
            self._add(call, (APP_REQUEST, "", 0.0, body.decode()), len(body))

        return AppRequests(collect, self._socket(task) if task else "")

    def _own_apps(self) -> set[str]:
        return {self._place.get("home", ""), *(task.app.name for task in self.tasks)}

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
        if task.app.name not in self._own_apps():
            raise RuntimeError(
                f'cannot send to {task.app.name}/{task.socket}: a task of "{place["home"]}" '
                "sends only within its app; to reach another app, use `app.plug()`"
            )
        prefix = place["prefix"]
        declared = self.tasks[0].processor if self.tasks else ""
        if prefix and declared and place["processor"].endswith(f"-{declared}"):
            prefix = place["processor"][: -len(declared)]  # longer in the copy of a copy
        return f"{prefix}{task.socket}"
