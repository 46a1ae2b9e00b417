"""Where the calls of tasks go: to the cluster, or to the dispatcher of an executor or a test."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple, NoReturn, TypeVar

from flowctl import portable

T = TypeVar("T")
PRIORITIES = ("high", "normal", "low")


def to_priority(value: Any) -> str:
    """Return a priority in lower case; an empty text for none.

    Raises:
        ValueError: it is none of `PRIORITIES`.
    """
    if value != "" and str(value).lower() not in PRIORITIES:
        raise ValueError(f"invalid priority {value!r}: expected high, normal or low")
    return str(value).lower()


EMPTY_KEY = "the key is empty, so it would not prevent a second call"


def describe_invalid_key(key: str) -> str:
    """Return why UTF-8 cannot encode an idempotency key; empty if it can."""
    try:
        key.encode()
    except UnicodeEncodeError as error:
        shown = ascii(key[max(0, error.start - 30) : error.start + 10])
        problem = f"character {error.start + 1} is not valid Unicode"
        return f"invalid key {shown}: {problem}; give the key as UTF-8 text"
    return ""


def check_given_key(key: object) -> None:
    """Raise `TypeError` or `ValueError` unless a key is None, or text that is not empty."""
    if key is not None and not isinstance(key, str):
        raise TypeError(f"the key must be text, got {key!r}")
    if key == "":
        raise ValueError(f"{EMPTY_KEY}; for a send without a key, use None")


def check_key(key: str | None) -> None:
    """Raise `TypeError` or `ValueError` unless an idempotency key is valid text, or None."""
    check_given_key(key)
    if key and (problem := describe_invalid_key(key)):
        raise ValueError(problem)


class ListItems:
    """Counts the values of one list, which may be sent in several parts."""

    def __init__(self) -> None:
        self.count = 0
        self.is_admitted = False
        """Whether the list was compared with the earlier values of its key."""
        self._occurrences: dict[str, int] = {}

    def add(self, digest: str) -> int:
        """Count the next value by its `Fingerprint.digest`; return how many equal ones precede."""
        earlier = self._occurrences.get(digest, 0)
        self._occurrences[digest] = earlier + 1
        self.count += 1
        return earlier


class Request(NamedTuple):
    """One call of a task, with checked arguments."""

    task: Any
    """The `Task`, with `app`, `socket`, `function` and `signature`."""
    arguments: dict[str, Any]
    """JSON values by parameter name; `task.signature.load` converts them back."""
    key: str = ""
    delay: Any = 0.0
    """As the caller gave it: seconds, a text such as `10m`, a timedelta, or the datetime of the
    start.
    """
    timeout: Any = None
    """How long `call` waits, in the same forms; None for no limit."""
    priority: str = ""
    expires: Any = None
    """The time within which the call must start, in the same forms; None for no limit."""
    parent: Any = None
    """In a batch function: the context of the call that sends."""
    tags: tuple[str, ...] = ()
    is_for_join: bool = False
    """Whether it has only one argument, which waits for the others in the join of the task."""
    separate: bool = False
    """In a task: whether it starts a new run."""
    restart_failed: bool = False
    """Whether the key starts a new call if its work has failed or was cancelled."""
    items: ListItems | None = None
    """For a value of `send_many`: counts the values, so that each gets a key by its content."""


def as_list(requests: Sequence[Request]) -> Sequence[Request]:
    """Return the requests of `send_many` as the values of one list."""
    if not requests[0].key:
        return requests
    items = ListItems()
    return [request._replace(items=items) for request in requests]


class Dispatcher(ABC):
    """Delivers requests.

    Results are Python values, as `task.signature.result.load` returns them.
    """

    @abstractmethod
    def send(self, request: Request) -> Any:
        """Send a call, and return an object like `Handle`."""

    def send_many(self, requests: Sequence[Request]) -> list[Any]:
        """Send calls of one task with the same options; a key names each by its content."""
        return [self.send(request) for request in as_list(requests)]

    def send_composition(self, composition: Any, key: str, restart_failed: bool = False) -> Any:
        """Send a `Composition`, and return an object like `Handle`."""
        raise RuntimeError(
            "a composition cannot be sent from here; a task returns it instead, and gets its result"
        )

    async def asend_composition(
        self, composition: Any, key: str, restart_failed: bool = False
    ) -> Any:
        """Do the same as `send_composition`; a dispatcher that blocks replaces this."""
        return self.send_composition(composition, key, restart_failed)

    def handle(self, task: Any, call_id: str) -> Any:
        """Return the handle of an earlier call of a task."""
        raise RuntimeError(f"call {call_id} of {task.name}() cannot be looked up without a cluster")

    def approval_client(self, approval: Any) -> Any:
        """Return the object that lists and decides the calls of an `Approval`."""
        raise RuntimeError(
            f"the approval {approval.name} cannot be listed or decided from here; "
            "do it in a program or a test, not in a task"
        )

    def run_client(self, app: Any) -> Any:
        """Return the object that finds, cancels and deletes the runs of an `App`."""
        raise RuntimeError(
            f"the runs of {app.name} cannot be found, cancelled or deleted from here; "
            "do it in a program or a test, not in a task"
        )

    def schedule_client(self, app: Any, task: Any) -> Any:
        """Return the object that manages the run-time schedules of an app, or of one task."""
        raise RuntimeError(
            f"the schedules of {(task or app).name} cannot be read or changed from here; "
            "do it in a program or a test, not in a task"
        )

    def call(self, request: Request) -> Any:
        """Send a call, and return its result."""
        return self.send(request).result(request.timeout)

    def send_stream(self, request: Request) -> Any:
        """Do the same as `send`, for a sender that iterates over the values."""
        return self.send(request)

    async def asend_stream(self, request: Request) -> Any:
        """Do the same as `send_stream`; a dispatcher that blocks replaces this."""
        return self.send_stream(request)

    async def asend(self, request: Request) -> Any:
        """Do the same as `send`; a dispatcher that blocks replaces this."""
        return self.send(request)

    async def acall(self, request: Request) -> Any:
        """Do the same as `call`, in an event loop."""
        return await (await self.asend(request)).aresult(request.timeout)

    def django_tasks(self) -> Any:
        """Return the object whose `enqueue` and `read` the backend for `django.tasks` uses."""
        raise RuntimeError(
            "django.tasks cannot reach flowctl while an executor imports a module, or in a test; "
            "give tests the ImmediateBackend or the DummyBackend in TASKS"
        )

    def close(self, app: Any) -> None:  # noqa: B027 - most have none
        """Close the connections of an app."""


def refuse_outside_call(request: Request) -> NoReturn:
    """Raise the error for a send while no call runs in this process."""
    raise RuntimeError(
        f"{request.task.name}() was sent outside of a call: while a module is imported, "
        "in a hook of the "
        "executor, in a child process, or in a thread that has outlived its call; "
        "send from a task, or from "
        "a thread that it joins"
    )


class Refusing(Dispatcher):
    """The dispatcher of code that must not send."""

    def send(self, request: Request) -> NoReturn:
        """Raise RuntimeError."""
        refuse_outside_call(request)

    def handle(self, task: Any, call_id: str) -> NoReturn:
        """Raise RuntimeError."""
        raise RuntimeError(f"{task.name}.handle({call_id!r}): this code cannot reach the cluster")


_installed: Dispatcher | None = None


def install(dispatcher: Dispatcher | None) -> Dispatcher | None:
    """Send the calls of all tasks of this process to a dispatcher; return the previous one.

    None means the cluster.
    """
    global _installed
    previous = _installed
    _installed = dispatcher
    return previous


@contextmanager
def installed(dispatcher: Dispatcher) -> Iterator[None]:
    """Install a dispatcher for a `with` block."""
    previous = install(dispatcher)
    try:
        yield
    finally:
        install(previous)


def dispatcher() -> Dispatcher:
    """Return the installed dispatcher, or that of the client, which is loaded at its first use."""
    if _installed:
        return _installed
    if portable.load_cluster_dispatcher is None:
        raise ModuleNotFoundError(
            "this process cannot send, because flowctl is not installed in its environment; "
            "add flowctl to the dependencies of the project, or send from the task itself"
        )
    of_cluster: Dispatcher = portable.load_cluster_dispatcher()
    return of_cluster


async def in_thread(operation: Callable[[], T]) -> T:
    """Return the result of a blocking operation, which runs in a thread of the event loop."""
    import asyncio  # the running loop has imported it

    return await asyncio.to_thread(operation)
