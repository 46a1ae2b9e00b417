"""Django's `Task` and `TaskResult` for the input and the state of a call."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from importlib import import_module
from typing import Any

from django.conf import settings
from django.utils import timezone

from flowctl.portable.celery.messages import as_arguments, unpack_arguments
from flowctl.portable.django.api import base
from flowctl.portable.django.messages import DJANGO, OPTIONS, Attempt, TaskState
from flowctl.portable.formats.function_signatures import signature_of


class UnknownTask(LookupError):
    """The code does not have a task."""


def tasks_in(module: Any) -> Iterator[Any]:
    """Yield the tasks among the attributes of a module."""
    values = list(getattr(module, "__dict__", {}).values())
    # `isinstance` would evaluate lazy objects.
    return (value for value in values if issubclass(type(value), base.Task))


def find_task(path: str) -> Any:
    """Return the task with a module path.

    Raises:
        UnknownTask: the code has none.
    """
    name, _, function = path.rpartition(".")
    try:
        module = import_module(name) if name else None
    except ModuleNotFoundError as error:
        if not f"{name}.".startswith(f"{error.name}."):
            raise
        module = None
    if isinstance(task := getattr(module, function, None), base.Task):
        return task
    with suppress(StopIteration):  # as after `other_name = task(function)`
        return next(task for task in tasks_in(module) if task.module_path == path)
    raise UnknownTask(f'the project has no task "{path}"')


def parameters_of(task: Any) -> list[inspect.Parameter]:
    """Return the parameters that senders fill."""
    return list(signature_of(task.func).parameters.values())[int(task.takes_context) :]


def result_of(call_id: str, state: TaskState, form: dict[str, Any]) -> Any:
    """Return the result of a call.

    An input that Django did not send, as from a plug, is read by `as_arguments`. `form` is what the
    worker sent with that input; it is empty where no call is being run.

    Raises:
        UnknownTask: the code does not have its task.
    """
    value = state.input
    if not (type(value) is dict and DJANGO in value):
        value = as_arguments(
            value, form, [parameter.name for parameter in parameters_of(find_task(state.task))]
        )
    args, kwargs, entry = unpack_arguments(value, DJANGO)

    task = find_task(entry.get("task") or state.task)
    options = {name: entry[name] for name in OPTIONS if name in entry}
    options["run_after"] = _time(entry.get("run_after"))
    if any(getattr(task, name) != option for name, option in options.items()):
        task = replace(task, **options)

    attempts = [Attempt(*fields) for fields in state.attempts]
    started_at = _time(state.started_at)
    result = base.TaskResult(
        task=task,
        id=call_id,
        status=base.TaskResultStatus(state.status),
        enqueued_at=_time(entry.get("enqueued_at") or state.sent_at),
        started_at=started_at,
        last_attempted_at=started_at,
        finished_at=_time(state.finished_at),
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=[
            base.TaskError(exception_class_path=attempt.exception, traceback=attempt.traceback)
            for attempt in attempts
            if attempt.exception
        ],
        worker_ids=[attempt.worker for attempt in attempts if attempt.worker],
    )
    return update(result, _return_value=state.result)


def update(result: Any, **fields: Any) -> Any:
    """Change a `TaskResult` in place, as Django's backends do, and return it."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)
    return result


def _time(text: str | None) -> datetime | None:
    """Return a time with or without a zone, as the project has them."""
    time = datetime.fromisoformat(text) if text else None
    if time is None or timezone.is_aware(time) == settings.USE_TZ:
        return time
    return time.astimezone() if settings.USE_TZ else time.astimezone().replace(tzinfo=None)
