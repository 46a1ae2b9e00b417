"""A project with `django.tasks` in an executor: runs its tasks."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from typing import Any

from asgiref.sync import sync_to_async
from django.utils import timezone
from flowctl.portable.django import results
from flowctl.portable.django.api import base, normalize_json, signals
from flowctl.portable.django.messages import Attempt, TaskState
from flowctl.portable.tasks.application_names import OTHER_TASKS

from ..application import Application, Host, refuse_override
from ..failures import trace
from ..tasks import MAKE, Task, describe
from ..values import Fault, Outcome, read_input, write_value
from .enqueuing import Enqueuer


class Project(Application):
    """The tasks of a processor; Django is set up before this module is imported."""

    def __init__(self, host: Host, enqueuer: Enqueuer) -> None:
        self._host = host
        self.name = host.setup["django"]
        if not host.is_shared:  # the applications of a test are left alone
            _connect_celery(enqueuer)

    def task(self, path: str) -> DjangoTask:
        """Return the task of a socket; raises Fault if the project does not have it."""
        refuse_override(self._host, path)
        try:
            task = None if path == OTHER_TASKS else results.find_task(path)
        except results.UnknownTask as error:
            raise Fault("task", f"{error}; apply it again") from None
        return DjangoTask(task, self._host.setup["place"].get("worker", ""))


def _connect_celery(enqueuer: Enqueuer) -> None:
    """Let tasks send those of Celery, if it is installed."""
    if all(name in sys.modules or find_spec(name) for name in ("celery", "kombu")):
        from ..celery_tasks.guests import connect_guests

        connect_guests(enqueuer.outbox)


class DjangoTask(Task):
    """The task of a socket; without one, the input names it."""

    def __init__(self, task: Any, worker: str) -> None:
        super().__init__(task.func if task else lambda **_: None)
        self._worker = worker
        self.offers = ()
        if task:
            self.arguments = [describe(*item) for item in enumerate(results.parameters_of(task))]

    def start(self, call: dict[str, Any], body: bytes, limit: int) -> Outcome | Awaitable[Outcome]:
        """Run a call between Django's signals; return its outcome, or a coroutine for it."""
        result = self._result(call, body)
        run = _run_async if inspect.iscoroutinefunction(result.task.func) else _run
        args = list(result.args)
        if result.task.takes_context:
            args.insert(0, base.TaskContext(task_result=result))
        return run(result, args, call, limit)

    def _result(self, call: dict[str, Any], body: bytes) -> Any:
        attempts = [Attempt(self._worker)] * MAKE["context"](call).attempt
        now = timezone.now().isoformat()
        value = read_input(call, body)
        state = TaskState(call["task"], value, "RUNNING", started_at=now, attempts=attempts)
        try:
            return results.result_of(call["id"], state, call)
        except results.UnknownTask as error:
            raise Fault("task", f"{error}; apply it again") from None
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise Fault("malformed", f"the input is no valid task: {error!r}") from error


def _run(result: Any, args: list[Any], call: dict[str, Any], limit: int) -> Outcome:
    with _reporting_sends(call):
        _send(signals.task_started, result)
        try:
            outcome = _succeed(result, result.task.func(*args, **result.kwargs), call, limit)
        except BaseException as error:
            _send(signals.task_finished, _fail(result, error))  # here, receivers see the exception
            raise
        _send(signals.task_finished, result)
        return outcome


async def _run_async(result: Any, args: list[Any], call: dict[str, Any], limit: int) -> Outcome:
    send = sync_to_async(_send)  # receivers may use the database
    with _reporting_sends(call):
        await send(signals.task_started, result)
        try:
            outcome = _succeed(result, await result.task.func(*args, **result.kwargs), call, limit)
        except BaseException as error:
            await send(signals.task_finished, _fail(result, error))
            raise
        await send(signals.task_finished, result)
        return outcome


@contextmanager
def _reporting_sends(call: dict[str, Any]) -> Iterator[None]:
    try:
        yield
    finally:
        if "outbox" in call:
            call["report"] = call["outbox"].close()


def _send(signal: Any, result: Any) -> None:
    signal.send(type(result.task.get_backend()), task_result=result)


def _succeed(result: Any, value: Any, call: dict[str, Any], limit: int) -> Outcome:
    value = normalize_json(value)
    outcome = Outcome(*write_value(value, limit, call))
    status = base.TaskResultStatus.SUCCESSFUL
    results.update(result, status=status, finished_at=timezone.now(), _return_value=value)
    return outcome


def _fail(result: Any, error: BaseException) -> Any:
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    result.errors.append(base.TaskError(exception_class_path=path, traceback=trace(error)))
    return results.update(result, status=base.TaskResultStatus.FAILED, finished_at=timezone.now())
