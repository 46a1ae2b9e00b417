"""The input of the call of a Django task, and what is known about its outcome. Pure.

`add.enqueue(1, y=2)` becomes `{"x": 1, "y": 2, "$django": {"task": "shop.tasks.add", "args": ["x"],
...}}`. The entry also has `enqueued_at`, `run_after` and the `OPTIONS`.
"""

from __future__ import annotations

from datetime import datetime
from typing import Any, NamedTuple

from flowctl.portable.tasks.application_names import socket_of
from flowctl.portable.tasks.durations import to_delay

DJANGO = "$django"
OPTIONS = ("priority", "queue_name", "backend")


class Enqueued(NamedTuple):
    """A task on its way to a socket."""

    queue: str
    task: str
    """Its module path."""
    value: dict[str, Any]
    run_after: datetime | None
    priority: str
    network: str
    """The option of the backend; empty if it has none."""
    task_id: str = ""
    """Set in an executor; the worker derives the ID of the call from it."""

    @property
    def socket(self) -> str:
        """The socket of its task in the processor of its queue, which may not exist."""
        return socket_of(self.queue, self.task)

    def delay(self) -> float:
        """Return the seconds from now until it is due; raises ValueError above 100 years."""
        return 0.0 if self.run_after is None else to_delay(self.run_after)


class Attempt(NamedTuple):
    """One attempt of a call. A failed one is stored under its `attempt_id`."""

    worker: str
    exception: str = ""
    """The path of its class; empty if there was no failure."""
    traceback: str = ""


class TaskState(NamedTuple):
    """What `get_result` reads. Times are in ISO format, or empty."""

    task: str = ""
    """The task of its socket, for an input that names none."""
    input: Any = None
    status: str = "READY"
    result: Any = None
    sent_at: str = ""
    started_at: str = ""
    finished_at: str = ""
    attempts: Any = ()
    """The fields of each `Attempt`."""


def attempt_id(call_id: str, attempt: int) -> str:
    """Return the ID of the entry for a failed attempt."""
    return f"{call_id}.{attempt}"


def exception_path(failure: str) -> str:
    """Return the class that stands for a type of failure which is no exception of the task.

    >>> exception_path("timeout"), exception_path("killed")
    ('builtins.TimeoutError', 'flowctl.CallFailed')
    """
    return "builtins.TimeoutError" if failure == "timeout" else "flowctl.CallFailed"
